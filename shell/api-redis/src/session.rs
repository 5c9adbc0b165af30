//! State of a connection, such as its name, protocol and database, and the commands that change or show it.

use std::{net::SocketAddr, sync::LazyLock, time::Instant};

use bytes::Bytes;
use redis::{Answer, Failure, Protocol, Reply, ServerCommand, VERSION, describe};
use tokio::task::coop::consume_budget;
use types::{Receipt, SessionToken};

use super::{
    Door,
    channels::{Listener, SubscriptionKind},
    info,
    transaction::Transaction,
    walk::KeyspaceSession,
};

/// Longest name of a client or its library, in bytes.
const NAME_BYTES_MAX: usize = 256;

/// Session of one connection.
#[derive(Debug)]
pub(super) struct Session {
    door: Door,
    id: u64,
    client: SocketAddr,
    began: Instant,
    admitted: bool,
    name: Bytes,
    library: (Bytes, Bytes),
    pub(super) protocol: Protocol,
    database: u32,
    /// Receipt of the last command on keys that was committed.
    receipt: Option<Receipt>,
    pub(super) transaction: Transaction,
    pub(super) listener: Listener,
    pub(super) ends: bool,
}

/// The session token of a client whose last receipt is this one.
fn token_of(receipt: &Option<Receipt>) -> &SessionToken {
    static NOTHING_SEEN: LazyLock<SessionToken> = LazyLock::new(SessionToken::default);
    receipt.as_ref().map_or_else(|| &*NOTHING_SEEN, |receipt| &receipt.session)
}

impl Session {
    pub(super) fn new(door: Door, client: SocketAddr) -> Session {
        let id = door.next_client();
        Session {
            id,
            client,
            began: Instant::now(),
            admitted: !door.has_password(),
            name: Bytes::new(),
            library: (Bytes::new(), Bytes::new()),
            protocol: Protocol::Two,
            database: door.databases().keys().next().copied().unwrap_or(0),
            receipt: None,
            transaction: Transaction::default(),
            listener: Listener::new(door.channels().clone(), id),
            ends: false,
            door,
        }
    }

    /// See [`Door::log_http`].
    pub(super) fn log_http(&self) {
        self.door.log_http(self.client);
    }

    /// The keyspace of the selected database.
    pub(super) fn keyspace(&self) -> &str {
        &self.door.databases()[&self.database]
    }

    /// The client's session token.
    pub(super) fn seen(&self) -> &SessionToken {
        token_of(&self.receipt)
    }

    /// Receipt of the last command on keys.
    pub(super) fn last_receipt(&self) -> Option<&Receipt> {
        self.receipt.as_ref()
    }

    /// Stores the receipt of committed commands.
    pub(super) fn keep(&mut self, receipt: Option<Receipt>) {
        if receipt.is_some() {
            self.receipt = receipt;
        }
    }

    /// Whether the client may run this command; before authentication only a few are allowed.
    pub(super) fn may(&self, server_command: Option<ServerCommand>) -> Result<(), Failure> {
        let before = matches!(
            server_command,
            Some(ServerCommand::Auth | ServerCommand::Hello | ServerCommand::Quit | ServerCommand::Reset)
        );
        if self.admitted || before { Ok(()) } else { Err(Failure::known("NOAUTH Authentication required.")) }
    }

    /// Whether the client is subscribed and uses RESP2, in which replies and messages cannot be distinguished. Then
    /// few commands are allowed.
    pub(super) fn only_listens(&self) -> bool {
        self.protocol == Protocol::Two && self.listener.count() > 0
    }

    /// Runs a command that names no keys.
    pub(super) async fn does(&mut self, server_command: ServerCommand, arguments: &[Bytes]) -> Answer {
        let seen = KeyspaceSession { keyspace: self.keyspace(), session: self.seen() };
        match server_command {
            ServerCommand::Auth => self.auth(&arguments[1..]),
            ServerCommand::Client => self.client(arguments),
            ServerCommand::Command => describe(arguments),
            ServerCommand::Config => info::config(&self.door, arguments),
            ServerCommand::DbSize => Ok(Reply::Int(self.door.count(seen).await? as i64)),
            ServerCommand::Discard => self.transaction.discard(),
            ServerCommand::Exec => {
                let (keyspace, seen) = (self.keyspace().to_owned(), token_of(&self.receipt));
                let (answer, receipt) = self.transaction.exec(&self.door, &keyspace, seen).await;
                self.keep(receipt);
                answer
            }
            ServerCommand::FlushAll => {
                // One keyspace after the other, since no step can cover two. A keyspace that does not exist has
                // nothing to delete.
                let node = self.door.gateway().view().map_err(|problem| Failure::from(&problem))?;
                let databases = self.door.databases().values();
                for keyspace in databases.filter(|keyspace| node.contract(keyspace).is_some()) {
                    self.door.flush(KeyspaceSession { keyspace, ..seen }).await?;
                }
                Ok(Reply::OK)
            }
            ServerCommand::FlushDb => self.door.flush(seen).await,
            ServerCommand::Function => info::function(arguments),
            ServerCommand::Hello => self.hello(&arguments[1..]),
            ServerCommand::Info => self.door.info(seen.session, arguments).await,
            ServerCommand::Keys => self.door.keys(seen, &arguments[1]).await,
            ServerCommand::Multi => self.transaction.open(),
            ServerCommand::PSubscribe => self.listener.add(SubscriptionKind::Pattern, &arguments[1..]),
            ServerCommand::PUnsubscribe => self.listener.remove(SubscriptionKind::Pattern, &arguments[1..]),
            ServerCommand::PubSub => self.door.channels().show(arguments),
            ServerCommand::Publish => {
                self.door.gateway().check_memory().map_err(|problem| Failure::from(&problem))?;
                // Yields after many commands, so that other tasks get their turns, such as the connections to other
                // nodes.
                consume_budget().await;
                self.door.channels().publish(&arguments[1], &arguments[2])
            }
            ServerCommand::Quit => {
                self.ends = true;
                Ok(Reply::OK)
            }
            ServerCommand::Quorate => self.quorate(arguments),
            ServerCommand::RandomKey => self.door.random_key(seen).await,
            ServerCommand::Reset => {
                let (door, id, began) = (self.door.clone(), self.id, self.began);
                *self = Session { id, began, ..Session::new(door, self.client) };
                Ok(Reply::Simple("RESET"))
            }
            ServerCommand::Scan => self.door.scan(seen, arguments).await,
            ServerCommand::Select => self.select(&arguments[1]),
            ServerCommand::Subscribe => self.listener.add(SubscriptionKind::Name, &arguments[1..]),
            ServerCommand::Time => Ok(info::time()),
            ServerCommand::Unsubscribe => self.listener.remove(SubscriptionKind::Name, &arguments[1..]),
            ServerCommand::Unwatch => self.transaction.unwatch(),
            ServerCommand::Wait => self.door.wait(seen.keyspace, seen.session, arguments).await,
            ServerCommand::Watch => {
                let (keyspace, seen) = (self.keyspace().to_owned(), token_of(&self.receipt));
                self.transaction.watch(&self.door, &keyspace, &arguments[1..], seen).await
            }
        }
    }

    fn auth(&mut self, arguments: &[Bytes]) -> Answer {
        let (user, password): (&[u8], _) = match arguments {
            [password] => (b"default", password),
            [user, password] => (user, password),
            _ => return Err(Failure::SYNTAX),
        };
        if !self.door.has_password() && arguments.len() == 1 {
            return Err(Failure::known(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
                 configuration is correct?",
            ));
        }
        // As in Redis, a user without a password accepts any password.
        if user != b"default" || (self.door.has_password() && !self.door.admits(password)) {
            return Err(Failure::known("WRONGPASS invalid username-password pair or user is disabled."));
        }
        self.admitted = true;
        Ok(Reply::OK)
    }

    fn hello(&mut self, arguments: &[Bytes]) -> Answer {
        let (version, mut options) =
            arguments.split_first().map_or((None, arguments), |(one, rest)| (Some(one), rest));
        let protocol = match version.map(|version| &version[..]) {
            None => self.protocol,
            Some(b"2") => Protocol::Two,
            Some(b"3") => Protocol::Three,
            Some(_) => return Err(Failure::known("NOPROTO unsupported protocol version")),
        };
        let mut name = None;
        loop {
            match options {
                [] => break,
                [option, user, password, rest @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                    self.auth(&[user.clone(), password.clone()])?;
                    options = rest;
                }
                [option, given, rest @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                    name = Some(checked_name(given)?);
                    options = rest;
                }
                _ => return Err(Failure::known("ERR Syntax error in HELLO option")),
            }
        }
        if !self.admitted {
            return Err(Failure::known(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH \
                 <user> <pass> option can be used to authenticate the client and select the RESP protocol version at \
                 the same time",
            ));
        }
        self.protocol = protocol;
        self.name = name.unwrap_or(std::mem::take(&mut self.name));
        let fields = [
            ("server", Reply::text("redis")),
            ("version", Reply::text(VERSION)),
            ("proto", Reply::Int(if protocol == Protocol::Three { 3 } else { 2 })),
            ("id", Reply::Int(self.id as i64)),
            ("mode", Reply::text("standalone")),
            ("role", Reply::text("master")),
            ("modules", Reply::Array(vec![])),
        ];
        Ok(Reply::Map(fields.map(|(name, value)| (Reply::text(name), value)).into()))
    }

    fn client(&mut self, arguments: &[Bytes]) -> Answer {
        let subcommand = arguments[1].to_ascii_lowercase();
        match (subcommand.as_slice(), &arguments[2..]) {
            (b"id", []) => Ok(Reply::Int(self.id as i64)),
            (b"getname", []) if self.name.is_empty() => Ok(Reply::Null),
            (b"getname", []) => Ok(Reply::Bulk(self.name.clone())),
            (b"setname", [name]) => {
                self.name = checked_name(name)?;
                Ok(Reply::OK)
            }
            (b"setinfo", [what, value]) => {
                let value = checked_name(value)?;
                match what.to_ascii_lowercase().as_slice() {
                    b"lib-name" => self.library.0 = value,
                    b"lib-ver" => self.library.1 = value,
                    _ => return Err(Failure::known("ERR Unrecognized option")),
                }
                Ok(Reply::OK)
            }
            // The commands for other clients' connections are not supported.
            (b"info" | b"list", []) => Ok(Reply::text(self.line())),
            // Clients are never evicted, and keys have no access times, so these settings have no effect.
            (b"no-evict" | b"no-touch", [_]) => Ok(Reply::OK),
            _ => Err(Failure::new(format!(
                "ERR quorate: CLIENT {} is not supported, or has other arguments",
                arguments[1].escape_ascii()
            ))),
        }
    }

    fn line(&self) -> String {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        format!(
            "id={} addr={} name={} age={} db={} resp={} lib-name={} lib-ver={} user=default\n",
            self.id,
            self.client,
            text(&self.name),
            self.began.elapsed().as_secs(),
            self.database,
            if self.protocol == Protocol::Three { 3 } else { 2 },
            text(&self.library.0),
            text(&self.library.1),
        )
    }

    fn select(&mut self, number: &[u8]) -> Answer {
        let databases = self.door.databases();
        let text = std::str::from_utf8(number).ok();
        let number: Option<i64> = text.and_then(|text| text.parse().ok());
        let number = number.ok_or(Failure::known("ERR value is not an integer or out of range"))?;
        match u32::try_from(number).ok().filter(|number| databases.contains_key(number)) {
            Some(number) => {
                self.database = number;
                Ok(Reply::OK)
            }
            None => {
                let known: Vec<String> =
                    databases.iter().map(|(number, keyspace)| format!("{number} ({keyspace})")).collect();
                Err(Failure::new(format!("ERR DB index is out of range: here are {}", known.join(", "))))
            }
        }
    }

    /// `QUORATE RECEIPT`: the receipt of the last command on keys, as JSON.
    fn quorate(&self, arguments: &[Bytes]) -> Answer {
        if arguments.len() != 2 || !arguments[1].eq_ignore_ascii_case(b"receipt") {
            return Err(Failure::known("ERR quorate: the only subcommand is QUORATE RECEIPT"));
        }
        let json = |receipt| serde_json::to_string(receipt).expect("a receipt is plain data");
        Ok(self.receipt.as_ref().map_or(Reply::Null, |receipt| Reply::text(json(receipt))))
    }
}

fn checked_name(name: &Bytes) -> Result<Bytes, Failure> {
    if name.len() > NAME_BYTES_MAX || !name.iter().all(u8::is_ascii_graphic) {
        return Err(Failure::known(
            "ERR Client names cannot contain spaces, newlines or special characters.",
        ));
    }
    Ok(name.clone())
}
