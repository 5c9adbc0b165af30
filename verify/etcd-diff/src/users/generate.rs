//! Random operations of users with and without permission. Users, roles and ranges are few, so that operations
//! affect each other.

use std::collections::VecDeque;

use bytes::Bytes;
use etcd::pb::{
    authpb::{Permission, UserAddOptions},
    etcdserverpb as pb,
};
use pb::{compare::TargetUnion, request_op::Request};

use super::{Call, Identity, PASSWORDS, ROOT};
use crate::{allowed::KnownDifference, generate::Generator, members, operation::Operation, queues};

const USERS: &[&str] = &[ROOT, "alice", "bob", "carol"];
const ROLES: &[&str] = &[ROOT, "reader", "writer"];
/// Keys of the operations. None of them is below the name of a lock, since etcd would take such a key for a waiting
/// client.
const KEYS: &[&[u8]] = &[b"a", b"a/x", b"a/y", b"b", b"b1", b"k"];
/// Ends of ranges: one key, several keys, or all keys from the first on.
const ENDS: &[&[u8]] = &[b"", b"", b"a0", b"b", b"c", b"\0"];
const LEASES: i64 = 3;
const TTL_SECONDS: i64 = 5_000;

/// Returns `count` random operations on users. Authentication is enabled for most of them. With `is_enforced`, they
/// avoid the differences that docs/reference/etcd.md lists for enforced access control.
pub fn operations(seed: u64, count: usize, is_enforced: bool) -> Vec<Operation> {
    let mut drawing = UserGenerator { dice: Generator::new(seed), planned: VecDeque::new(), is_enforced };
    drawing.begin();
    (0..count).map(|_| drawing.operation()).collect()
}

struct UserGenerator {
    dice: Generator,
    /// Planned operations, which come before any drawn ones.
    planned: VecDeque<Operation>,
    is_enforced: bool,
}

impl UserGenerator {
    /// Plans the first operations: create root and other users with some permissions, enable authentication, and
    /// log in all users.
    fn begin(&mut self) {
        let mut calls = vec![add(ROOT, PASSWORDS[0]), grant(ROOT, ROOT)];
        for role in &ROLES[1..] {
            calls.push(Call::AddRole(pb::AuthRoleAddRequest { name: (*role).into() }));
            calls.extend((0..2).map(|_| self.permission(role)));
        }
        for (user, role) in USERS[1..].iter().zip(ROLES[1..].iter()) {
            calls.extend([add(user, PASSWORDS[0]), grant(user, role)]);
        }
        calls.into_iter().for_each(|call| self.plan(call));
        self.switch_on();
    }

    /// Plans a call for a time at which authentication is off. Enforced access control still needs a user for it.
    fn plan(&mut self, call: Call) {
        let operation = Operation::Users(call);
        self.planned.push_back(match self.is_enforced {
            true => Operation::As(Identity::Administrator, Box::new(operation)),
            false => operation,
        });
    }

    /// Plans to disable authentication, to use the keys without a user, and to enable authentication again.
    fn open_briefly(&mut self) {
        self.planned.extend(PASSWORDS.iter().map(|password| Operation::Users(login(ROOT, password))));
        self.plan(Call::Disable);
        let anonymous = [Operation::Put(self.put()), Operation::Range(self.range())];
        self.planned.extend(anonymous);
        self.switch_on();
    }

    fn switch_on(&mut self) {
        // Root may have either password.
        let logins = PASSWORDS.iter().map(|password| login(ROOT, password));
        let others = USERS[1..].iter().map(|user| login(user, PASSWORDS[0]));
        self.plan(Call::Enable);
        self.planned.extend(logins.chain(others).map(Operation::Users));
    }

    fn operation(&mut self) -> Operation {
        if let Some(planned) = self.planned.pop_front() {
            return planned;
        }
        let who = match self.dice.below(40) {
            0 => Identity::User("nobody"),
            1 => Identity::Forged,
            2..18 => Identity::User(ROOT),
            _ => Identity::User(self.dice.pick(&USERS[1..])),
        };
        let operation = match self.dice.below(100) {
            0 if self.is_enforced => {
                self.open_briefly();
                Operation::Users(Call::Status)
            }
            0 => {
                // Authentication can only be enabled again if root exists, whatever other operations did meanwhile.
                for _ in 0..5 {
                    let call = self.call();
                    self.planned.push_back(Operation::Users(call));
                }
                let root = [add(ROOT, PASSWORDS[0]), grant(ROOT, ROOT)];
                self.planned.extend(root.map(Operation::Users));
                self.switch_on();
                Operation::Users(Call::Disable)
            }
            1..35 => Operation::Users(self.call()),
            35..40 => {
                let name = self.dice.pick(&["a/lock", "b", "k"]);
                Operation::Queue(queues::Call::Briefly { name, lease: self.lease() })
            }
            40..43 if !self.is_enforced => Operation::Members(
                self.dice.pick(&[members::Call::Status, members::Call::List { linearizable: false }]),
            ),
            _ => self.about_keys(),
        };
        // With enforced access control, leases need a permission, and so does binding a key to one in a transaction.
        let uses_lease = match &operation {
            Operation::Grant(_) | Operation::Revoke(_) | Operation::TimeToLive(_) | Operation::Queue(_) => {
                true
            }
            Operation::Txn(txn) => txn
                .success
                .iter()
                .any(|op| matches!(&op.request, Some(Request::RequestPut(put)) if put.lease != 0)),
            _ => false,
        };
        let needs_root = uses_lease || operation == Operation::Users(Call::Status);
        let who = if self.is_enforced && needs_root { Identity::User(ROOT) } else { who };
        Operation::As(who, Box::new(operation))
    }

    fn call(&mut self) -> Call {
        let user = self.name(USERS);
        let role = self.name(ROLES);
        match self.dice.below(40) {
            0..10 => login(&user, self.dice.pick(&["one", "one", "one", "two", "three", ""])),
            10..13 => {
                // Root always has a password, since otherwise nobody could disable authentication.
                let no_password = user != ROOT && !self.is_enforced && self.dice.one_in(4);
                let options = self.dice.one_in(2).then_some(UserAddOptions { no_password });
                let password = self.dice.pick(PASSWORDS).into();
                Call::AddUser(pb::AuthUserAddRequest { name: user, password, options, ..Default::default() })
            }
            13..16 => Call::User(pb::AuthUserGetRequest { name: user }),
            16 => Call::Users,
            17 => Call::DeleteUser(pb::AuthUserDeleteRequest { name: user }),
            18..20 => Call::ChangePassword(pb::AuthUserChangePasswordRequest {
                name: user,
                password: self.dice.pick(PASSWORDS).into(),
                ..Default::default()
            }),
            20..24 => Call::GrantRole(pb::AuthUserGrantRoleRequest { user, role }),
            24..26 => Call::RevokeRole(pb::AuthUserRevokeRoleRequest { name: user, role }),
            26..28 => Call::AddRole(pb::AuthRoleAddRequest { name: role }),
            28..31 => Call::Role(pb::AuthRoleGetRequest { role }),
            31 => Call::Roles,
            32 => Call::DeleteRole(pb::AuthRoleDeleteRequest { role }),
            33..37 => self.permission(&role),
            37..39 => {
                let (key, range_end) = self.span();
                Call::Revoke(pb::AuthRoleRevokePermissionRequest { role, key, range_end })
            }
            _ if self.dice.one_in(2) => Call::Status,
            _ => Call::Enable,
        }
    }

    /// Returns one of the names, or sometimes an unknown or empty name.
    fn name(&mut self, of: &[&'static str]) -> String {
        let other = self.dice.one_in(20);
        (if other { self.dice.pick(&["", "ghost"]) } else { self.dice.pick(of) }).into()
    }

    fn permission(&mut self, role: &str) -> Call {
        let (key, range_end) = self.span();
        let perm_type = self.dice.pick(&[0, 1, 2]);
        let perm = (!self.dice.one_in(40)).then_some(Permission { perm_type, key, range_end });
        Call::Grant(pb::AuthRoleGrantPermissionRequest { name: role.into(), perm })
    }

    fn key(&mut self) -> Bytes {
        Bytes::from_static(self.dice.pick(KEYS))
    }

    fn span(&mut self) -> (Bytes, Bytes) {
        (self.key(), Bytes::from_static(self.dice.pick(ENDS)))
    }

    fn lease(&mut self) -> i64 {
        1 + i64::from(self.dice.below(LEASES as u32))
    }

    /// Returns a request about keys.
    fn about_keys(&mut self) -> Operation {
        let (key, range_end) = self.span();
        match self.dice.below(20) {
            0..5 => Operation::Put(self.put()),
            5..10 => Operation::Range(self.range()),
            10..12 => Operation::Delete(self.delete()),
            12..15 => {
                let compare = pb::Compare {
                    target: pb::compare::CompareTarget::Version.into(),
                    key: self.key(),
                    target_union: Some(TargetUnion::Version(0)),
                    ..Default::default()
                };
                let read = pb::RangeRequest { serializable: false, ..self.range() };
                let requests = [
                    Request::RequestRange(read),
                    Request::RequestPut(self.put()),
                    Request::RequestDeleteRange(self.delete()),
                ];
                let [read, put, delete] = requests.map(|request| pb::RequestOp { request: Some(request) });
                let compare = if self.dice.one_in(2) { vec![compare] } else { Vec::new() };
                let (success, failure) = (vec![read, put], vec![delete]);
                Operation::Txn(pb::TxnRequest { compare, success, failure })
            }
            15 => Operation::Grant(pb::LeaseGrantRequest { id: self.lease(), ttl: TTL_SECONDS }),
            16 => Operation::Revoke(pb::LeaseRevokeRequest { id: self.lease() }),
            17 => Operation::TimeToLive(pb::LeaseTimeToLiveRequest {
                id: self.lease(),
                keys: self.dice.one_in(2) || self.is_enforced,
            }),
            18 if !self.is_enforced => Operation::Leases,
            _ => Operation::WatchAlone(pb::WatchCreateRequest { key, range_end, ..Default::default() }),
        }
    }

    fn put(&mut self) -> pb::PutRequest {
        let lease = if self.dice.one_in(4) { self.lease() } else { 0 };
        pb::PutRequest {
            key: if KnownDifference::OrderOfChecks.is_allowed() { self.key() } else { Bytes::new() },
            value: "v".into(),
            lease,
            prev_kv: self.dice.one_in(4),
            ..Default::default()
        }
    }

    fn range(&mut self) -> pb::RangeRequest {
        let (key, range_end) = self.span();
        pb::RangeRequest { key, range_end, serializable: self.dice.one_in(4), ..Default::default() }
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let (key, range_end) = self.span();
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.dice.one_in(4) }
    }
}

fn add(user: &str, password: &str) -> Call {
    Call::AddUser(pb::AuthUserAddRequest {
        name: user.into(),
        password: password.into(),
        ..Default::default()
    })
}

fn grant(user: &str, role: &str) -> Call {
    Call::GrantRole(pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() })
}

fn login(user: &str, password: &str) -> Call {
    Call::Login(pb::AuthenticateRequest { name: user.into(), password: password.into() })
}
