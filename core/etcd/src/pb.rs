//! The messages, generated from `proto/etcd/*.proto` (see `shell/etcd-rpc/tests/generated.rs`). Their JSON form is that
//! of etcd's gateway.

#![allow(missing_docs, clippy::all, rust_2018_idioms)]

macro_rules! packages {
    ($($name:ident $({ $own:item })?)*) => {
        $(pub mod $name {
            $($own)?
            include!(concat!("generated/", stringify!($name), ".rs"));
            include!(concat!("generated/", stringify!($name), ".serde.rs"));
        })*
    };
}

packages! {
    authpb
    etcdserverpb { pub use crate::nesting::{TxnRequest, TxnResponse}; }
    mvccpb
    v3electionpb
    v3lockpb
}
