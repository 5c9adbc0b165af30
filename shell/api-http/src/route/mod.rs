//! The declaration of a route. The router and the OpenAPI document are both built from these declarations, so a route
//! cannot be served without being described.

mod content;
mod guards;
mod handler;
pub(crate) mod parameters;

use std::collections::{BTreeMap, BTreeSet};

use axum::{
    Router,
    extract::FromRequest,
    http::Method,
    routing::{MethodFilter, MethodRouter},
};

pub(crate) use content::{Content, ResponseHeaders};
pub(crate) use guards::refuse_idempotency_key;
pub(crate) use handler::AnyHandler;
use handler::Handler;
pub(crate) use parameters::Parameter;

/// Error statuses of most reads in a keyspace.
pub(crate) const READ_ERRORS: &[u16] = &[400, 404, 429, 500, 503, 504];
/// Error statuses of most writes in a keyspace.
pub(crate) const WRITE_ERRORS: &[u16] = &[400, 404, 412, 422, 429, 500, 503, 504, 507];

/// One method of one path, with its handler and its description.
pub(crate) struct Route {
    pub(crate) method: Method,
    /// The path in axum's syntax: `{*name}` matches the rest of the path.
    pub(crate) path: &'static str,
    pub(crate) operation_id: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) description: Option<&'static str>,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) body: Option<RequestBody>,
    pub(crate) responses: Vec<(u16, Content)>,
    pub(crate) errors: BTreeSet<u16>,
    is_batchable: bool,
    may_end_empty: bool,
    handler: AnyHandler,
}

/// The body of a route's requests.
pub(crate) struct RequestBody {
    pub(crate) content: Content,
    pub(crate) is_required: bool,
}

impl Route {
    /// A route without parameters and responses. The summary is a sentence without its last full stop. A route with
    /// the method `GET` also serves `HEAD`.
    pub(crate) fn new<A: FromRequest<(), M> + Send + 'static, M: 'static>(
        method: Method,
        path: &'static str,
        handler: impl Handler<A>,
        operation_id: &'static str,
        summary: &'static str,
    ) -> Route {
        Route::of_any(method, path, AnyHandler::new(handler), operation_id, summary)
    }

    fn of_any(
        method: Method,
        path: &'static str,
        handler: AnyHandler,
        operation_id: &'static str,
        summary: &'static str,
    ) -> Route {
        Route {
            method,
            path,
            operation_id,
            summary,
            description: None,
            parameters: Vec::new(),
            body: None,
            responses: Vec::new(),
            errors: BTreeSet::from([405]),
            is_batchable: true,
            may_end_empty: false,
            handler,
        }
    }

    /// Adds text that follows the summary.
    pub(crate) fn description(self, description: &'static str) -> Route {
        Route { description: Some(description), ..self }
    }

    /// Adds parameters of the path, the query or the headers.
    pub(crate) fn parameters(mut self, parameters: &[Parameter]) -> Route {
        self.parameters.extend_from_slice(parameters);
        self
    }

    /// Adds a body that requests must have, and the errors of reading a body.
    pub(crate) fn body(self, content: Content) -> Route {
        Route { body: Some(RequestBody { content, is_required: true }), ..self }.errors(BODY_ERRORS)
    }

    /// Adds a body that requests may have, and the errors of reading a body.
    pub(crate) fn optional_body(self, content: Content) -> Route {
        Route { body: Some(RequestBody { content, is_required: false }), ..self }.errors(BODY_ERRORS)
    }

    /// Adds a response that is not a problem.
    pub(crate) fn response(mut self, status: u16, content: Content) -> Route {
        self.responses.push((status, content));
        self
    }

    /// Adds statuses of problems. The statuses 401, 403 and 405 are implied.
    pub(crate) fn errors(mut self, statuses: &[u16]) -> Route {
        self.errors.extend(statuses);
        self
    }

    /// Excludes the route from batches, for example because its response does not end by itself.
    pub(crate) fn not_in_batches(self) -> Route {
        Route { is_batchable: false, ..self }
    }

    /// The route as a batch serves it: with the handler `excluded` if it is excluded from batches.
    pub(crate) fn inside_batch(self, excluded: AnyHandler) -> Route {
        if self.is_batchable { self } else { Route { handler: excluded, ..self } }
    }

    /// Also serves the path with an empty last parameter, so that the handler can reject an empty key precisely.
    pub(crate) fn may_end_empty(self) -> Route {
        Route { may_end_empty: true, ..self }
    }
}

/// Statuses for a body that is too slow or too large.
const BODY_ERRORS: &[u16] = &[408, 413];

/// The router that serves these routes. `wrap` gets each handler with its path, and `no_method` makes the handler for a
/// path's other methods.
pub(crate) fn router(
    routes: impl IntoIterator<Item = Route>,
    wrap: impl Fn(AnyHandler, &'static str) -> AnyHandler,
    no_method: impl Fn(&'static str) -> AnyHandler,
) -> Router {
    let mut paths: BTreeMap<&str, MethodRouter> = BTreeMap::new();
    for route in routes {
        let handler = guards::checked_handler(&route);
        let filter = MethodFilter::try_from(route.method).expect("routes have standard methods");
        let empty = route.path.rsplit_once("{*").filter(|_| route.may_end_empty).map(|(empty, _)| empty);
        for path in empty.into_iter().chain([route.path]) {
            let methods =
                paths.remove(path).unwrap_or_else(|| MethodRouter::new().fallback_service(no_method(path)));
            paths.insert(path, methods.on_service(filter, wrap(handler.clone(), path)));
        }
    }
    paths.into_iter().fold(Router::new(), |router, (path, methods)| router.route(path, methods))
}
