//! Reads the audit log, which is a stream with one partition.

use std::time::Duration;

use access::{Action, Need};
use axum::{
    Json,
    http::{Extensions, HeaderMap, Method, Uri},
};
use gateway::{connections::Stopped, streams::NodeStreams};
use node::Options;
use quorate_api::access::{AuditPage, AuditRecord};
use stream::{Partition, consume::PageLimits};
use tokio::time::{Instant, sleep};
use types::{AUDIT_STREAM, ErrorCode, Problem, SYSTEM_KEYSPACE};

use super::reading;
use crate::{
    HttpProblem, RequestState, options, params,
    route::{
        Content, Route,
        parameters::{DEADLINE, READ, SESSION},
    },
    streams::read::{self, FROM, MAX, Start, WAIT_MS},
    wait::Wait,
};

/// Longest wait for a log that does not exist yet. The client's next request looks again.
const ABSENT_WAIT_MS: u64 = 500;

pub(super) fn routes() -> Vec<Route> {
    vec![
        reading(Route::new(Method::GET, "/v1/audit", get, "readAudit", "Read the audit log"))
            .description("To follow the log, repeat the request with `wait_ms`, and with `next` as `from`.")
            .parameters(&[FROM, MAX, WAIT_MS, READ, SESSION, DEADLINE])
            .response(200, Content::json::<AuditPage>("A page of records, which may be empty."))
            .errors(&[410, 500])
            .not_in_batches(),
    ]
}

/// `GET /v1/audit`.
async fn get(
    state: RequestState,
    extensions: Extensions,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Json<AuditPage>, HttpProblem> {
    let mut query = params::Query::of(&uri)?;
    let start = query.bytes("from").map_or(Ok(Start::Earliest), |text| read::start(&text))?;
    let mut wanted = read::wanted(query.known("max")?, query.known("wait_ms")?)?;
    let wait = Wait::of(&state, wanted.wait_ms);
    wanted.wait_ms = wait.ms;
    let options = options::of_read(&mut query, &headers)?;
    query.end("from, max, wait_ms, read")?;
    let deadline = Instant::now() + params::time_limit(&headers)? + Duration::from_millis(wanted.wait_ms);
    let mut stopped = Stopped::of(&extensions);
    tokio::select! {
        page = page(&state, options, start, wanted, deadline) => {
            let page = page?;
            // The retry of a read from the end would miss the records in between.
            wait.check(page.records.is_empty() && start != Start::Latest)?;
            Ok(Json(page))
        }
        () = stopped.wait() => {
            let next_step = "ask another node of the cluster";
            Err(Problem::not_applied(ErrorCode::Unavailable, "the node is stopping", next_step).into())
        }
    }
}

async fn page(
    state: &RequestState,
    options: Options,
    start: Start,
    wanted: PageLimits,
    deadline: Instant,
) -> Result<AuditPage, Problem> {
    let node = state.node()?;
    node.check(&[Need::Cluster(Action::Audit)]).await?;
    let budget = state.fetch_budget().clone();
    let streams = NodeStreams::new(node, budget, SYSTEM_KEYSPACE.to_owned(), options).until(deadline);
    let at = Partition::new(AUDIT_STREAM.to_owned(), 0);
    let page = match read::first_page(&streams, &at, start, wanted).await {
        Ok((_, page)) => page,
        Err(problem) if matches!(problem.code, ErrorCode::KeyspaceNotFound | ErrorCode::StreamNotFound) => {
            sleep(Duration::from_millis(wanted.wait_ms.min(ABSENT_WAIT_MS))).await;
            let next = if let Start::Offset(offset) = start { offset } else { 0 };
            return Ok(AuditPage { records: Vec::new(), next, end: 0 });
        }
        Err(problem) => return Err(problem),
    };
    let records = page.records.into_iter().map(|record| {
        let event = serde_json::from_slice(&record.value.unwrap_or_default()).map_err(|error| {
            Problem::not_applied(
                ErrorCode::Corrupt,
                format!(
                    "the record at offset {} of the audit log is not a JSON object: {error}",
                    record.offset
                ),
                "continue at the next offset",
            )
        })?;
        Ok(AuditRecord { offset: record.offset, event })
    });
    Ok(AuditPage { records: records.collect::<Result<_, Problem>>()?, next: page.next, end: page.bounds.end })
}
