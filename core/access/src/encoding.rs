//! The stored form of the record: a format byte, then the record in postcard. Fields and variants are encoded by
//! position, so a change of their order needs a new format.

use types::{ErrorCode, Problem};

use crate::{Record, invalid};

/// Limit of the encoded record.
pub const RECORD_BYTES_MAX: usize = 1536 * 1024;
/// Limit of the number of users.
pub const USERS_MAX: usize = 4_096;

const FORMAT: u8 = 1;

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

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        postcard::to_extend(self, vec![FORMAT]).expect("all collections of a record know their length")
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
            Some((&FORMAT, body)) if bytes.len() <= RECORD_BYTES_MAX => {
                match postcard::take_from_bytes::<Record>(body) {
                    Ok((record, [])) if record.users.len() <= USERS_MAX => Ok(record),
                    _ => Err(corrupt()),
                }
            }
            Some((&FORMAT, _)) | None => Err(corrupt()),
            Some((format, _)) => Err(Problem::not_applied(
                ErrorCode::UnsupportedVersion,
                format!(
                    "the record of users and roles has the format {format}, and this build reads {FORMAT}"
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
