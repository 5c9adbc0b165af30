//! Routes of keyspaces with `on_partition = degrade`: provisional writes, their outcomes, differences and
//! reservations. Their reads come from this node's replica, and need no majority.

mod answer;
mod call;
mod cursor;
mod differences;
mod outcomes;
mod reservations;
mod writes;

use serde_json::json;

use crate::route::{
    Parameter, READ_ERRORS, Route, WRITE_ERRORS,
    parameters::{DEADLINE, OF_WRITE, SESSION},
};

const ID: Parameter = Parameter::path(
    "id",
    || {
        let pattern = "^p-[0-9]+-[0-9]+-[0-9A-Fa-f]{12,16}-[0-9]+$";
        json!({"type": "string", "pattern": pattern, "example": "p-2-0-9f3a2c10b7e4-17"})
    },
    "ID of the provisional write.",
);

const AFTER_CURSOR: Parameter = Parameter::query(
    "after",
    cursor::schema,
    "Continue after this cursor, which comes from an earlier response. Send `0` to start at the beginning.",
);

pub(super) fn routes() -> Vec<Route> {
    let modules = [writes::routes(), outcomes::routes(), differences::routes(), reservations::routes()];
    modules.into_iter().flatten().collect()
}

/// Adds these parameters, and the parameters and errors of every lookup.
fn reading(route: Route, parameters: &[Parameter]) -> Route {
    route.parameters(parameters).parameters(&[SESSION, DEADLINE]).errors(READ_ERRORS)
}

/// Adds these parameters, and the parameters and errors of every change.
fn changing(route: Route, parameters: &[Parameter]) -> Route {
    route.parameters(parameters).parameters(OF_WRITE).errors(WRITE_ERRORS).errors(&[409])
}
