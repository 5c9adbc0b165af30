//! The stored form of the record: a format byte, then the record in postcard. Fields and variants are encoded by
//! position, so a change of their order needs a new format.

use std::collections::BTreeMap;

use types::{ErrorCode, Feature, Problem, versions};

use crate::{Record, invalid};

/// Limit of the encoded record.
pub const RECORD_BYTES_MAX: usize = 1536 * 1024;
/// Limit of the number of users.
pub const USERS_MAX: usize = 4_096;

const FORMAT: u8 = 1;
/// The format of a record that has issuers.
const WITH_ISSUERS: u8 = 2;
/// The format of a record in which an issuer has a discovery URL. These URLs follow the issuers.
const WITH_DISCOVERY_URLS: u8 = 3;
/// The format of a record in which a credential has an origin. The origins follow the URLs.
const WITH_ORIGINS: u8 = 4;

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

    /// The value to store in a cluster at this version. A node of an earlier release would take a record of a later
    /// format for damaged.
    ///
    /// # Errors
    /// `UNSUPPORTED_VERSION` if the record needs a newer version, and those of [`Record::encode`].
    pub fn encode_for(&self, cluster_version: u32) -> Result<Vec<u8>, Problem> {
        if !self.origins.is_empty() {
            versions::require("the origin of a credential", Feature::TokenOrigins.since(), cluster_version)?;
        }
        self.encode()
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let urls = self.discovery_urls();
        let bytes = if !self.origins.is_empty() {
            postcard::to_vec(&(WITH_ORIGINS, self, &self.issuers, urls, &self.origins))
        } else if self.issuers.is_empty() {
            postcard::to_vec(&(FORMAT, self))
        } else if urls.is_empty() {
            postcard::to_vec(&(WITH_ISSUERS, self, &self.issuers))
        } else {
            postcard::to_vec(&(WITH_DISCOVERY_URLS, self, &self.issuers, urls))
        };
        bytes.expect("all collections of a record know their length")
    }

    /// The discovery URLs, by their issuers' names.
    fn discovery_urls(&self) -> BTreeMap<&String, &String> {
        let issuers = self.issuers.iter();
        issuers.filter_map(|(name, issuer)| Some((name, issuer.settings.discovery_url.as_ref()?))).collect()
    }

    /// Reads the bytes after the format byte; `None` if they are not exactly one record.
    fn from_body(format: u8, body: &[u8]) -> Option<Record> {
        let (mut record, mut rest) = postcard::take_from_bytes::<Record>(body).ok()?;
        if format >= WITH_ISSUERS {
            (record.issuers, rest) = postcard::take_from_bytes(rest).ok()?;
        }
        if format >= WITH_DISCOVERY_URLS {
            let urls: BTreeMap<String, String>;
            (urls, rest) = postcard::take_from_bytes(rest).ok()?;
            for (name, url) in urls {
                record.issuers.get_mut(&name)?.settings.discovery_url = Some(url);
            }
        }
        if format >= WITH_ORIGINS {
            (record.origins, rest) = postcard::take_from_bytes(rest).ok()?;
        }
        (rest.is_empty() && record.users.len() <= USERS_MAX).then_some(record)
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
            Some((format @ FORMAT..=WITH_ORIGINS, body)) if bytes.len() <= RECORD_BYTES_MAX => {
                Record::from_body(*format, body).ok_or_else(corrupt)
            }
            Some((FORMAT..=WITH_ORIGINS, _)) | None => Err(corrupt()),
            Some((format, _)) => Err(Problem::not_applied(
                ErrorCode::UnsupportedVersion,
                format!(
                    "the record of users and roles has the format {format}, and this build reads up to {WITH_ORIGINS}"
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
