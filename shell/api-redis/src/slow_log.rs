//! `SLOWLOG`: the requests of Redis clients in this node's list of slow requests.

use access::Api;
use bytes::Bytes;
use gateway::slow::SlowRequest;
use redis::{Answer, Failure, Reply};

use crate::RedisApi;

/// Number of entries that `SLOWLOG GET` returns without a count.
const COUNT_DEFAULT: usize = 10;
const SUBCOMMANDS: [&str; 4] = ["GET [count]", "LEN", "RESET", "HELP"];

impl RedisApi {
    pub(super) async fn slow_log(&self, arguments: &[Bytes]) -> Answer {
        let failed = |problem| Failure::from(&problem);
        let node = self.node().map_err(failed)?;
        let count = match (arguments[1].to_ascii_lowercase().as_slice(), &arguments[2..]) {
            (b"get", []) => Some(COUNT_DEFAULT),
            (b"get", [count]) if count == "-1" => Some(usize::MAX),
            (b"get", [count]) => {
                let count = str::from_utf8(count).ok().and_then(|count| count.parse().ok());
                Some(count.ok_or(Failure::known("ERR count should be greater than or equal to -1"))?)
            }
            (b"len", []) => None,
            (b"reset", []) => {
                return node.clear_slow_requests(Api::Redis).await.map(|()| Reply::OK).map_err(failed);
            }
            (b"help", []) => return Ok(Reply::Array(SUBCOMMANDS.map(Reply::Simple).into())),
            _ => {
                return Err(Failure::known(
                    "ERR unknown subcommand or wrong number of arguments. Try SLOWLOG HELP.",
                ));
            }
        };
        let report = node.slow_requests().await.map_err(failed)?;
        let requests = report.requests.into_iter().filter(|request| request.api == Api::Redis);
        Ok(match count {
            Some(count) => Reply::Array(requests.take(count).map(entry).collect()),
            None => Reply::Int(requests.count() as i64),
        })
    }
}

/// An entry in Redis' format. The phases take the place of the values, and the user that of the client's name.
fn entry(request: SlowRequest) -> Reply {
    let command = if request.operation == "put" { "set" } else { &request.operation };
    let entered = request.phases.times_us().filter(|(_, time_us)| *time_us > 0);
    let phases = entered.map(|(phase, time_us)| format!("{}={time_us}us", phase.name()));
    let details: Vec<String> = request.error.into_iter().chain(phases).collect();
    let mut arguments = vec![Reply::text(command.to_uppercase())];
    arguments.extend(request.name.map(|name| Reply::Bulk(name.bytes.into())));
    arguments.push(Reply::text(format!("({})", details.join(" "))));
    Reply::Array(vec![
        Reply::Int(request.number as i64),
        Reply::Int((request.time_ms / 1_000) as i64),
        Reply::Int(request.took_us as i64),
        Reply::Array(arguments),
        Reply::text(request.address.map(|address| address.to_string()).unwrap_or_default()),
        Reply::text(request.user.unwrap_or_default()),
    ])
}
