//! Redis commands in a test cluster.

use bytes::Bytes;
use node::{Op, RedisAnswer, RedisOp, RedisStatus, ReplyBody};
use redis::{Program, Reply, Script, ScriptCall, ScriptCommands, Scripts, Stopped};
use types::{Limits, NodeId};

use super::{Answer, Cluster};

/// An engine whose scripts are commands. Their argument is their work in milliseconds.
#[derive(Default)]
pub struct SlowScripts {
    work_ms: u64,
}

impl Scripts for SlowScripts {
    fn run(&mut self, call: ScriptCall<'_>, run: &mut ScriptCommands<'_>) -> Result<Reply, Stopped> {
        self.work_ms = String::from_utf8_lossy(&call.arguments[0]).parse().expect("it is a number");
        let commands = program(&String::from_utf8_lossy(&call.script.text)).commands;
        commands.into_iter().try_fold(Reply::Null, |_, command| run(command, call.protocol))
    }

    fn take_work(&mut self) -> u64 {
        self.work_ms * 1_000
    }
}

/// A script of [`SlowScripts`].
pub fn script(work_ms: u64, commands: &str) -> Op {
    let scripts = vec![Script { sha: "0".into(), text: commands.to_owned().into() }];
    Op::Redis(RedisOp::Run {
        program: Program { scripts, ..program(&format!("EVALSHA 0 0 {work_ms}")) },
        ticket: None,
    })
}

/// A cluster of three nodes, its leader and its followers.
pub fn three(limits: Limits) -> (Cluster, NodeId, [NodeId; 2]) {
    let mut cluster = Cluster::new(3, limits);
    let leader = cluster.elect();
    (cluster, leader, [1, 2].map(|step| NodeId((leader.0 + step) % 3)))
}

/// The program of these commands, which semicolons separate.
pub fn program(text: &str) -> Program {
    let words = |line: &str| line.split_whitespace().map(|word| Bytes::from(word.to_owned())).collect();
    Program { commands: text.split(';').map(words).collect(), ..Program::default() }
}

pub fn run(text: &str) -> Op {
    Op::Redis(RedisOp::Run { program: program(text), ticket: None })
}

pub fn redis_answer(answer: &Answer) -> &RedisAnswer {
    match &answer.as_ref().expect("the request succeeds").body {
        ReplyBody::Redis(answer) => answer,
        other => panic!("not an answer of the Redis API: {other:?}"),
    }
}

/// The replies of a program in RESP, with spaces for the line ends.
pub fn replies(answer: &Answer) -> String {
    let RedisAnswer::Ran(result) = redis_answer(answer) else {
        panic!("the program did not run: {answer:?}")
    };
    String::from_utf8_lossy(&result.replies.concat()).trim_end().replace("\r\n", " ")
}

impl Cluster {
    /// Runs commands, and returns their [`replies`].
    pub fn redis(&mut self, at: NodeId, text: &str) -> String {
        replies(&self.call(at, run(text)))
    }

    pub fn redis_status(&self, at: NodeId) -> RedisStatus {
        let groups = self.machines[&at].node.status(self.now).groups;
        groups.iter().find(|group| group.keyspace == "default").expect("the keyspace exists").redis
    }
}
