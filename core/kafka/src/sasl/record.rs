//! Kafka's users as users of an [`access::Record`]. A user's verifiers are stored there in postcard's encoding.

use access::{
    Action, Api, Change, Grant, Kind, Names, PERSONAL, Record, Resource, Role, Secret, User, UserEdit,
};

use super::{
    Password, Scram, Users,
    users::{CredentialChange, altered},
    verifier::Verifier,
};
use crate::Failure;

/// The rights of a Kafka user of the earlier scheme, each on all names.
const RIGHTS: [(Kind, &[Action]); 3] = [
    (Kind::Streams, &[Action::Read, Action::Write, Action::Manage]),
    (Kind::Groups, &[Action::Read, Action::Write, Action::Manage]),
    (Kind::Transactions, &[Action::Read, Action::Write]),
];

impl Password {
    /// The value for [`UserEdit::Scram`].
    pub fn to_secret(&self) -> Secret {
        encode(&self.0)
    }
}

impl Users {
    /// The same users, with all streams, groups and transactional IDs of `keyspace`. A verifier's serial number depends
    /// only on the verifier, so that a change of one user does not end the logins of the others.
    pub fn to_record(&self, keyspace: &str) -> Record {
        let grant = |kind, action| Grant {
            action,
            resource: Resource::Named {
                keyspace: Some(keyspace.to_owned()),
                kind,
                names: Names::Prefix(Vec::new()),
            },
        };
        let grants =
            RIGHTS.iter().flat_map(|(kind, actions)| actions.iter().map(|action| grant(*kind, *action)));
        let role = Role { grants: grants.collect(), ..Role::default() };
        let mut record = Record { secret: Secret(derive(&self.secret).into()), ..Record::default() };
        for (name, verifiers) in &self.verifiers {
            let hash = encode(verifiers);
            let [a, b, c, d, e, f, ..] = derive(&hash.0);
            let serial = u64::from_be_bytes([0, 0, a, b, c, d, e, f]);
            record.last_serial = record.last_serial.max(serial);
            let scram = Some(access::Verifier { serial, hash, only_at: Some(Api::Kafka) });
            record.users.insert(name.clone(), User { scram, ..User::default() });
            record.roles.insert(format!("{PERSONAL}{name}"), role.clone());
        }
        record
    }

    /// The users of a record who can log in with SCRAM.
    pub fn of_record(record: &Record) -> Users {
        let enabled = record.users.iter().filter(|(_, user)| !user.is_disabled);
        let verifiers = enabled.map(|(name, user)| (name.clone(), verifiers_of(user)));
        Users {
            secret: derive(&record.secret.0),
            verifiers: verifiers.filter(|(_, verifiers)| !verifiers.is_empty()).collect(),
        }
    }

    /// A user's verifiers as a record stores them.
    pub fn secret_of(&self, user: &str) -> Option<Secret> {
        self.verifiers.get(user).map(|verifiers| encode(verifiers))
    }

    /// Adds the users of `other` whose names are free.
    pub fn or(mut self, other: Users) -> Users {
        for (name, verifiers) in other.verifiers {
            self.verifiers.entry(name).or_insert(verifiers);
        }
        self
    }
}

/// The changes of a record for one user of AlterUserScramCredentials. A new user gets `owner`.
pub fn changes_of_user(
    record: &Record,
    name: &str,
    owner: Option<&str>,
    changes: &[CredentialChange<'_>],
) -> Result<Vec<Change>, Failure> {
    let user = record.users.get(name);
    let verifiers = altered(user.map(verifiers_of).unwrap_or_default(), changes)?;
    let added =
        user.is_none().then(|| Change::AddUser { user: name.to_owned(), owner: owner.map(str::to_owned) });
    // The stored password is the one that the changed credential has replaced or withdrawn, and would log in by PLAIN.
    let had_scram = user.is_some_and(|user| user.scram.is_some());
    let edits = had_scram.then_some(UserEdit::Password(None)).into_iter();
    let edits = edits.chain([UserEdit::Scram((!verifiers.is_empty()).then(|| encode(&verifiers)))]);
    Ok(added.into_iter().chain(edits.map(|edit| Change::EditUser { user: name.to_owned(), edit })).collect())
}

/// The value for [`UserEdit::Scram`] with a new password, and with the user's mechanisms and iterations.
pub fn renewed_verifiers(user: &User, password: &str, salt: [u8; 32]) -> Secret {
    encode(&verifiers_of(user).iter().map(|old| old.renewed(password, &salt)).collect::<Vec<_>>())
}

fn encode(verifiers: &[Verifier]) -> Secret {
    Secret(postcard::to_vec(verifiers).expect("a vector grows"))
}

/// Bytes that cannot be decoded accept no password.
fn verifiers_of(user: &User) -> Vec<Verifier> {
    let stored = user.scram.as_ref().filter(|stored| stored.only_at.is_none_or(|api| api == Api::Kafka));
    stored.and_then(|stored| postcard::from_bytes(&stored.hash.0).ok()).unwrap_or_default()
}

/// An independent key. The salt of an unknown user is a signature of a text that the client chooses, so its key must
/// sign nothing else. The label is not UTF-8, and thus no user's name.
fn derive(secret: &[u8]) -> [u8; 32] {
    Scram::Sha256.sign(secret, b"\xffKafka users").try_into().expect("SHA-256 has 32 bytes")
}
