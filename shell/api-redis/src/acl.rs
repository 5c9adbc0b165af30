//! `ACL`: shows and changes the cluster's users. The gateway decides who may see and change whom.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering},
};

use access::{Change, Credential, Need, Policy, Record, denial};
use bytes::Bytes;
use gateway::NodeHandle;
use redis::{
    Answer, Failure, Reply,
    acl::{Rules, UserView, categories, help},
    all_keys, find,
};
use types::{ErrorCode, Problem};

use super::{RedisApi, api::no_entropy};

/// Default and largest strength of `ACL GENPASS`, as in Redis.
const PASSWORD_BITS_DEFAULT: usize = 256;
const PASSWORD_BITS_MAX: usize = 4_096;

impl RedisApi {
    /// `ACL subcommand ...`, with the keyspace of the selected database.
    pub(super) async fn acl(&self, keyspace: &str, arguments: &[Bytes]) -> Answer {
        let subcommand = arguments[1].to_ascii_lowercase();
        let answer = match (subcommand.as_slice(), &arguments[2..]) {
            (b"whoami", []) => Ok(Reply::text(self.user_name())),
            (b"help", []) => Ok(help()),
            (b"cat", [] | [_]) => return categories(arguments.get(2)),
            (b"genpass", [] | [_]) => return generate_password(arguments.get(2)),
            (b"dryrun", [name, command @ ..]) if !command.is_empty() => {
                return self.dry_run(keyspace, &String::from_utf8_lossy(name), command).await;
            }
            (b"users", []) => self
                .users()
                .await
                .map(|record| Reply::Array(record.users.into_keys().map(Reply::text).collect())),
            (b"list", []) => self.users().await.map(|record| {
                let views = record.users.keys().filter_map(|name| UserView::of(&record, name, keyspace));
                Reply::Array(views.map(|view| view.line()).collect())
            }),
            (b"getuser", [name]) => self.users().await.map(|record| {
                UserView::of(&record, &String::from_utf8_lossy(name), keyspace)
                    .map_or(Reply::Null, |view| view.fields())
            }),
            (b"setuser", [name, rules @ ..]) => {
                let (name, rules) = (String::from_utf8_lossy(name), Rules::parse(rules)?);
                self.set_user(keyspace, &name, &rules).await
            }
            (b"deluser", names @ [_, ..]) => self.remove_users(keyspace, names).await,
            _ => {
                return Err(Failure::new(format!(
                    "ERR quorate: ACL {} is not supported, or has other arguments; see ACL HELP",
                    arguments[1][..subcommand.len().min(128)].escape_ascii()
                )));
            }
        };
        answer.map_err(|problem| Failure::from(&problem))
    }

    /// The node, if its users are the only way in. Before that, a list of users would not say who has access.
    fn enforcing_node(&self) -> Result<&NodeHandle, Problem> {
        let node = self.node()?;
        if self.gateway().is_enforced() {
            return Ok(node);
        }
        Err(Problem::not_applied(
            ErrorCode::InvalidArgument,
            "ACL shows and changes users only after access control is enabled",
            "use `quorate user` and `quorate role`, or run `quorate access enable` first",
        ))
    }

    async fn users(&self) -> Result<Record, Problem> {
        self.enforcing_node()?.users().await
    }

    /// `OK` if a user has the permissions for a command, otherwise the reason as text.
    async fn dry_run(&self, keyspace: &str, user: &str, arguments: &[Bytes]) -> Answer {
        let policy = Policy::new(self.users().await.map_err(|problem| Failure::from(&problem))?);
        let rights = policy.rights(user, &Credential::None, self.now_ms());
        let rights = rights.ok_or(Failure::known("ERR User not found, or disabled"))?;
        let command = find(&arguments[0]).ok_or(Failure::known("ERR Command not found"))?;
        if !command.takes(arguments.len()) {
            return Err(Failure::wrong_count(command.name));
        }
        let mut needs = command.needs(keyspace, arguments);
        if command.name == "flushall" {
            let keyspaces = self
                .existing_keyspaces(|need| rights.allows(need))
                .await
                .map_err(|problem| Failure::from(&problem))?;
            needs.extend(keyspaces.into_iter().flat_map(all_keys));
        }
        Ok(match needs.iter().find(|need| !rights.allows(need)) {
            Some(need) => {
                let Problem { message, next_step, .. } = denial(Some(user), need);
                Reply::text(format!("{message}; {next_step}"))
            }
            None => Reply::OK,
        })
    }

    async fn set_user(&self, keyspace: &str, user: &str, rules: &Rules) -> Result<Reply, Problem> {
        let node = self.enforcing_node()?;
        // Rules that change nothing would otherwise tell any client that the user exists.
        if self.caller().account() != Some(user) {
            self.permit(&[Need::Admin(keyspace.into())]).await?;
        }
        let hash = match rules.password() {
            Some(password) => Some(self.gateway().hash_password(password).await?),
            None => None,
        };
        let owner = (!node.may(&Need::Root)).then_some(keyspace);
        let password = rules.password().and_then(|password| str::from_utf8(password).ok());
        let changes = |record: &Record| rules.changes(record, user, keyspace, owner, hash.as_ref());
        node.change_users_with_password(password, changes).await?;
        Ok(Reply::OK)
    }

    /// Removes all named users that exist, or none. Returns their number.
    async fn remove_users(&self, keyspace: &str, names: &[Bytes]) -> Result<Reply, Problem> {
        let node = self.enforcing_node()?;
        self.permit(&[Need::Admin(keyspace.into())]).await?;
        let names: BTreeSet<String> =
            names.iter().map(|name| String::from_utf8_lossy(name).into_owned()).collect();
        let removed = AtomicUsize::new(0);
        let changes = |record: &Record| -> Result<Vec<Change>, Problem> {
            let existing = names.iter().filter(|name| record.users.contains_key(*name));
            let changes: Vec<Change> = existing.cloned().map(Change::RemoveUser).collect();
            removed.store(changes.len(), Ordering::Relaxed);
            Ok(changes)
        };
        node.change_users(changes).await?;
        Ok(Reply::count(removed.load(Ordering::Relaxed)))
    }
}

/// `ACL GENPASS [bits]`: random hexadecimal digits.
fn generate_password(bits: Option<&Bytes>) -> Answer {
    let bits = bits.map_or(Some(PASSWORD_BITS_DEFAULT), |text| std::str::from_utf8(text).ok()?.parse().ok());
    let Some(bits @ 1..=PASSWORD_BITS_MAX) = bits else {
        return Err(Failure::new(format!(
            "ERR ACL GENPASS takes a number of bits from 1 to {PASSWORD_BITS_MAX}"
        )));
    };
    let mut digits = vec![0; bits.div_ceil(4)];
    getrandom::fill(&mut digits).map_err(|error| Failure::from(&no_entropy(&error)))?;
    Ok(Reply::Bulk(digits.into_iter().map(|byte| b"0123456789abcdef"[usize::from(byte % 16)]).collect()))
}
