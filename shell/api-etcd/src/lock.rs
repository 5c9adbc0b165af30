//! The service `Lock`, on the keyspace's locks (guarantee G-FENCE). Calls of this service, the recipes of etcd's
//! clients and Quorate's own clients wait in the same queue.

use access::{Action, Span};
use etcd::{item::lease, lock, pb::v3lockpb as pb};
use gateway::connections::Stopped;
use keyspace::lease::lock_key;
use node::Op;
use tonic::{Request, Response, Status};

use super::{
    api::{EtcdApi, refused},
    call::Call,
    place::{self, LockClaim, of_recipe},
    receipt::answer,
};

/// The service `Lock`.
#[derive(Debug)]
pub(super) struct Lock {
    api: EtcdApi,
}

impl Lock {
    pub fn new(api: EtcdApi) -> Lock {
        Lock { api }
    }
}

/// The gRPC methods.
impl Lock {
    pub async fn lock(
        &self,
        request: Request<pb::LockRequest>,
    ) -> Result<Response<pb::LockResponse>, Status> {
        let call = Call::of(&request)?;
        let stopped = Stopped::of(request.extensions());
        let asked = request.into_inner();
        let call = self.api.admit(call, &[Action::Read, Action::Write], place::keys_of(&asked.name)).await?;
        let wanted = LockClaim { name: asked.name.to_vec(), lease: lease(asked.lease), value: None };
        let held = place::hold(&self.api, call, stopped, wanted).await.map_err(of_recipe)?;
        let key = lock_key(&asked.name, held.lease).into();
        Ok(answer(pb::LockResponse { header: Some(self.api.header(&held.receipt)), key }, held.receipt))
    }

    pub async fn unlock(
        &self,
        request: Request<pb::UnlockRequest>,
    ) -> Result<Response<pb::UnlockResponse>, Status> {
        let call = Call::of(&request)?;
        let key = &request.get_ref().key[..];
        let call = self.api.admit(call, &[Action::Write], Span::One(key.into())).await?;
        let command = lock::unlock(key).map_err(|refusal| of_recipe(refused(refusal)))?;
        let receipt = self.api.ask(&call, Op::Command(command), 0).await.map_err(of_recipe)?.receipt;
        Ok(answer(pb::UnlockResponse { header: Some(self.api.header(&receipt)) }, receipt))
    }
}
