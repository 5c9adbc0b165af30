//! The stored form of the record: a format byte, then the record in postcard. Fields and variants are encoded by
//! position, so a change of their order needs a new format.

use types::{ErrorCode, Feature, Problem, versions};

use crate::{Record, invalid};

/// Limit of the encoded record.
pub const RECORD_BYTES_MAX: usize = 1536 * 1024;
/// Limit of the number of users.
pub const USERS_MAX: usize = 4_096;

const FORMAT: u8 = 1;
/// The format of a record that has issuers.
const WITH_ISSUERS: u8 = 2;

impl Record {
    /// The value of the fact `access`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the record exceeds [`RECORD_BYTES_MAX`] or [`USERS_MAX`].
    pub fn encode(&self) -> Result<Vec<u8>, Problem> {
        let bytes = self.to_bytes();
        check_size("users", self.users.len(), USERS_MAX)?;
        check_size("bytes of users and roles", bytes.len(), RECORD_BYTES_MAX)?;
        Ok(bytes)
    }

    /// The value to store in a cluster at this version. A node of an earlier release would ignore the record and admit
    /// everybody, or take a record with an unknown action for damaged.
    ///
    /// # Errors
    /// `UNSUPPORTED_VERSION` if the record or an action needs a newer version, and those of [`Record::encode`].
    pub fn encode_for(&self, cluster_version: u32) -> Result<Vec<u8>, Problem> {
        let actions = self.roles.values().flat_map(|role| &role.grants).map(|grant| grant.action);
        if let Some(newest) = actions.max_by_key(|action| action.since()) {
            versions::require(&format!("a grant of {newest}"), newest.since(), cluster_version)?;
        }
        if !self.issuers.is_empty() {
            versions::require("an issuer", Feature::Issuers.since(), cluster_version)?;
        }
        versions::require(
            "a change of users, roles or protections",
            Feature::Users.since(),
            cluster_version,
        )?;
        self.encode()
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let bytes = match self.issuers.is_empty() {
            true => postcard::to_extend(self, vec![FORMAT]),
            false => postcard::to_extend(&(self, &self.issuers), vec![WITH_ISSUERS]),
        };
        bytes.expect("all collections of a record know their length")
    }

    /// Reads the value of the fact `access`.
    ///
    /// # Errors
    /// `UNSUPPORTED_VERSION` for an unknown format, and `CORRUPT` for other bytes that are no record.
    pub fn decode(bytes: &[u8]) -> Result<Record, Problem> {
        let corrupt = || {
            let message = "the record of users and roles is damaged";
            Problem::not_applied(ErrorCode::Corrupt, message, "use an undamaged copy, such as a backup")
        };
        match bytes.split_first() {
            Some((format @ (&FORMAT | &WITH_ISSUERS), body)) if bytes.len() <= RECORD_BYTES_MAX => {
                let read = match *format {
                    FORMAT => postcard::take_from_bytes::<Record>(body),
                    _ => postcard::take_from_bytes::<(Record, _)>(body)
                        .map(|((record, issuers), rest)| (Record { issuers, ..record }, rest)),
                };
                match read {
                    Ok((record, [])) if record.users.len() <= USERS_MAX => Ok(record),
                    _ => Err(corrupt()),
                }
            }
            Some((&FORMAT | &WITH_ISSUERS, _)) | None => Err(corrupt()),
            Some((format, _)) => Err(Problem::not_applied(
                ErrorCode::UnsupportedVersion,
                format!(
                    "the record of users and roles has the format {format}, and this build reads up to {WITH_ISSUERS}"
                ),
                "upgrade this node",
            )),
        }
    }
}

/// Checks the number of things that a change would leave.
pub(crate) fn check_size(things: &str, count: usize, limit: usize) -> Result<(), Problem> {
    if count <= limit {
        return Ok(());
    }
    Err(invalid(format!("{count} {things} would exceed the limit of {limit}"), "remove some that are unused"))
}
