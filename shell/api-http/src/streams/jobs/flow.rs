//! The settings of a queue's flow control.

use axum::{body::Body, http::Method, response::Response};
use quorate_api::streams::{
    self as api, Confirmed, FlowLimit, FlowOverride, FlowPage, FlowRequest, QueueFlow,
};
use serde_json::json;
use stream::{
    Change, FlowChange, FlowSettings, FlowState, JobChange, JobKey, JobQuery, JobRate, KeyLimits, Query,
    WaitReason,
    consume::{Streams, jobs},
};

use super::{
    STREAM,
    keys::{KEY, KEY_BASE64, cursor_in, cursor_text, key_in, key_of, shown_key},
    stream_in,
};
use crate::{
    HttpProblem, receipt,
    route::{Content, Parameter, Route, parameters::KEYSPACE},
    streams::{
        GROUP,
        call::{Call, WithQuery, of_problem},
        changing,
        json::confirmed,
        reading,
    },
    txn::invalid_field,
};

/// The cursor of both lists of keys.
pub(super) const AFTER: Parameter = Parameter::query(
    "after",
    || json!({"type": "string", "pattern": "^[0-9]{1,4}(\\.([0-9a-f]{2}){0,256})?$"}),
    "The `next` of the previous page.",
);

pub(super) fn routes() -> Vec<Route> {
    let path = "/v1/keyspaces/{keyspace}/groups/{group}/flow";
    let summary = "Show the limits of a shared group in a stream, and the keys with their own limits";
    let show = Route::new(Method::GET, path, show, "getFlow", summary);
    let summary = "Change the limits of a shared group in a stream, or of one key, or pause or resume them";
    let set = Route::new(Method::PUT, path, set, "setFlow", summary);
    vec![
        reading(show, &[KEYSPACE, GROUP, STREAM, KEY, KEY_BASE64, AFTER])
            .response(200, Content::json::<FlowPage>("The settings, and a page of the overrides."))
            .errors(&[409]),
        changing(set, &[KEYSPACE, GROUP])
            .body(Content::json::<FlowRequest>(""))
            .response(200, Content::json::<Confirmed>("The settings apply to all later takes.")),
    ]
}

/// `GET groups/{group}/flow`.
async fn show(WithQuery(call, mut query): WithQuery) -> Result<Response, HttpProblem> {
    let (stream, (_, mut after)) = (stream_in(&mut query)?, cursor_in(&mut query)?);
    let key = key_in(&mut query)?;
    query.end("stream, key, key_base64, after, read")?;
    // The settings lie in shard 0, so no other shard's outage hides them.
    let (access, group) = (call.streams()?.partial(true), call.name());
    let (overrides, more) = loop {
        let query = JobQuery::Overrides { stream: stream.clone(), after };
        let answer = access.query(Query::Jobs { group: group.clone(), query }).await.map_err(of_problem)?;
        let (mut page, more) = answer.into_overrides()?;
        let Some(key) = &key else { break (page, more) };
        let next = page.last().filter(|_| more).map(|(last, _)| last.clone());
        page.retain(|(own, _)| own == key);
        match next {
            Some(next) if page.is_empty() => after = next,
            _ => break (page, false),
        }
    };
    let (queue, _) = jobs::queue_counts(&access, &group, &stream).await.map_err(of_problem)?;
    let next = overrides.last().filter(|_| more).map(|(key, _)| cursor_text(0, key));
    let shown = |(key, limits): (JobKey, KeyLimits)| FlowOverride {
        key: shown_key(key),
        limits: shown_limits(limits),
    };
    Ok(receipt::ok(&access.receipt()?, |receipt| FlowPage {
        settings: shown_settings(queue.flow.settings),
        overrides: overrides.into_iter().map(shown).collect(),
        next,
        receipt,
    }))
}

/// `PUT groups/{group}/flow`.
async fn set(call: Call, body: Body) -> Result<Response, HttpProblem> {
    let request: FlowRequest = call.document(body).await?;
    let changes = changes_of(&request)?;
    let key = key_of(request.key, request.key_base64)?;
    let change = JobChange::SetFlow { stream: request.stream, key, changes };
    let (_, receipt) = call.change(Change::Jobs { group: call.name(), change }, 0).await?;
    Ok(confirmed(&receipt))
}

fn changes_of(request: &FlowRequest) -> Result<Vec<FlowChange>, HttpProblem> {
    let rate = |rate: Option<api::JobRate>| rate.map(|api::JobRate { jobs, per_s }| JobRate { jobs, per_s });
    let mut changes = Vec::from_iter(request.fair.map(FlowChange::Fair));
    changes.extend(request.paused.map(FlowChange::Paused));
    // A limit without a value has the change that removes it.
    for (name, is_set, change) in [
        (FlowLimit::Concurrency, request.concurrency.is_some(), FlowChange::Concurrency(request.concurrency)),
        (FlowLimit::Rate, request.rate.is_some(), FlowChange::Rate(rate(request.rate))),
        (
            FlowLimit::KeyConcurrency,
            request.key_concurrency.is_some(),
            FlowChange::KeyConcurrency(request.key_concurrency),
        ),
        (FlowLimit::KeyRate, request.key_rate.is_some(), FlowChange::KeyRate(rate(request.key_rate))),
        (FlowLimit::KeyOrder, request.key_order.is_some(), FlowChange::KeyOrder(request.key_order)),
        (FlowLimit::KeyBreaker, request.key_breaker.is_some(), FlowChange::KeyBreaker(request.key_breaker)),
    ] {
        match (is_set, request.unset.contains(&name)) {
            (true, true) => {
                return Err(invalid_field("unset", format!("the request also sets {}", json!(name))));
            }
            (false, false) => {}
            _ => changes.push(change),
        }
    }
    if changes.is_empty() {
        return Err(invalid_field(".", "it names no setting, such as key_concurrency or paused"));
    }
    Ok(changes)
}

fn shown_rate(JobRate { jobs, per_s }: JobRate) -> api::JobRate {
    api::JobRate { jobs, per_s }
}

fn shown_settings(settings: FlowSettings) -> api::FlowSettings {
    let FlowSettings { is_fair, is_paused, concurrency, rate, keys } = settings;
    api::FlowSettings {
        fair: is_fair,
        paused: is_paused,
        concurrency,
        rate: rate.map(shown_rate),
        key_concurrency: keys.concurrency,
        key_rate: keys.rate.map(shown_rate),
        key_order: keys.is_ordered(),
        key_breaker: keys.breaker,
    }
}

pub(super) fn shown_limits(limits: KeyLimits) -> api::JobKeyLimits {
    let KeyLimits { concurrency, rate, order, breaker, is_paused } = limits;
    api::JobKeyLimits {
        paused: is_paused,
        key_concurrency: concurrency,
        key_rate: rate.map(shown_rate),
        key_order: order,
        key_breaker: breaker,
    }
}

pub(super) fn shown_flow(flow: FlowState) -> QueueFlow {
    let keys = WaitReason::ALL.into_iter().zip(flow.keys).filter(|(_, count)| *count > 0);
    QueueFlow {
        settings: shown_settings(flow.settings),
        overrides: flow.overrides,
        blocked: flow.reason.map(|reason| reason.name().to_owned()),
        keys: keys.map(|(reason, count)| (reason.name().to_owned(), count)).collect(),
        unlabelled: flow.unlabelled,
        labels_full: flow.is_full,
    }
}
