//! A compiled record: the rights of every credential. A policy never changes; a new record gives a new policy.
//!
//! Each role is compiled once, and its users share the result. Time and memory are therefore proportional to the
//! record's size, however the users combine their roles.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use crate::{
    ANONYMOUS, Action, Api, Grant, Limits, Need, ROOT, Record, Resource, Rights, Secret, Subject, Token,
    User, Verifier, personal_role,
    rights::{BoundSubject, TokenScope},
    table::Table,
};

/// The credential with which a client has logged in. It holds no secret, and displays as its ID in the audit log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Credential {
    /// No credential of the record.
    None,
    /// The password with this serial number.
    Password(u64),
    /// The SCRAM verifiers with this serial number.
    Scram(u64),
    /// The API token with this ID.
    Token(u64),
    /// A certificate with this common name, from the authority of this API.
    Certificate(Api, String),
    /// A secret from a file of the node's configuration.
    File,
    /// A token that an issuer's key with this serial number has signed.
    Issued(u64),
}

impl fmt::Display for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Credential::None => f.write_str("none"),
            Credential::Password(serial) => write!(f, "password:{serial}"),
            Credential::Scram(serial) => write!(f, "scram:{serial}"),
            Credential::Token(id) => write!(f, "token:{id}"),
            Credential::Certificate(api, name) => write!(f, "certificate:{api}:{}", name.escape_debug()),
            Credential::File => f.write_str("file"),
            Credential::Issued(key) => write!(f, "issued:{key}"),
        }
    }
}

/// The compiled roles that have grants, by name.
type Tables = BTreeMap<String, Arc<Table>>;

/// A record with the rights of its users.
#[derive(Debug)]
pub struct Policy {
    record: Record,
    tables: Tables,
    anonymous: Rights,
    users: BTreeMap<String, Account>,
    /// The user and the ID of each token, by digest.
    tokens: BTreeMap<Secret, (String, u64)>,
    /// The user of each certificate name, by API.
    certificates: BTreeMap<Api, BTreeMap<String, String>>,
}

/// The compiled form of an enabled user.
#[derive(Debug)]
struct Account {
    rights: Rights,
    tokens: BTreeMap<u64, Rights>,
}

impl Policy {
    /// Compiles a record.
    pub fn new(record: Record) -> Policy {
        let tables: Tables = record
            .roles
            .iter()
            .filter(|(_, role)| !role.grants.is_empty())
            .map(|(name, role)| (name.clone(), Arc::new(Table::new(&role.grants))))
            .collect();
        let of_roles = |roles: &[&str]| rights_of_roles(&record, &tables, roles);
        let mut users = BTreeMap::new();
        let mut tokens = BTreeMap::new();
        let mut certificates: BTreeMap<Api, BTreeMap<String, String>> = BTreeMap::new();
        for (name, user) in &record.users {
            tokens.extend(user.tokens.iter().map(|(id, token)| (token.digest.clone(), (name.clone(), *id))));
            for (api, common_name) in &user.certificates {
                certificates.entry(*api).or_default().insert(common_name.clone(), name.clone());
            }
            if user.is_disabled {
                continue;
            }
            let personal = personal_role(name);
            let roles: Vec<&str> = user.all_roles(&personal).collect();
            let rights = Rights { is_user: true, limits: user.limits, ..of_roles(&roles) };
            // A token keeps its user's audit level and limits, even without the roles that set them.
            let of_token = |token: &Token| {
                let mut rights = rights.clone();
                if let Some(listed) = &token.roles {
                    let held = listed.iter().filter(|role| **role == personal || user.roles.contains(*role));
                    let narrowed = of_roles(&held.map(String::as_str).chain([ANONYMOUS]).collect::<Vec<_>>());
                    (rights.is_root, rights.tables) = (narrowed.is_root, narrowed.tables);
                }
                if token.roles.is_some() || token.expires_ms.is_some() {
                    let scope = TokenScope { expires_ms: token.expires_ms, roles: token.roles.clone() };
                    rights.scope = Some(Arc::new(scope));
                }
                rights
            };
            let of_tokens = user.tokens.iter().map(|(id, token)| (*id, of_token(token))).collect();
            users.insert(name.clone(), Account { rights, tokens: of_tokens });
        }
        let anonymous = of_roles(&[ANONYMOUS]);
        Policy { record, tables, anonymous, users, tokens, certificates }
    }

    /// The same policy with [`Rights::with_etcd_defaults`] for all clients.
    #[must_use]
    pub fn with_etcd_defaults(mut self, keyspace: &str) -> Policy {
        let accounts = self.users.values_mut();
        let all = accounts.flat_map(|account| account.tokens.values_mut().chain([&mut account.rights]));
        for rights in all.chain([&mut self.anonymous]) {
            *rights = rights.with_etcd_defaults(keyspace);
        }
        self
    }

    /// The record that was compiled.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The rights of clients without a credential.
    pub fn anonymous(&self) -> &Rights {
        &self.anonymous
    }

    /// The rights of a user who has logged in with this credential, at this time since 1970. `None` if the user is
    /// removed or disabled, or if the credential is removed, replaced or expired.
    pub fn rights(&self, user: &str, credential: &Credential, now_ms: u64) -> Option<&Rights> {
        let account = self.users.get(user)?;
        let stored = || self.record.users.get(user);
        let is_current = |verifier: Option<&Verifier>, serial: u64| {
            verifier.is_some_and(|it| it.serial == serial || crate::has_bug!(RecreatedUserKeepsToken))
        };
        let is_valid = match credential {
            Credential::None | Credential::File => true,
            Credential::Issued(_) => false,
            Credential::Password(serial) => is_current(stored()?.password.as_ref(), *serial),
            Credential::Scram(serial) => is_current(stored()?.scram.as_ref(), *serial),
            Credential::Certificate(api, name) => self.certificate(*api, name) == Some(user),
            Credential::Token(id) => {
                let rights = account.tokens.get(id)?;
                let expires_ms = rights.scope.as_ref().and_then(|scope| scope.expires_ms);
                return expires_ms.is_none_or(|expires_ms| now_ms < expires_ms).then_some(rights);
            }
        };
        is_valid.then_some(&account.rights)
    }

    /// The rights of a subject; `None` if its key or all its bindings are removed.
    pub fn subject_rights(&self, subject: &Subject) -> Option<Rights> {
        let issuer = self.record.issuers.get(&subject.issuer)?;
        if !issuer.keys.contains_key(&subject.key) && !crate::has_bug!(KeyOfOtherIssuer) {
            return None;
        }
        let bindings = subject.bindings.iter().filter_map(|serial| issuer.bindings.get(serial));
        let roles: BTreeSet<String> = bindings.clone().map(|binding| binding.role.clone()).collect();
        if roles.is_empty() && !crate::has_bug!(UnboundTokenAdmitted) {
            return None;
        }
        let held: Vec<&str> = roles.iter().map(String::as_str).chain([ANONYMOUS]).collect();
        let granted = rights_of_roles(&self.record, &self.tables, &held);
        Some(Rights {
            is_user: true,
            limits: bindings.map(|binding| binding.limits).reduce(Limits::wider).unwrap_or_default(),
            subject: Some(Arc::new(BoundSubject { name: subject.name.clone(), roles })),
            ..granted
        })
    }

    /// The user and the ID of the token with this digest. Only [`Policy::rights`] says whether the token is valid.
    pub fn token(&self, digest: &Secret) -> Option<(&str, u64)> {
        self.tokens.get(digest).map(|(user, id)| (user.as_str(), *id))
    }

    /// The user of a certificate with this common name, which the authority of this API has signed.
    pub fn certificate(&self, api: Api, name: &str) -> Option<&str> {
        if crate::has_bug!(CertificateOfOtherApi) {
            return self.certificates.values().find_map(|users| users.get(name)).map(String::as_str);
        }
        self.certificates.get(&api)?.get(name).map(String::as_str)
    }

    /// The grants that satisfy a need of a user or of `anonymous`, each with its role. The list is empty if the need
    /// is denied. The role `root` has no grants, and appears with `admin` on the cluster.
    pub fn explain(&self, user: &str, need: &Need<'_>) -> Vec<(String, Grant)> {
        let nobody = User::default();
        let (rights, stored) = match (self.users.get(user), self.record.users.get(user)) {
            (Some(account), Some(stored)) => (&account.rights, stored),
            (None, None) if user == ANONYMOUS => (&self.anonymous, &nobody),
            _ => return Vec::new(),
        };
        if rights.is_root {
            return vec![(ROOT.to_owned(), Grant { action: Action::Admin, resource: Resource::Cluster })];
        }
        if !rights.allows(need) {
            return Vec::new();
        }
        let personal = personal_role(user);
        let roles = stored.all_roles(&personal).filter_map(|role| self.record.roles.get_key_value(role));
        let grants = roles.flat_map(|(name, role)| role.grants.iter().map(move |grant| (name, grant)));
        let alone =
            |grant: &Grant| Rights { tables: [Arc::new(Table::new([grant]))].into(), ..Rights::default() };
        grants
            .filter(|(_, grant)| alone(grant).contributes_to(need))
            .map(|(name, grant)| (name.clone(), grant.clone()))
            .collect()
    }
}

fn rights_of_roles(record: &Record, tables: &Tables, roles: &[&str]) -> Rights {
    Rights {
        is_root: roles.contains(&ROOT),
        tables: roles.iter().filter_map(|role| tables.get(*role).cloned()).collect(),
        audit: roles.iter().filter_map(|role| Some(record.roles.get(*role)?.audit)).max().unwrap_or_default(),
        ..Rights::default()
    }
}
