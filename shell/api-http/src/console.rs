//! The console's files. They hold no data, so they need no login. They are no part of the API, and so have no `Route`.

use axum::{
    body::Body,
    http::{HeaderMap, Method, Response, StatusCode, Uri},
};
use bytes::Bytes;

use crate::{HttpProblem, RequestState, no_route};

/// A function that answers a request for a file of the console, given its method, path and headers. Its result is
/// `None` for all other requests.
pub type ConsoleFiles = fn(&Method, &str, &HeaderMap) -> Option<Response<Bytes>>;

/// Serves the paths that no route has.
pub(super) async fn serve(
    state: RequestState,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response<Body>, HttpProblem> {
    if state.api.console.is_none() && matches!(uri.path(), "/ui" | "/ui/") {
        let next_step = "remove `console = false` from the node's configuration, or use another node";
        let problem = HttpProblem::invalid("this node does not serve the console", next_step);
        return Err(problem.with_status(StatusCode::NOT_FOUND));
    }
    let Some(response) = state.api.console.and_then(|files| files(&method, uri.path(), &headers)) else {
        return Err(no_route(uri).await);
    };
    if let Err(problem) = state.sites(&state.caller).check_page(&uri, &headers) {
        state.note_denial(&state.caller, "use", problem.message.clone());
        return Err(HttpProblem::from(problem).with_status(StatusCode::FORBIDDEN));
    }
    Ok(response.map(Body::from))
}
