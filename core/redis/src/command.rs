//! The table of all supported commands: name, positions of the keys, and function.

use bytes::Bytes;

use super::{Answer, Failure, Reply, hashes, keys, request::number, sets, sorted_sets, strings, view::View};

/// A command on the keys that it names.
pub type Run = fn(&mut View, &[Bytes]) -> Answer;

/// Command that concerns a connection or a whole keyspace. The server runs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Each is the command of its name.
pub enum ServerCommand {
    Acl,
    Auth,
    Client,
    Command,
    Config,
    DbSize,
    Discard,
    Exec,
    FlushAll,
    FlushDb,
    Function,
    Hello,
    Info,
    Keys,
    Multi,
    PSubscribe,
    PUnsubscribe,
    PubSub,
    Publish,
    Quit,
    Quorate,
    RandomKey,
    Reset,
    Scan,
    Select,
    Subscribe,
    Time,
    Unsubscribe,
    Unwatch,
    Wait,
    Watch,
}

/// Kinds of commands.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// A function of the keys that the command names.
    Data(Run),
    /// A command that the server runs.
    Server(ServerCommand),
}

/// A command.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// Its name in lower case.
    pub name: &'static str,
    /// Number of arguments including the name. A negative number is a minimum.
    pub arity: i32,
    /// Whether it may change keys.
    pub writes: bool,
    /// Positions of the keys among the arguments: the first, the last (from the end if it is negative), and the
    /// step.
    pub keys: (i32, i32, i32),
    /// Position of the argument that counts the keys after it; 0 if there is none.
    pub counted_at: usize,
    /// Position among its keys of the only key that it may change; `None` if a writing command may change all.
    pub destination: Option<usize>,
    /// Redis' group for the command.
    pub group: &'static str,
    /// Whether it needs the remaining times of its keys.
    pub asks_times: bool,
    /// Number of arguments up to which the command sets its keys without reading them.
    pub blind_up_to: usize,
    /// Whether it reads the values of its keys, not only whether they exist.
    pub reads_values: bool,
    /// The function or the server command.
    pub kind: Kind,
}

impl Command {
    const fn data(name: &'static str, arity: i32, keys: (i32, i32, i32), run: Run) -> Command {
        Command::new(name, arity, keys, "string", Kind::Data(run))
    }

    const fn server_command(
        name: &'static str,
        arity: i32,
        group: &'static str,
        server_command: ServerCommand,
    ) -> Command {
        Command::new(name, arity, NONE, group, Kind::Server(server_command))
    }

    const fn new(
        name: &'static str,
        arity: i32,
        keys: (i32, i32, i32),
        group: &'static str,
        kind: Kind,
    ) -> Command {
        Command {
            name,
            arity,
            writes: false,
            keys,
            counted_at: 0,
            destination: None,
            group,
            asks_times: false,
            blind_up_to: 0,
            reads_values: true,
            kind,
        }
    }

    const fn names(self, keys: (i32, i32, i32)) -> Command {
        Command { keys, ..self }
    }

    const fn writes(self) -> Command {
        Command { writes: true, ..self }
    }

    const fn stores(self, destination: usize) -> Command {
        Command { destination: Some(destination), ..self.writes() }
    }

    const fn of(self, group: &'static str) -> Command {
        Command { group, ..self }
    }

    const fn no_values(self) -> Command {
        Command { reads_values: false, ..self }
    }

    const fn asks_times(self) -> Command {
        Command { asks_times: true, ..self }
    }

    const fn counted_at(self, argument: usize) -> Command {
        Command { counted_at: argument, ..self }
    }

    const fn blind_up_to(self, arguments: usize) -> Command {
        Command { blind_up_to: arguments, ..self }
    }

    /// Whether it accepts this number of arguments, including its name.
    pub fn takes(&self, arguments: usize) -> bool {
        let arguments = arguments as i64;
        if self.arity < 0 { arguments >= -i64::from(self.arity) } else { arguments == i64::from(self.arity) }
    }

    /// The keys among its arguments, possibly with repetitions.
    pub fn keys_of<'a>(&self, arguments: &'a [Bytes]) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        let (first, last, step) = self.keys;
        let end = if last < 0 { arguments.len() as i32 + last } else { last };
        let count = if first == 0 { 0 } else { (end - first + 1).max(0) as usize };
        let named = arguments.iter().skip(first as usize).take(count).step_by(step.max(1) as usize);
        let counted = arguments.get(self.counted_at).filter(|_| self.counted_at > 0);
        let counted = counted.and_then(|count| usize::try_from(number(count)?).ok()).unwrap_or(0);
        named.chain(arguments.iter().skip(self.counted_at + 1).take(counted))
    }

    /// Whether the keys must be read before it runs.
    pub fn reads(&self, arguments: &[Bytes]) -> bool {
        arguments.len() > self.blind_up_to
    }
}

/// No keys except counted ones.
const NONE: (i32, i32, i32) = (0, 0, 0);
/// One key, the first argument.
const ONE: (i32, i32, i32) = (1, 1, 1);
/// One key, after a subcommand.
const SECOND: (i32, i32, i32) = (2, 2, 1);
/// The first two arguments.
const TWO: (i32, i32, i32) = (1, 2, 1);
/// All arguments.
const ALL: (i32, i32, i32) = (1, -1, 1);
/// Every second argument.
const PAIRS: (i32, i32, i32) = (1, -1, 2);

/// `PING [text]`
fn ping(_: &mut View, arguments: &[Bytes]) -> Answer {
    match &arguments[1..] {
        [] => Ok(Reply::Simple("PONG")),
        [text] => Ok(Reply::Bulk(text.clone())),
        _ => Err(Failure::wrong_count("ping")),
    }
}

/// `ECHO text`
fn echo(_: &mut View, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Bulk(arguments[1].clone()))
}

/// Reply of a command that needs no further work when its transaction is committed.
pub fn done(_: &mut View, _: &[Bytes]) -> Answer {
    Ok(Reply::OK)
}

/// All commands, in the order of their names.
pub const COMMANDS: &[Command] = &[
    Command::server_command("acl", -2, "server", ServerCommand::Acl),
    Command::data("append", 3, ONE, strings::append).writes(),
    Command::server_command("auth", -2, "connection", ServerCommand::Auth),
    Command::server_command("client", -2, "connection", ServerCommand::Client),
    Command::server_command("command", -1, "server", ServerCommand::Command),
    Command::server_command("config", -2, "server", ServerCommand::Config),
    Command::data("copy", -3, TWO, keys::copy).of("generic").stores(1).asks_times(),
    Command::server_command("dbsize", 1, "server", ServerCommand::DbSize),
    Command::data("decr", 2, ONE, strings::decr).writes(),
    Command::data("decrby", 3, ONE, strings::decrby).writes(),
    Command::data("del", -2, ALL, keys::del).of("generic").writes().no_values(),
    Command::server_command("discard", 1, "transactions", ServerCommand::Discard),
    Command::data("echo", 2, NONE, echo).of("connection"),
    Command::server_command("exec", 1, "transactions", ServerCommand::Exec),
    Command::data("exists", -2, ALL, keys::exists).of("generic").no_values(),
    Command::data("expire", -3, ONE, keys::expire).of("generic").writes().asks_times().no_values(),
    Command::data("expireat", -3, ONE, keys::expireat).of("generic").writes().asks_times().no_values(),
    Command::data("expiretime", 2, ONE, keys::expiretime).of("generic").asks_times().no_values(),
    Command::server_command("flushall", -1, "server", ServerCommand::FlushAll).writes(),
    Command::server_command("flushdb", -1, "server", ServerCommand::FlushDb).writes(),
    Command::server_command("function", -2, "scripting", ServerCommand::Function),
    Command::data("get", 2, ONE, strings::get),
    Command::data("getdel", 2, ONE, strings::getdel).writes(),
    Command::data("getex", -2, ONE, strings::getex).writes(),
    Command::data("getrange", 4, ONE, strings::getrange),
    Command::data("getset", 3, ONE, strings::getset).writes(),
    Command::data("hdel", -3, ONE, hashes::hdel).of("hash").writes(),
    Command::server_command("hello", -1, "connection", ServerCommand::Hello),
    Command::data("hexists", 3, ONE, hashes::hexists).of("hash"),
    Command::data("hget", 3, ONE, hashes::hget).of("hash"),
    Command::data("hgetall", 2, ONE, hashes::hgetall).of("hash"),
    Command::data("hincrby", 4, ONE, hashes::hincrby).of("hash").writes(),
    Command::data("hincrbyfloat", 4, ONE, hashes::hincrbyfloat).of("hash").writes(),
    Command::data("hkeys", 2, ONE, hashes::hkeys).of("hash"),
    Command::data("hlen", 2, ONE, hashes::hlen).of("hash"),
    Command::data("hmget", -3, ONE, hashes::hmget).of("hash"),
    Command::data("hmset", -4, ONE, hashes::hmset).of("hash").writes(),
    Command::data("hrandfield", -2, ONE, hashes::hrandfield).of("hash"),
    Command::data("hscan", -3, ONE, hashes::hscan).of("hash"),
    Command::data("hset", -4, ONE, hashes::hset).of("hash").writes(),
    Command::data("hsetnx", 4, ONE, hashes::hsetnx).of("hash").writes(),
    Command::data("hstrlen", 3, ONE, hashes::hstrlen).of("hash"),
    Command::data("hvals", 2, ONE, hashes::hvals).of("hash"),
    Command::data("incr", 2, ONE, strings::incr).writes(),
    Command::data("incrby", 3, ONE, strings::incrby).writes(),
    Command::data("incrbyfloat", 3, ONE, strings::incrbyfloat).writes(),
    Command::server_command("info", -1, "server", ServerCommand::Info),
    Command::server_command("keys", 2, "generic", ServerCommand::Keys),
    Command::data("memory", -2, SECOND, keys::memory).of("server"),
    Command::data("mget", -2, ALL, strings::mget),
    Command::data("mset", -3, PAIRS, strings::mset).writes().blind_up_to(usize::MAX),
    Command::data("msetnx", -3, PAIRS, strings::msetnx).writes(),
    Command::server_command("multi", 1, "transactions", ServerCommand::Multi),
    Command::data("object", 3, SECOND, keys::object).of("generic"),
    Command::data("persist", 2, ONE, keys::persist).of("generic").writes().no_values(),
    Command::data("pexpire", -3, ONE, keys::pexpire).of("generic").writes().asks_times().no_values(),
    Command::data("pexpireat", -3, ONE, keys::pexpireat).of("generic").writes().asks_times().no_values(),
    Command::data("pexpiretime", 2, ONE, keys::pexpiretime).of("generic").asks_times().no_values(),
    Command::data("ping", -1, NONE, ping).of("connection"),
    Command::data("psetex", 4, ONE, strings::psetex).writes(),
    Command::server_command("psubscribe", -2, "pubsub", ServerCommand::PSubscribe),
    Command::data("pttl", 2, ONE, keys::pttl).of("generic").asks_times().no_values(),
    Command::server_command("publish", 3, "pubsub", ServerCommand::Publish),
    Command::server_command("pubsub", -2, "pubsub", ServerCommand::PubSub),
    Command::server_command("punsubscribe", -1, "pubsub", ServerCommand::PUnsubscribe),
    Command::server_command("quit", -1, "connection", ServerCommand::Quit),
    Command::server_command("quorate", -2, "connection", ServerCommand::Quorate),
    Command::server_command("randomkey", 1, "generic", ServerCommand::RandomKey),
    Command::data("rename", 3, TWO, keys::rename).of("generic").writes(),
    Command::data("renamenx", 3, TWO, keys::renamenx).of("generic").writes(),
    Command::server_command("reset", 1, "connection", ServerCommand::Reset),
    Command::data("sadd", -3, ONE, sets::sadd).of("set").writes(),
    Command::server_command("scan", -2, "generic", ServerCommand::Scan),
    Command::data("scard", 2, ONE, sets::scard).of("set"),
    Command::data("sdiff", -2, ALL, sets::sdiff).of("set"),
    Command::data("sdiffstore", -3, ALL, sets::sdiffstore).of("set").stores(0),
    Command::server_command("select", 2, "connection", ServerCommand::Select),
    Command::data("set", -3, ONE, strings::set).writes().blind_up_to(3),
    Command::data("setex", 4, ONE, strings::setex).writes(),
    Command::data("setnx", 3, ONE, strings::setnx).writes(),
    Command::data("setrange", 4, ONE, strings::setrange).writes(),
    Command::data("sinter", -2, ALL, sets::sinter).of("set"),
    Command::data("sintercard", -3, NONE, sets::sintercard).of("set").counted_at(1),
    Command::data("sinterstore", -3, ALL, sets::sinterstore).of("set").stores(0),
    Command::data("sismember", 3, ONE, sets::sismember).of("set"),
    Command::data("smembers", 2, ONE, sets::smembers).of("set"),
    Command::data("smismember", -3, ONE, sets::smismember).of("set"),
    Command::data("smove", 4, TWO, sets::smove).of("set").writes(),
    Command::data("spop", -2, ONE, sets::spop).of("set").writes(),
    Command::data("srandmember", -2, ONE, sets::srandmember).of("set"),
    Command::data("srem", -3, ONE, sets::srem).of("set").writes(),
    Command::data("sscan", -3, ONE, sets::sscan).of("set"),
    Command::data("strlen", 2, ONE, strings::strlen),
    Command::server_command("subscribe", -2, "pubsub", ServerCommand::Subscribe),
    Command::data("substr", 4, ONE, strings::getrange),
    Command::data("sunion", -2, ALL, sets::sunion).of("set"),
    Command::data("sunionstore", -3, ALL, sets::sunionstore).of("set").stores(0),
    Command::server_command("time", 1, "server", ServerCommand::Time),
    Command::data("touch", -2, ALL, keys::exists).of("generic").no_values(),
    Command::data("ttl", 2, ONE, keys::ttl).of("generic").asks_times().no_values(),
    Command::data("type", 2, ONE, keys::kind).of("generic"),
    Command::data("unlink", -2, ALL, keys::del).of("generic").writes().no_values(),
    Command::server_command("unsubscribe", -1, "pubsub", ServerCommand::Unsubscribe),
    Command::server_command("unwatch", 1, "transactions", ServerCommand::Unwatch),
    Command::server_command("wait", 3, "generic", ServerCommand::Wait),
    Command::server_command("watch", -2, "transactions", ServerCommand::Watch).names(ALL),
    Command::data("zadd", -4, ONE, sorted_sets::zadd).of("sorted-set").writes(),
    Command::data("zcard", 2, ONE, sorted_sets::zcard).of("sorted-set"),
    Command::data("zcount", 4, ONE, sorted_sets::zcount).of("sorted-set"),
    Command::data("zdiff", -3, NONE, sorted_sets::zdiff).of("sorted-set").counted_at(1),
    Command::data("zdiffstore", -4, ONE, sorted_sets::zdiffstore).of("sorted-set").stores(0).counted_at(2),
    Command::data("zincrby", 4, ONE, sorted_sets::zincrby).of("sorted-set").writes(),
    Command::data("zinter", -3, NONE, sorted_sets::zinter).of("sorted-set").counted_at(1),
    Command::data("zintercard", -3, NONE, sorted_sets::zintercard).of("sorted-set").counted_at(1),
    Command::data("zinterstore", -4, ONE, sorted_sets::zinterstore).of("sorted-set").stores(0).counted_at(2),
    Command::data("zlexcount", 4, ONE, sorted_sets::zlexcount).of("sorted-set"),
    Command::data("zmpop", -4, NONE, sorted_sets::zmpop).of("sorted-set").writes().counted_at(1),
    Command::data("zmscore", -3, ONE, sorted_sets::zmscore).of("sorted-set"),
    Command::data("zpopmax", -2, ONE, sorted_sets::zpopmax).of("sorted-set").writes(),
    Command::data("zpopmin", -2, ONE, sorted_sets::zpopmin).of("sorted-set").writes(),
    Command::data("zrandmember", -2, ONE, sorted_sets::zrandmember).of("sorted-set"),
    Command::data("zrange", -4, ONE, sorted_sets::zrange).of("sorted-set"),
    Command::data("zrangebylex", -4, ONE, sorted_sets::zrangebylex).of("sorted-set"),
    Command::data("zrangebyscore", -4, ONE, sorted_sets::zrangebyscore).of("sorted-set"),
    Command::data("zrangestore", -5, TWO, sorted_sets::zrangestore).of("sorted-set").stores(0),
    Command::data("zrank", 3, ONE, sorted_sets::zrank).of("sorted-set"),
    Command::data("zrem", -3, ONE, sorted_sets::zrem).of("sorted-set").writes(),
    Command::data("zremrangebylex", 4, ONE, sorted_sets::zremrangebylex).of("sorted-set").writes(),
    Command::data("zremrangebyrank", 4, ONE, sorted_sets::zremrangebyrank).of("sorted-set").writes(),
    Command::data("zremrangebyscore", 4, ONE, sorted_sets::zremrangebyscore).of("sorted-set").writes(),
    Command::data("zrevrange", -4, ONE, sorted_sets::zrevrange).of("sorted-set"),
    Command::data("zrevrangebylex", -4, ONE, sorted_sets::zrevrangebylex).of("sorted-set"),
    Command::data("zrevrangebyscore", -4, ONE, sorted_sets::zrevrangebyscore).of("sorted-set"),
    Command::data("zrevrank", 3, ONE, sorted_sets::zrevrank).of("sorted-set"),
    Command::data("zscan", -3, ONE, sorted_sets::zscan).of("sorted-set"),
    Command::data("zscore", 3, ONE, sorted_sets::zscore).of("sorted-set"),
    Command::data("zunion", -3, NONE, sorted_sets::zunion).of("sorted-set").counted_at(1),
    Command::data("zunionstore", -4, ONE, sorted_sets::zunionstore).of("sorted-set").stores(0).counted_at(2),
];

/// The command with this name, in upper or lower case.
pub fn find(name: &[u8]) -> Option<&'static Command> {
    let lowercase = || name.iter().map(u8::to_ascii_lowercase);
    let found = COMMANDS.binary_search_by(|command| command.name.bytes().cmp(lowercase())).ok()?;
    Some(&COMMANDS[found])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::why_refused;

    #[test]
    fn commands_are_found_and_none_is_refused_as_well() {
        assert!(COMMANDS.windows(2).all(|pair| pair[0].name < pair[1].name), "in order, each once");
        for command in COMMANDS {
            let name = command.name.to_uppercase();
            assert_eq!(find(name.as_bytes()).map(|found| found.name), Some(command.name));
            assert_eq!(why_refused(name.as_bytes()), None, "{name}");
        }
    }

    #[test]
    fn keys_are_where_the_table_says() {
        let arguments: Vec<Bytes> = ["mset", "a", "1", "b", "2"].map(Bytes::from).into();
        let keys =
            |name: &str| find(name.as_bytes()).unwrap().keys_of(&arguments).cloned().collect::<Vec<_>>();
        assert_eq!(keys("mset"), ["a", "b"]);
        assert_eq!(keys("del"), ["a", "1", "b", "2"]);
        assert_eq!(keys("rename"), ["a", "1"]);
        assert!(keys("ping").is_empty());
    }
}
