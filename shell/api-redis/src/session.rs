//! State of a connection, such as its name, protocol and database, and the commands that change or show it.

mod exec;

use std::{
    net::SocketAddr,
    sync::{Arc, LazyLock},
    time::Instant,
};

use access::Need;
use bytes::Bytes;
use redis::{Answer, Command, Failure, ParsedCommand, Protocol, Reply, ServerCommand, describe};
use tokio::task::coop::consume_budget;
use types::{Problem, Receipt, SessionToken};

use super::{
    RedisApi,
    api::KeyspaceSession,
    channels::{ClusterClient, Listener, SubscriptionKind},
    clients::{ClientDetails, ClientEntry, checked_name},
    databases::uses_database,
    info,
    login::{Login, NO_LOGIN},
    subscriptions::SubscriptionGuard,
    transaction::Transaction,
};

/// Session of one connection.
#[derive(Debug)]
pub(super) struct Session {
    /// The API for the current login.
    pub(super) api: RedisApi,
    login: Login,
    pub(super) entry: Arc<ClientEntry>,
    pub(super) protocol: Protocol,
    database: u32,
    /// Whether the client has asked for another database without success. Some clients ignore that error.
    has_left_database: bool,
    /// Whether the client has sent `FLUSHDB` or `FLUSHALL`, which leave no receipt.
    has_flushed: bool,
    /// Receipt of the last command on keys that was committed.
    receipt: Option<Receipt>,
    pub(super) transaction: Transaction,
    pub(super) listener: Listener,
    guard: SubscriptionGuard,
    pub(super) ends: bool,
    /// Number of the coming replies that `CLIENT REPLY` omits.
    pub(super) omitted_replies: u64,
}

/// The session token of a client whose last receipt is this one.
fn token_of(receipt: &Option<Receipt>) -> &SessionToken {
    static NOTHING_SEEN: LazyLock<SessionToken> = LazyLock::new(SessionToken::default);
    receipt.as_ref().map_or_else(|| &*NOTHING_SEEN, |receipt| &receipt.session)
}

impl Session {
    /// The session of a client that has not logged in.
    pub(super) fn new(api: RedisApi, client: SocketAddr) -> Session {
        let entry = Arc::new(api.clients().add(client, api.address()));
        Session::with_entry(api, entry)
    }

    fn with_entry(api: RedisApi, entry: Arc<ClientEntry>) -> Session {
        let listener = Listener::new(api.channels().clone(), entry.id());
        entry.details().mailbox = Some(listener.mailbox.clone());
        Session {
            login: Login::new(api.caller().clone()),
            protocol: Protocol::Two,
            database: api.databases().keys().next().copied().unwrap_or(0),
            has_left_database: false,
            has_flushed: false,
            receipt: None,
            transaction: Transaction::default(),
            listener,
            entry,
            guard: SubscriptionGuard::default(),
            ends: false,
            omitted_replies: 0,
            api,
        }
    }

    /// See [`RedisApi::log_http`].
    pub(super) fn log_http(&self) {
        self.api.log_http(self.entry.address());
    }

    /// Records the arrival of a command, for `CLIENT LIST`.
    pub(super) fn note(&self, command: &Command) {
        self.entry.details().last_command = Some((command.name, Instant::now()));
    }

    /// Copies the session's settings to its entry in the list of clients.
    pub(super) fn update_entry(&self) {
        let mut details = self.entry.details();
        (details.database, details.protocol) = (self.database, self.protocol);
        details.subscriptions = self.listener.counts();
        if self.login.is_admitted() {
            self.api.user_name().clone_into(&mut details.user);
            self.api.principal().clone_into(&mut details.principal);
        }
    }

    /// The keyspace of the selected database.
    pub(super) fn keyspace(&self) -> &str {
        &self.api.databases()[&self.database]
    }

    /// The selected keyspace, with the client's session token.
    pub(super) fn in_keyspace(&self) -> KeyspaceSession<'_> {
        KeyspaceSession { keyspace: self.keyspace(), token: token_of(&self.receipt) }
    }

    /// Notes the arrival of a `SELECT`, before anything can refuse it. A queued `SELECT` has no effect yet.
    pub(super) fn leave_database(&mut self, number: Option<&Bytes>) {
        self.has_left_database |=
            !self.transaction.is_open() && number.is_none_or(|number| *number != self.database.to_string());
    }

    /// Refuses a command that would reach the wrong database, and a `PING` at a node that cannot serve.
    pub(super) fn check_database(&self, command: &Command) -> Result<(), Failure> {
        // `ACL SETUSER` grants keys of the selected database.
        if self.has_left_database && (uses_database(command) || matches!(command.name, "acl" | "flushall")) {
            return Err(Failure::known(
                "ERR quorate: not carried out: this connection has no database, since its last SELECT was refused; \
                 SELECT a database that exists",
            ));
        }
        if command.name == "ping" {
            self.api.check_serving(self.keyspace()).map_err(|problem| Failure::from(&problem))?;
        }
        Ok(())
    }

    /// See [`RedisApi::route`].
    pub(super) fn route(&self, command: &Command, arguments: &[Bytes]) -> Result<(), Failure> {
        // A client that gets no reply cannot follow a redirection.
        if self.omitted_replies > 0 {
            return Ok(());
        }
        let earlier_key =
            || self.transaction.any_key().filter(|_| self.transaction.is_open() || command.name == "watch");
        self.api.route(self.keyspace(), command, arguments, earlier_key)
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

    /// Whether the client must [log in](Session::admit) before this command.
    pub(super) fn needs_login(&self, command: &Command) -> bool {
        !self.login.is_admitted() && !is_open_to_all(command)
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.login.is_admitted()
    }

    /// Logs in a client that has sent no credential.
    pub(super) async fn admit(&mut self) -> Result<(), Failure> {
        Box::pin(self.login.admit(&mut self.api)).await?;
        self.update_entry();
        Ok(())
    }

    /// Completes when the connection must be closed, with the reason: its credential is revoked, or a subscription is
    /// no longer permitted. `None` means that a subscriber has not read its messages in time.
    pub(super) async fn interrupted(&mut self) -> Option<Problem> {
        let Session { api, login, listener, guard, .. } = self;
        if listener.count() == 0 {
            return Some(login.revoked().await);
        }
        tokio::select! {
            biased;
            problem = login.revoked() => Some(problem),
            problem = guard.lost(api, listener) => Some(problem),
            () = listener.mailbox.closed() => None,
        }
    }

    /// Whether the client is subscribed and uses RESP2, in which replies and messages cannot be distinguished. Then
    /// few commands are allowed.
    pub(super) fn only_listens(&self) -> bool {
        self.protocol == Protocol::Two && self.listener.count() > 0
    }

    /// Runs a command that names no keys.
    pub(super) async fn does(
        &mut self,
        command: &'static Command,
        server_command: ServerCommand,
        arguments: &[Bytes],
    ) -> Answer {
        // Commands that walk through the keys count each page.
        if matches!(command.name, "acl" | "flushall" | "flushdb" | "function" | "script" | "wait" | "watch") {
            self.api.pace().await?;
        }
        let mut needs = command.needs(self.keyspace(), arguments);
        // No revoked credential closes an anonymous client's connection when the client loses its rights.
        if needs.is_empty() && !is_open_to_all(command) && self.api.is_anonymous() {
            needs.push(Need::Known);
        }
        let permitted = match needs.first() {
            Some(Need::Channels(..)) => self.api.check(&needs).await,
            _ => self.api.permit(&needs).await,
        };
        drop(needs);
        permitted.map_err(|problem| Failure::from(&problem))?;
        let session = self.in_keyspace();
        if uses_database(command) {
            let parsed = [ParsedCommand::new(command, arguments.to_vec())];
            let opened = self.api.open_database(session.keyspace, &parsed).await;
            if let Some(done) = opened.map_err(|problem| Failure::from(&problem))? {
                return Ok(Reply::Several(done.replies));
            }
        }
        let walks = matches!(command.name, "dbsize" | "flushall" | "flushdb" | "keys" | "randomkey" | "scan");
        let call = self
            .api
            .node()
            .ok()
            .filter(|_| walks)
            .map(|node| Box::new(node.timed_call(command.name, session.keyspace)));
        let usual = call.as_ref().map(|call| {
            let timed = self.api.on_behalf_of(call.caller().clone());
            Box::new(std::mem::replace(&mut self.api, timed))
        });
        let answer = loop {
            let shards = self.walked_shards(server_command);
            let answer = self.carry_out(command, server_command, arguments).await;
            if shards.is_none() || shards == self.walked_shards(server_command) {
                break answer;
            }
        };
        if let Some((call, usual)) = call.zip(usual) {
            self.api = *usual;
            call.end(answer.is_err());
        }
        match server_command {
            ServerCommand::FlushAll | ServerCommand::FlushDb if answer.is_ok() => {
                self.api.feeds().end_registrations();
                self.api.clients().invalidate_caches()
            }
            ServerCommand::PSubscribe | ServerCommand::Subscribe => {
                Box::pin(self.api.feeds().serve_subscribers()).await
            }
            _ => {}
        }
        answer
    }

    /// Identifies the shards that a command visits one by one. It starts again if a reshard replaces them.
    fn walked_shards(&self, command: ServerCommand) -> Option<types::GroupId> {
        use ServerCommand::{DbSize, FlushAll, FlushDb, Keys, RandomKey};
        if !matches!(command, DbSize | FlushAll | FlushDb | Keys | RandomKey) {
            return None;
        }
        self.api.gateway().view().ok()?.first_group(self.in_keyspace().keyspace)
    }

    /// Runs a permitted command that names no keys.
    async fn carry_out(
        &mut self,
        command: &'static Command,
        server_command: ServerCommand,
        arguments: &[Bytes],
    ) -> Answer {
        self.has_flushed |= matches!(server_command, ServerCommand::FlushAll | ServerCommand::FlushDb);
        let session = self.in_keyspace();
        match server_command {
            ServerCommand::Acl => Box::pin(self.api.acl(session.keyspace, arguments)).await,
            ServerCommand::Auth => match &arguments[1..] {
                [password] => self.auth(None, password).await,
                [user, password] => self.auth(Some(&user[..]), password).await,
                _ => Err(Failure::SYNTAX),
            },
            ServerCommand::Client => self.client(arguments).await,
            ServerCommand::Cluster => Box::pin(self.api.cluster(session.keyspace, arguments)).await,
            ServerCommand::ClusterMode => Ok(Reply::OK),
            ServerCommand::Command => describe(arguments),
            ServerCommand::Config => Box::pin(info::config(&self.api, arguments)).await,
            ServerCommand::DbSize => Ok(Reply::Int(self.api.count(session).await? as i64)),
            ServerCommand::Discard => self.transaction.discard(),
            ServerCommand::Exec => self.exec().await,
            ServerCommand::FlushAll if self.api.masters().is_none() => {
                let api = &self.api;
                let keyspaces = Box::pin(api.existing_keyspaces(|need| api.may(need))).await;
                self.api.flush(&keyspaces.map_err(|problem| Failure::from(&problem))?, session.token).await
            }
            ServerCommand::FlushAll | ServerCommand::FlushDb => {
                self.api.flush(&[session.keyspace], session.token).await
            }
            ServerCommand::Function => Box::pin(self.api.function(arguments)).await,
            ServerCommand::Hello => self.hello(&arguments[1..]).await,
            ServerCommand::Info => self.api.info(session, arguments).await,
            ServerCommand::Keys => self.api.keys(session, &self.entry, &arguments[1]).await,
            ServerCommand::Multi => self.transaction.open(),
            ServerCommand::PSubscribe => self.subscribe(SubscriptionKind::Pattern, command, arguments),
            ServerCommand::PUnsubscribe => self.listener.remove(SubscriptionKind::Pattern, &arguments[1..]),
            ServerCommand::PubSub => {
                self.api.channels().show(arguments, self.api.masters().is_some(), |need| self.api.may(need))
            }
            ServerCommand::Publish | ServerCommand::SPublish => {
                self.api.gateway().check_memory().map_err(|problem| Failure::from(&problem))?;
                self.api.charge(arguments).await.map_err(|problem| Failure::from(&problem))?;
                // Yields after many commands, so that other tasks get their turns, such as the connections to other
                // nodes.
                consume_budget().await;
                self.api.channels().publish(arguments)
            }
            ServerCommand::Quit => {
                self.ends = true;
                Ok(Reply::OK)
            }
            ServerCommand::Quorate => Box::pin(self.quorate(arguments)).await,
            ServerCommand::RandomKey => self.api.random_key(session).await,
            ServerCommand::Reset => {
                self.set_tracker(None);
                let api = self.api.on_behalf_of(self.login.connected().clone());
                *self.entry.details() = ClientDetails::default();
                *self = Session::with_entry(api, self.entry.clone());
                Ok(Reply::Simple("RESET"))
            }
            ServerCommand::Role => Ok(self.api.role().await.reply()),
            ServerCommand::SSubscribe => self.subscribe(SubscriptionKind::Sharded, command, arguments),
            ServerCommand::SUnsubscribe => self.listener.remove(SubscriptionKind::Sharded, &arguments[1..]),
            ServerCommand::Scan => self.api.scan(session, &self.entry, arguments).await,
            ServerCommand::Script => Box::pin(self.api.script(session.keyspace, arguments)).await,
            ServerCommand::Select => self.select(&arguments[1]),
            ServerCommand::Sentinel => {
                Box::pin(
                    self.api.sentinel_command(arguments, self.entry.may_be_caching_redisson(self.protocol)),
                )
                .await
            }
            ServerCommand::SlowLog => Box::pin(self.api.slow_log(arguments)).await,
            ServerCommand::Subscribe => self.subscribe(SubscriptionKind::Name, command, arguments),
            ServerCommand::Time => Ok(info::time(&self.api)),
            ServerCommand::Unsubscribe => self.listener.remove(SubscriptionKind::Name, &arguments[1..]),
            ServerCommand::Unwatch => self.transaction.unwatch(),
            ServerCommand::Wait => {
                self.api.wait(session.keyspace, session.token, self.has_flushed, arguments).await
            }
            ServerCommand::Watch => {
                let (keyspace, session) = (self.keyspace().to_owned(), token_of(&self.receipt));
                self.transaction.watch(&self.api, &keyspace, &arguments[1..], session).await
            }
        }
    }

    /// `CLIENT REPLY ON|OFF|SKIP`. The mode already applies to this command's reply.
    pub(super) fn set_reply_mode(&mut self, mode: &[u8]) -> Answer {
        self.omitted_replies = match mode.to_ascii_lowercase().as_slice() {
            b"on" => 0,
            b"off" => u64::MAX,
            b"skip" => self.omitted_replies.max(2),
            _ => return Err(Failure::SYNTAX),
        };
        Ok(Reply::OK)
    }

    fn subscribe(&mut self, by: SubscriptionKind, command: &Command, arguments: &[Bytes]) -> Answer {
        if let Some(masters) = self.api.masters.clone() {
            let client = || ClusterClient { identity: self.entry.identity(), masters };
            self.listener.mailbox.cluster_client.get_or_init(client);
        }
        let answer = self.listener.add(by, &arguments[1..]);
        let needs = command.needs(&self.api.databases()[&self.database], arguments);
        self.guard.add(&self.api, &self.listener, needs);
        answer
    }

    async fn auth(&mut self, user: Option<&[u8]>, password: &[u8]) -> Answer {
        let wants_phases = self.api.caller().wants_phases();
        Box::pin(self.login.authenticate(&mut self.api, user, password)).await?;
        self.set_phases(wants_phases);
        self.guard.renew(&self.api, &self.listener);
        Ok(Reply::OK)
    }

    async fn hello(&mut self, arguments: &[Bytes]) -> Answer {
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
                    self.auth(Some(&user[..]), password).await?;
                    options = rest;
                }
                [option, given, rest @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                    name = Some(checked_name(given)?);
                    options = rest;
                }
                _ => return Err(Failure::known("ERR Syntax error in HELLO option")),
            }
        }
        if !self.login.is_admitted()
            && let Err(failure) = self.admit().await
        {
            if failure != NO_LOGIN {
                return Err(failure);
            }
            return Err(Failure::known(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH \
                 <user> <pass> option can be used to authenticate the client and select the RESP protocol version at \
                 the same time",
            ));
        }
        self.protocol = protocol;
        if let Some(name) = name {
            self.entry.details().name = name;
        }
        let fields = [
            ("server", Reply::text("redis")),
            ("version", Reply::text(self.api.reported_version())),
            ("proto", Reply::Int(if protocol == Protocol::Three { 3 } else { 2 })),
            ("id", Reply::Int(self.entry.id() as i64)),
            ("mode", Reply::text(self.api.mode())),
            ("role", Reply::text(self.api.role().await.name())),
            ("modules", Reply::Array(vec![])),
        ];
        Ok(Reply::Map(fields.map(|(name, value)| (Reply::text(name), value)).into()))
    }

    fn select(&mut self, number: &[u8]) -> Answer {
        (self.database, self.has_left_database) = (self.database_number(number)?, false);
        Ok(Reply::OK)
    }

    fn database_number(&self, number: &[u8]) -> Result<u32, Failure> {
        let databases = self.api.databases();
        let text = std::str::from_utf8(number).ok();
        let number: Option<i64> = text.and_then(|text| text.parse().ok());
        let number = number.ok_or(Failure::known("ERR value is not an integer or out of range"))?;
        if number != 0 && self.api.masters().is_some() {
            return Err(Failure::known("ERR SELECT is not allowed in cluster mode"));
        }
        match u32::try_from(number).ok().filter(|number| databases.contains_key(number)) {
            Some(number) => Ok(number),
            None if self.api.creates_databases() => Err(Failure::known("ERR DB index is out of range")),
            None => {
                let describe = |(number, keyspace): (&u32, &String)| {
                    let is_visible = self.api.may(&Need::Visible(keyspace.as_str().into()));
                    if is_visible { format!("{number} ({keyspace})") } else { number.to_string() }
                };
                let known: Vec<String> = databases.iter().map(describe).collect();
                Err(Failure::new(format!("ERR DB index is out of range: here are {}", known.join(", "))))
            }
        }
    }

    fn set_phases(&mut self, is_on: bool) {
        self.api = self.api.on_behalf_of(self.api.caller().with_phases(is_on));
    }

    /// `QUORATE RECEIPT`: the receipt of the last command on keys, as JSON. `QUORATE PHASES ON` adds the phases to
    /// later receipts. `QUORATE UNPROTECTED` fails if a protection forbids emptying the database.
    /// `QUORATE COPIES` is for `quorate migrate`.
    async fn quorate(&mut self, arguments: &[Bytes]) -> Answer {
        let is = |argument: &Bytes, word: &str| argument.eq_ignore_ascii_case(word.as_bytes());
        match &arguments[1..] {
            [what] if is(what, "receipt") => {}
            [what] if is(what, "unprotected") => {
                let (api, keyspace) = (&self.api, self.keyspace());
                let check = async {
                    api.permit(&[Need::Visible(keyspace.into())]).await?;
                    api.node()?.check_unprotected(keyspace, None).await
                };
                return check.await.map(|()| Reply::OK).map_err(|problem| Failure::from(&problem));
            }
            [what, verb, argument] if is(what, "copies") => {
                let (api, keyspace) = (&self.api, self.keyspace());
                let result = async { api.node()?.copy_list(keyspace, verb, argument).await }.await;
                return result
                    .map(|(bytes, _)| Reply::Bulk(bytes.into()))
                    .map_err(|problem| Failure::from(&problem));
            }
            [what, state] if is(what, "phases") && (is(state, "on") || is(state, "off")) => {
                self.set_phases(is(state, "on"));
                return Ok(Reply::OK);
            }
            _ => {
                return Err(Failure::known("ERR quorate: use QUORATE RECEIPT, PHASES ON|OFF or UNPROTECTED"));
            }
        }
        let json = |receipt| serde_json::to_string(receipt).expect("a receipt is plain data");
        Ok(self.receipt.as_ref().map_or(Reply::Null, |receipt| Reply::text(json(receipt))))
    }
}

/// Whether a command works without a login.
fn is_open_to_all(command: &Command) -> bool {
    matches!(command.name, "auth" | "hello" | "quit" | "reset")
}
