//! Redis commands that are not supported, each with the reason and an alternative.

use bytes::Bytes;

use crate::Failure;

/// Most bytes of a name, and of the arguments, that an error repeats.
const QUOTED_BYTES_MAX: usize = 128;

/// Unsupported commands in lower case, each with the reason. Commands after Redis 7.0 are not listed: clients probe
/// for `WAITAOF`, and continue only after `ERR unknown command`.
const REFUSED: &[(&str, &str)] = &[
    ("migrate restore-asking", "a node connects to no other server; use DUMP and RESTORE"),
    ("lcs", "read the values, and compare them in the client or in a script"),
    ("move swapdb", "databases are separate keyspaces, and no command moves keys between them"),
    (
        "bgrewriteaof bgsave lastsave save",
        "there is nothing to save: acknowledged writes are on the disks of a majority",
    ),
    (
        "failover psync replconf replicaof slaveof sync",
        "the cluster manages replication itself, and any node accepts any command; see `quorate status`",
    ),
    (
        "debug latency module monitor pfdebug pfselftest shutdown lolwut",
        "see the metrics over HTTP (GET /metrics) and `quorate status`",
    ),
];

/// Reason why a command of Redis is not supported; `None` for supported commands and unknown names.
pub fn why_refused(name: &[u8]) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    let found = REFUSED.iter().find(|(names, _)| names.split(' ').any(|one| one.as_bytes() == name))?;
    Some(found.1)
}

/// The error for a command that is not in the table.
pub fn unknown_command(name: &[u8], arguments: &[Bytes]) -> Failure {
    let start = |text: &[u8], bytes: usize| text[..text.len().min(bytes)].escape_ascii().to_string();
    let shown = start(name, QUOTED_BYTES_MAX);
    Failure::new(match why_refused(name) {
        Some(why) => format!("ERR quorate: {} is not supported: {why}", shown.to_uppercase()),
        None => {
            let mut quoted = String::new();
            for argument in arguments {
                let left @ 1.. = QUOTED_BYTES_MAX.saturating_sub(quoted.len()) else { break };
                quoted += &format!("'{}' ", start(argument, left));
            }
            format!("ERR unknown command '{shown}', with args beginning with: {quoted}")
        }
    })
}
