//! The users of a cluster, which are stored as one value: the number of the format, then postcard's encoding.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
};

use serde::{Deserialize, Serialize};

use super::verifier::{ITERATIONS, Scram, Verifier};
use crate::{
    Code, Failure, Role,
    messages::{AlterUserScramCredentialsRequest, CredentialUpsertion, NamedResult},
};

/// Longest name of a user, in bytes.
pub const USER_BYTES_MAX: usize = 255;
/// Most users. With the other limits, they fit into one value.
const USERS_MAX: usize = 1_024;
const SALT_BYTES_MAX: usize = 128;
/// Most iterations of a verifier, as in Kafka.
const ITERATIONS_MAX: u32 = 16_384;
const FORMAT: u8 = 1;

/// A mechanism's number with its new credential, or without one for a deletion.
pub type CredentialChange<'a> = (i8, Option<&'a CredentialUpsertion>);

/// A password's verifiers for all mechanisms.
pub struct Password(pub(super) [Verifier; 2]);

impl Password {
    /// Hashes a password with a random salt, which takes milliseconds.
    pub fn hash(password: &str, salt: [u8; 32]) -> Password {
        let verifier =
            |scram| Verifier::new(scram, &salt, ITERATIONS, &scram.salted(password, &salt, ITERATIONS));
        Password(Scram::ALL.map(verifier))
    }
}

/// All users, each with at least one verifier.
#[derive(Serialize, Deserialize)]
pub struct Users {
    /// Secret from which the salts of unknown users are derived, so that each salt is the same in every attempt and on
    /// every node.
    pub(super) secret: [u8; 32],
    pub(super) verifiers: BTreeMap<String, Vec<Verifier>>,
}

impl Users {
    /// No users, and a random secret.
    pub fn new(secret: [u8; 32]) -> Users {
        Users { secret, verifiers: BTreeMap::new() }
    }

    /// The same users with another secret.
    pub fn with_secret(self, secret: [u8; 32]) -> Users {
        Users { secret, ..self }
    }

    /// Reads the stored form.
    pub fn decode(bytes: &[u8]) -> Option<Users> {
        postcard::from_bytes(bytes.strip_prefix(&[FORMAT])?).ok()
    }

    /// The stored form.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(&(FORMAT, self)).expect("a vector grows")
    }

    /// The names of all users, in order.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.verifiers.keys()
    }

    /// Whether a user has the same verifiers in both.
    pub fn has_same_password(&self, other: &Users, user: &str) -> bool {
        self.of(user) == other.of(user)
    }

    /// The mechanisms of a user, each with its iterations.
    pub fn credentials(&self, user: &str) -> impl Iterator<Item = (Scram, u32)> {
        self.of(user).iter().map(|verifier| (verifier.scram(), verifier.iterations()))
    }

    /// Checks a password against the user's newest verifier, which takes milliseconds, also for an unknown user.
    pub fn accepts_password(&self, user: &str, password: &str) -> bool {
        self.verifier(user, None).accepts_password(password)
    }

    /// Adds a user, or replaces the user's password.
    pub fn set_password(&mut self, user: &str, password: &Password) -> Result<(), Failure> {
        self.store(user, password.0.to_vec())
    }

    /// Removes a user, and returns whether the user existed.
    pub fn remove(&mut self, user: &str) -> bool {
        self.verifiers.remove(user).is_some()
    }

    /// Applies the changes of each user together or not at all.
    pub fn alter(&mut self, request: &AlterUserScramCredentialsRequest) -> Vec<NamedResult> {
        let results = changes_by_user(request).into_iter().map(|(user, changes)| {
            let stored =
                altered(self.of(user).to_vec(), &changes).and_then(|verifiers| self.store(user, verifiers));
            let (error_code, error_message) = Role::Controller.report(&stored);
            NamedResult { name: user.to_owned(), error_code, error_message }
        });
        results.collect()
    }

    fn store(&mut self, user: &str, verifiers: Vec<Verifier>) -> Result<(), Failure> {
        if !(1..=USER_BYTES_MAX).contains(&user.len()) || user.contains(char::is_control) {
            let message =
                format!("a user's name has 1 to {USER_BYTES_MAX} bytes, without control characters");
            return Err(Code::UNACCEPTABLE_CREDENTIAL.because(message));
        }
        if !self.remove(user) && self.verifiers.len() >= USERS_MAX {
            return Err(Code::POLICY_VIOLATION.because(format!("the limit of {USERS_MAX} users is reached")));
        }
        if !verifiers.is_empty() {
            self.verifiers.insert(user.to_owned(), verifiers);
        }
        Ok(())
    }

    /// A user's verifiers, the newest last.
    fn of(&self, user: &str) -> &[Verifier] {
        self.verifiers.get(user).map_or(&[], Vec::as_slice)
    }

    /// The user's verifier for a mechanism, or without a mechanism the newest verifier. A decoy replaces a missing one.
    pub(super) fn verifier(&self, user: &str, scram: Option<Scram>) -> Verifier {
        let found =
            self.of(user).iter().rfind(|verifier| scram.is_none_or(|scram| verifier.scram() == scram));
        found.cloned().unwrap_or_else(|| {
            Verifier::decoy(scram.unwrap_or(Scram::Sha512), Scram::Sha256.sign(&self.secret, user.as_bytes()))
        })
    }
}

/// The changes of a request for each of its users.
pub fn changes_by_user(
    request: &AlterUserScramCredentialsRequest,
) -> BTreeMap<&str, Vec<CredentialChange<'_>>> {
    let deletions = request.deletions.iter().map(|gone| (&gone.name, gone.mechanism, None));
    let upsertions = request.upsertions.iter().map(|new| (&new.name, new.mechanism, Some(new)));
    let mut by_user = BTreeMap::<_, Vec<_>>::new();
    for (user, mechanism, upsertion) in deletions.chain(upsertions) {
        by_user.entry(user.as_str()).or_default().push((mechanism, upsertion));
    }
    by_user
}

/// A user's verifiers after the changes.
pub(super) fn altered(
    mut verifiers: Vec<Verifier>,
    changes: &[CredentialChange<'_>],
) -> Result<Vec<Verifier>, Failure> {
    let mut changed = BTreeSet::new();
    for (mechanism, upsertion) in changes {
        let Some(scram) = Scram::ALL.into_iter().find(|scram| *scram as i8 == *mechanism) else {
            return Err(Code::UNSUPPORTED_SASL_MECHANISM.because("use SCRAM-SHA-256 or SCRAM-SHA-512"));
        };
        if !changed.insert(scram) {
            return Err(Code::DUPLICATE_RESOURCE.because("the request changes a credential twice"));
        }
        let removed = verifiers.extract_if(.., |verifier| verifier.scram() == scram).count();
        match upsertion {
            Some(upsertion) => verifiers.push(accept(scram, upsertion)?),
            None if removed == 0 => {
                return Err(Code::RESOURCE_NOT_FOUND.because("the credential does not exist"));
            }
            None => {}
        }
    }
    Ok(verifiers)
}

fn accept(scram: Scram, upsertion: &CredentialUpsertion) -> Result<Verifier, Failure> {
    let CredentialUpsertion { salt, salted_password, iterations, .. } = upsertion;
    let sizes_fit = (1..=SALT_BYTES_MAX).contains(&salt.len()) && salted_password.len() == scram.key_bytes();
    match NonZeroU32::new(iterations.cast_unsigned()) {
        Some(iterations) if sizes_fit && iterations >= ITERATIONS && iterations.get() <= ITERATIONS_MAX => {
            Ok(Verifier::new(scram, salt, iterations, salted_password))
        }
        _ => Err(Code::UNACCEPTABLE_CREDENTIAL.because(format!(
            "a credential needs {ITERATIONS} to {ITERATIONS_MAX} iterations, a salt of 1 to {SALT_BYTES_MAX} bytes, \
             and a salted password of {} bytes",
            scram.key_bytes()
        ))),
    }
}
