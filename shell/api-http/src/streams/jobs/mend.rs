//! An operator's changes of single jobs.

use axum::{body::Body, http::Method, response::Response};
use gateway::unexpected;
use quorate_api::streams::{JobChanged, JobName, LettersReturned, ReturnRequest};
use stream::{
    Change, ChangeResult, JobChange, JobState, Partition, Refusal, TxnPart, TxnStep,
    consume::{
        Failure, PageLimits, Streams,
        jobs::{self, Job, JobCursor},
    },
};
use types::{ErrorCode, Receipt};

use super::RESPONSE_BYTES;
use crate::{
    HttpProblem, receipt,
    route::{
        Content, Route, WRITE_ERRORS,
        parameters::{ACK, DEADLINE, KEYSPACE, SESSION},
    },
    streams::{
        CHANGE_ERRORS, GROUP,
        call::{Call, of_problem, refused},
        changing,
    },
    txn::invalid_field,
};

/// Letters that one request returns. Each takes a transaction.
const RETURNED_MAX: usize = 100;
/// Time after which a request begins no further transaction, in milliseconds. It is a fifth of the default deadline.
const RETURN_MS_MAX: u64 = 1_000;

pub(super) fn routes() -> Vec<Route> {
    let one = |route| {
        changing(route, &[KEYSPACE, GROUP])
            .body(Content::json::<JobName>(""))
            .response(200, Content::json::<JobChanged>("The job was changed, or needed no change."))
    };
    let path = "/v1/keyspaces/{keyspace}/groups/{group}/jobs/run";
    let run = Route::new(Method::POST, path, run, "runJob", "End the wait of a retrying or dying job");
    let path = "/v1/keyspaces/{keyspace}/groups/{group}/jobs/cancel";
    let cancel = Route::new(
        Method::POST,
        path,
        cancel,
        "cancelJob",
        "Finish a job in any state, and fence its worker",
    );
    let path = "/v1/keyspaces/{keyspace}/groups/{group}/jobs/return";
    let summary = "Append a shared group's dead letters to their streams again";
    let give_back = Route::new(Method::POST, path, give_back, "returnLetters", summary)
        .parameters(&[KEYSPACE, GROUP, ACK, SESSION, DEADLINE])
        .body(Content::json::<ReturnRequest>(""))
        .response(200, Content::json::<LettersReturned>("The number of letters that are jobs again."))
        .errors(WRITE_ERRORS)
        .errors(CHANGE_ERRORS);
    vec![one(run), one(cancel), give_back]
}

async fn change(call: &Call, change: JobChange) -> Result<Response, HttpProblem> {
    match call.change(Change::Jobs { group: call.name(), change }, 0).await? {
        (ChangeResult::JobChanged(changed), receipt) => {
            Ok(receipt::ok(&receipt, |receipt| JobChanged { changed, receipt }))
        }
        _ => Err(unexpected().into()),
    }
}

/// `POST groups/{group}/jobs/run`.
async fn run(call: Call, body: Body) -> Result<Response, HttpProblem> {
    let JobName { stream, partition, offset } = call.document(body).await?;
    change(&call, JobChange::Run { at: Partition::new(stream, partition), offset }).await
}

/// `POST groups/{group}/jobs/cancel`.
async fn cancel(call: Call, body: Body) -> Result<Response, HttpProblem> {
    let JobName { stream, partition, offset } = call.document(body).await?;
    let (call, at) = (call.strong(), Partition::new(stream, partition));
    let access = call.streams()?;
    match jobs::prepare_cancel(&access, &call.name(), &at, offset).await.map_err(of_problem)? {
        Some(Job { stream_id, .. }) => change(&call, JobChange::Cancel { at, stream_id, offset }).await,
        None => Ok(receipt::ok(&access.receipt()?, |receipt| JobChanged { changed: false, receipt })),
    }
}

/// `POST groups/{group}/jobs/return`.
async fn give_back(call: Call, body: Body) -> Result<Response, HttpProblem> {
    let ReturnRequest { stream, partition, offset } = call.document(body).await?;
    let (call, mut returned, mut last) = (call.strong(), 0, None);
    let (access, group) = (call.streams()?, call.name());
    let (letters, mut more) = match (partition, offset) {
        (Some(partition), Some(offset)) => {
            let letter =
                jobs::prepare_cancel(&access, &group, &Partition::new(&stream, partition), offset).await;
            (Vec::from_iter(letter.map_err(of_problem)?), false)
        }
        (None, None) => {
            let wanted = PageLimits { records: RETURNED_MAX, bytes: RESPONSE_BYTES, wait_ms: 0 };
            let listing =
                jobs::list_jobs(&access, (&group, &stream), JobState::Waiting, JobCursor::default(), wanted);
            let page = listing.await.map_err(of_problem)?;
            for (partition, offsets) in page.holes {
                let skip = JobChange::Skip {
                    at: Partition::new(&stream, partition),
                    stream_id: page.stream_id,
                    offsets,
                    token: None,
                };
                call.change(Change::Jobs { group: group.clone(), change: skip }, 0).await?;
            }
            (page.jobs, page.next.is_some())
        }
        _ => {
            return Err(invalid_field(
                "offset",
                "partition and offset belong together; name both or neither",
            ));
        }
    };
    for letter in letters {
        if last.is_some() && access.now_ms() >= RETURN_MS_MAX {
            more = true;
            break;
        }
        let (is_returned, receipt) = match return_letter(&call, letter, offset.is_none()).await {
            Ok(result) => result,
            // The next request begins with this letter, and reports its error.
            Err(problem) if returned > 0 && problem.code() == ErrorCode::InvalidArgument => {
                more = true;
                break;
            }
            Err(problem) => return Err(problem.after_effects(returned > 0)),
        };
        (returned, last) = (returned + u64::from(is_returned), Some(receipt));
    }
    let receipt = last.map_or_else(|| access.receipt(), Ok)?;
    Ok(receipt::ok(&receipt, |receipt| LettersReturned { returned, more, receipt }))
}

/// Appends a letter's record to its stream, and finishes the letter, in one transaction. Returns whether it did.
/// `passes_others`: another group's letter is finished for this group, so that the next request begins behind it.
async fn return_letter(
    call: &Call,
    letter: Job,
    passes_others: bool,
) -> Result<(bool, Receipt), HttpProblem> {
    let (Job { at, stream_id, record, .. }, group) = (letter, call.name());
    let offset = record.offset;
    let invalid = |reason: &str, next_step| {
        let message = format!(
            "the record at offset {offset} of partition {} of {:?} {reason}",
            at.partition, at.stream
        );
        Err(HttpProblem::invalid(message, next_step))
    };
    let append = match Failure::of_letter(&record) {
        Some((failure, Some(record))) if failure.group == group => {
            Some(TxnStep::Append { stream: failure.at.stream, record })
        }
        Some((failure, None)) if failure.group == group => {
            return invalid(
                "was too large for a whole letter",
                "append its original yourself, and cancel the letter",
            );
        }
        Some(_) if passes_others => None,
        Some(_) => return invalid("is the letter of another group", "return it for that group"),
        // The request may have named the stream of the jobs, which must not be finished.
        None => {
            return invalid("is no dead letter", "name the dead-letter stream, or cancel this record there");
        }
    };
    let is_own = append.is_some();
    let cancel = TxnStep::Cancel { group, at: at.clone(), stream_id, offset };
    let steps = Vec::from_iter(append.into_iter().chain([cancel]));
    if let Err(Refusal::TooLarge { .. }) = TxnPart::from(steps.clone()).validate() {
        return invalid(
            "is too large for a transaction",
            "append its record yourself, and cancel the letter",
        );
    }
    match call.transact(steps, record.decoded_bytes()).await? {
        (Ok(_), receipt) => Ok((is_own, receipt)),
        (Err(Refusal::Taken), receipt) => Ok((false, receipt)),
        (Err(refusal), receipt) => Err(refused(refusal, receipt)),
    }
}
