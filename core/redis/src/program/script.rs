//! `EVAL`, `FCALL` and their variants, and the commands that a script calls. The interpreter is behind [`Scripts`].

use bytes::Bytes;

use super::Program;
use crate::{
    Answer, Command, Failure, Protocol, Reply, View, can_exist, find,
    number::whole,
    view::{Caller, Fault, Savepoint},
    why_refused,
};

const NOT_IN_SCRIPT: Failure = Failure::known("ERR This Redis command is not allowed from script");

/// A Lua script.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Script {
    /// The SHA-1 hash of the text, as 40 hexadecimal digits in lower case.
    #[prost(bytes = "bytes", tag = "1")]
    pub sha: Bytes,
    /// The source text.
    #[prost(bytes = "bytes", tag = "2")]
    pub text: Bytes,
}

impl Script {
    /// The argument by which `FCALL` names a function of this library in a program.
    pub fn qualify(&self, function: &str) -> Bytes {
        [&self.sha[..], function.as_bytes()].concat().into()
    }
}

/// The function that a run calls, after its library has registered it.
#[derive(Clone, Copy, Debug)]
pub struct FunctionCall<'a> {
    /// The name as it is registered.
    pub name: &'a [u8],
    /// Whether the function must have the flag `no-writes`.
    pub is_read_only: bool,
}

/// One run of a script.
#[derive(Clone, Copy, Debug)]
pub struct ScriptCall<'a> {
    /// The script.
    pub script: &'a Script,
    /// The function, if the script is a library.
    pub function: Option<FunctionCall<'a>>,
    /// The table `KEYS`.
    pub keys: &'a [Bytes],
    /// The table `ARGV`.
    pub arguments: &'a [Bytes],
    /// The seed of `math.random`.
    pub seed: u64,
    /// The protocol of the client that gets the script's reply.
    pub protocol: Protocol,
}

/// The error of a script that exceeded a limit. The script cannot catch it, and has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stopped(pub Failure);

/// Runs a command for a script that reads replies in this protocol. An ordinary error is a reply.
pub type ScriptCommands<'a> = dyn FnMut(Vec<Bytes>, Protocol) -> Result<Reply, Stopped> + 'a;

/// An interpreter of scripts.
pub trait Scripts: Send {
    /// Runs a script. A script's own error is a reply, and its earlier writes stay, as in Redis.
    ///
    /// # Errors
    /// If the script or one of its commands exceeds a limit.
    fn run(&mut self, call: ScriptCall<'_>, commands: &mut ScriptCommands<'_>) -> Result<Reply, Stopped>;

    /// The interpreter's estimated CPU time since the last call of this method, in microseconds.
    fn take_work(&mut self) -> u64;
}

/// The means to run the scripts of a program.
pub struct ScriptContext<'a> {
    /// The interpreter.
    pub engine: &'a mut dyn Scripts,
}

/// The table's function for `EVAL` and its variants. A program runs them itself, so only a script calls this function.
pub(crate) fn nested(_: &mut View<'_>, _: &[Bytes]) -> Answer {
    Err(NOT_IN_SCRIPT)
}

/// `EVAL text numkeys key ... argument ...`, `EVALSHA hash ...`, `FCALL function ...`, and their `_RO` forms
pub(super) fn eval(
    view: &mut View<'_>,
    program: &Program,
    scripts: Option<&mut ScriptContext<'_>>,
    start: Savepoint,
    command: &Command,
    arguments: &[Bytes],
) -> Answer {
    let (mut name, mut function) = (&arguments[1][..], None);
    if command.is_function_call() {
        let library = program.scripts.iter().find(|library| name.starts_with(&library.sha));
        let sha = &library.ok_or(Failure::known("ERR Function not found"))?.sha;
        whole(&arguments[2]).map_err(|_| Failure::known("ERR Bad number of keys provided"))?;
        function = Some(FunctionCall { name: &name[sha.len()..], is_read_only: !command.writes });
        name = sha;
    }
    let count = usize::try_from(whole(&arguments[2])?);
    let count = count.map_err(|_| Failure::known("ERR Number of keys can't be negative"))?;
    let too_many = Failure::known("ERR Number of keys can't be greater than number of args");
    let (keys, rest) = arguments[3..].split_at_checked(count).ok_or(too_many)?;
    let is_hash = function.is_some() || command.name.starts_with("evalsha");
    let is_named =
        |script: &&Script| if is_hash { script.sha.eq_ignore_ascii_case(name) } else { script.text == name };
    let script = program.scripts.iter().find(is_named);
    let script = script.ok_or(Failure::known("NOSCRIPT No matching script. Please use EVAL."))?;
    // Checked second: a read-only program without a script's text runs as a read, which has no engine.
    let ScriptContext { engine } = scripts.ok_or(Failure::known(
        "ERR quorate: scripts are turned off on the keyspace's leader; set [redis] scripts = true on every node",
    ))?;
    view.caller = Caller::Script;
    let call = ScriptCall {
        script,
        function,
        keys,
        arguments: rest,
        seed: view.random(),
        protocol: program.protocol,
    };
    let outcome = engine.run(call, &mut |called, protocol| {
        view.protocol = protocol;
        let reply = call_command(view, program, start, command.writes, &called).unwrap_or_else(Reply::from);
        view.charge_bytes(reply.bytes()).map(|()| reply).map_err(Stopped)
    });
    let answer = outcome.map_err(|Stopped(failure)| view.fail_unless_trial(Fault::Stopped(failure)));
    view.charge(engine.take_work()).and(answer)
}

/// `redis.call`
fn call_command(
    view: &mut View<'_>,
    program: &Program,
    start: Savepoint,
    may_write: bool,
    arguments: &[Bytes],
) -> Answer {
    view.charge_items(arguments.len() as u64)?;
    let no_name = Failure::known("ERR Please specify at least one argument for this redis lib call");
    let name = arguments.first().ok_or(no_name)?;
    let command = find(name).ok_or_else(|| match why_refused(name) {
        Some(why) => Failure::new(format!("{NOT_IN_SCRIPT}: {}: {why}", name.escape_ascii())),
        None => Failure::known("ERR Unknown Redis command called from script"),
    })?;
    if !command.takes(arguments.len()) {
        return Err(Failure::known("ERR Wrong number of args calling Redis command from script"));
    }
    if let Some(answer) = program.database.and_then(|database| database.answer(command, arguments)) {
        return answer;
    }
    let run = command.in_program().filter(|_| command.group != "transactions").ok_or(NOT_IN_SCRIPT)?;
    if !may_write && (command.writes || command.is_publish()) {
        return Err(Failure::known("ERR Write commands are not allowed from read-only scripts."));
    }
    if let Some(rights) = &program.rights {
        rights.check(command, arguments, &mut view.denied)?;
    }
    program.check_flush(view, command)?;
    let mut invalid = None;
    for key in command.keys_of(arguments).filter(|key| !key.is_empty()) {
        match view.check_key(key) {
            Err(problem) if can_exist(key) => return Err(Failure::from(&problem)),
            checked => invalid = invalid.or(checked.err()),
        }
    }
    let answer = view.run_command(start, command, run, arguments);
    // A script can catch the refusal to create such a key.
    if let Some(problem) = invalid {
        view.pardon(&problem);
    }
    answer
}
