//! Streams, consumer groups, and the jobs and durable functions that build on them.

mod append;
mod call;
mod contracts;
mod delayed;
mod delivery;
mod fields;
mod functions;
mod groups;
mod jobs;
mod json;
mod partial;
pub(crate) mod read;
mod schedules;

use serde_json::json;
use stream::limits;

pub(super) use call::{of_problem, refused};
pub(super) use delayed::{fit_delays, move_change, put_change};
pub(super) use functions::new_run;
pub(super) use json::{new_record, position_of};
pub(super) use schedules::schedule_change;

use crate::route::{
    Parameter, READ_ERRORS, Route, WRITE_ERRORS,
    parameters::{OF_READ, OF_WRITE},
};

// The crate of the bodies is published alone, so it has its own copies of the limits.
const _: () = {
    assert!(quorate_api::streams::STREAM_PARTITIONS_MAX == limits::STREAM_PARTITIONS_MAX);
    assert!(quorate_api::streams::APPEND_RECORDS_MAX == limits::APPEND_RECORDS_MAX);
    assert!(quorate_api::streams::LEASE_MS_DEFAULT == limits::LEASE_MS_DEFAULT);
    assert!(quorate_api::streams::LEASE_MS_MAX == limits::LEASE_MS_MAX);
    assert!(quorate_api::streams::DELAYED_NAME_BYTES_MAX == limits::DELAYED_NAME_BYTES_MAX);
    assert!(quorate_api::streams::SCHEDULE_EVERY_MS.0 == limits::SCHEDULE_EVERY_MS_MIN);
    assert!(quorate_api::streams::SCHEDULE_EVERY_MS.1 == limits::DELAY_MS_MAX);
};

pub(crate) const STREAM: Parameter = Parameter::path(
    "stream",
    || json!({"type": "string", "minLength": 1, "example": "orders"}),
    "Name of the stream.",
);

const GROUP: Parameter = Parameter::path(
    "group",
    || json!({"type": "string", "minLength": 1, "example": "billing"}),
    "Name of the group, percent-encoded.",
);

const PARTITION: Parameter = Parameter::query(
    "partition",
    || json!({"type": "integer", "minimum": 0, "maximum": limits::STREAM_PARTITIONS_MAX - 1}),
    "Partition to read; default: 0.",
);

/// Error statuses that changes of streams and groups have besides those of other writes.
const CHANGE_ERRORS: &[u16] = &[408, 409, 410, 413];

pub(super) fn routes() -> Vec<Route> {
    let modules = [
        contracts::routes(),
        read::routes(),
        append::routes(),
        groups::routes(),
        delivery::routes(),
        jobs::routes(),
        delayed::routes(),
        schedules::routes(),
        functions::routes(),
    ];
    modules.into_iter().flatten().collect()
}

/// Adds these parameters, and the parameters and errors of every read.
fn reading(route: Route, parameters: &[Parameter]) -> Route {
    route.parameters(parameters).parameters(OF_READ).errors(READ_ERRORS)
}

/// Adds these parameters, and the parameters and errors of every change.
fn changing(route: Route, parameters: &[Parameter]) -> Route {
    route.parameters(parameters).parameters(OF_WRITE).errors(WRITE_ERRORS).errors(CHANGE_ERRORS)
}
