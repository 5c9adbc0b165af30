//! Requests about users and ACLs.

use std::collections::BTreeSet;

use gateway::kafka_users as users;
use kafka::{
    Api, Code, Failure, Role,
    messages::{
        AclsRequest, AclsResponse, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
        CreatedAcl, CredentialInfo, DeletedAcls, DescribeAclsResponse, DescribeUserScramCredentialsRequest,
        DescribeUserScramCredentialsResponse, DescribedUser, NamedResult,
    },
    sasl::Users,
};

use super::{Call, Close, Response};

pub(super) async fn describe_users(call: &Call) -> Result<Response, Close> {
    let request: DescribeUserScramCredentialsRequest = call.decode()?;
    let users = users::read(call.door().keyspace().node()).await.map_err(Failure::from);
    let (error_code, error_message) = Role::Controller.report(&users);
    let results = match &users {
        Ok(users) if request.users.is_empty() => users.names().map(|name| describe(users, name)).collect(),
        Ok(users) => request.users.iter().map(|user| describe(users, &user.name)).collect(),
        Err(_) => Vec::new(),
    };
    Ok(call.respond(&DescribeUserScramCredentialsResponse {
        throttle_time_ms: 0,
        error_code,
        error_message,
        results,
    }))
}

fn describe(users: &Users, name: &str) -> DescribedUser {
    let infos = users.credentials(name).map(|(scram, iterations)| CredentialInfo {
        mechanism: scram as i8,
        iterations: iterations.cast_signed(),
    });
    let credential_infos: Vec<_> = infos.collect();
    let error_code = if credential_infos.is_empty() { Code::RESOURCE_NOT_FOUND } else { Code::NONE };
    DescribedUser { user: name.to_owned(), error_code, error_message: None, credential_infos }
}

pub(super) async fn alter_users(call: &Call) -> Result<Response, Close> {
    let request: AlterUserScramCredentialsRequest = call.decode()?;
    let altered = users::change(call.door().keyspace().node(), |users| users.alter(&request))
        .await
        .map_err(Failure::from);
    let (error_code, error_message) = Role::Controller.report(&altered);
    let results = altered.unwrap_or_else(|_| {
        let mut names: BTreeSet<_> = request.deletions.into_iter().map(|deletion| deletion.name).collect();
        names.extend(request.upsertions.into_iter().map(|upsertion| upsertion.name));
        names
            .into_iter()
            .map(|name| NamedResult { name, error_code, error_message: error_message.clone() })
            .collect()
    });
    Ok(call.respond(&AlterUserScramCredentialsResponse { throttle_time_ms: 0, results }))
}

/// Answers as a Kafka broker without an authorizer does.
pub(super) fn refuse_acls(call: &Call) -> Result<Response, Close> {
    let error_code = Code::SECURITY_DISABLED;
    let error_message = Some("ACLs are not supported: each client may use every topic".to_owned());
    if call.api() == Api::DescribeAcls {
        return Ok(call.respond(&DescribeAclsResponse { error_code, error_message, ..Default::default() }));
    }
    let count = call.decode::<AclsRequest>()?.acls.len();
    Ok(if call.api() == Api::CreateAcls {
        let results = vec![CreatedAcl { error_code, error_message }; count];
        call.respond(&AclsResponse { throttle_time_ms: 0, results })
    } else {
        let results = vec![DeletedAcls { error_code, error_message, ..Default::default() }; count];
        call.respond(&AclsResponse { throttle_time_ms: 0, results })
    })
}
