//! Encoding of the users and roles as stored bytes. Fields are only ever added.

use prost::Message;

use super::{Store, User};
use crate::{
    error::{Code, Refused},
    pb::authpb,
};

/// Largest size of the users and roles in bytes. They are one record, which every node keeps in memory.
pub const AUTH_BYTES_MAX: usize = 512 * 1024;

/// Error for a record that this version cannot read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this release cannot read the record of users and roles; start the release that wrote it")]
pub struct Malformed;

#[derive(Clone, PartialEq, Message)]
struct Record {
    #[prost(bool, tag = "1")]
    enabled: bool,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(bytes = "vec", tag = "3")]
    secret: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    users: Vec<UserRecord>,
    #[prost(message, repeated, tag = "5")]
    roles: Vec<authpb::Role>,
}

#[derive(Clone, PartialEq, Message)]
struct UserRecord {
    #[prost(string, tag = "1")]
    name: String,
    /// Hash of the password. A user without one authenticates with a certificate only.
    #[prost(bytes = "vec", optional, tag = "2")]
    password: Option<Vec<u8>>,
    #[prost(string, repeated, tag = "3")]
    roles: Vec<String>,
    #[prost(uint64, tag = "4")]
    since: u64,
}

impl Store {
    /// Encodes the users and roles.
    ///
    /// # Errors
    /// If they have become too large.
    pub fn encode(&self) -> Result<Vec<u8>, Refused> {
        let users = self.users.iter().map(|(name, user)| UserRecord {
            name: name.clone(),
            password: user.password.clone(),
            roles: user.roles.iter().cloned().collect(),
            since: user.since,
        });
        let roles = self.roles.iter().map(|(name, permissions)| authpb::Role {
            name: name.clone().into(),
            key_permission: permissions.clone(),
        });
        let record = Record {
            enabled: self.enabled,
            revision: self.revision,
            secret: self.secret.clone(),
            users: users.collect(),
            roles: roles.collect(),
        };
        let bytes = record.encode_to_vec();
        if bytes.len() <= AUTH_BYTES_MAX {
            return Ok(bytes);
        }
        let message = format!(
            "quorate: users and roles would take more than {AUTH_BYTES_MAX} bytes; nothing was changed; delete some first"
        );
        Err(Refused::new(Code::ResourceExhausted, message))
    }

    /// Decodes the users and roles.
    ///
    /// # Errors
    /// If the bytes are invalid.
    pub fn decode(bytes: &[u8]) -> Result<Store, Malformed> {
        let record = Record::decode(bytes).map_err(|_| Malformed)?;
        let users = record.users.into_iter().map(|user| {
            let UserRecord { name, password, roles, since } = user;
            (name, User { password, roles: roles.into_iter().collect(), since })
        });
        let roles = record.roles.into_iter().map(|role| {
            let name = String::from_utf8(role.name.to_vec()).map_err(|_| Malformed)?;
            Ok((name, role.key_permission))
        });
        Ok(Store {
            enabled: record.enabled,
            revision: record.revision,
            secret: record.secret,
            users: users.collect(),
            roles: roles.collect::<Result<_, Malformed>>()?,
        })
    }
}
