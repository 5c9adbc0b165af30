//! `GET /v1/ledger`: requests that clients of this node could save.

use axum::{Json, http::Method};
use gateway::ledger::{ClientReport, LedgerReport, RepeatReport};
use quorate_api::ledger::{ClientStatistics, Ledger, RepeatedRead};

use crate::{
    HttpProblem, RequestState,
    route::{Content, Route},
};

pub(super) fn routes() -> Vec<Route> {
    let summary = "Show this node's ledger, which has request statistics for each client. The ledger counts the reads \
        that a client could have avoided, such as repeated reads of an unchanged key. It also counts the requests \
        that the client avoided by using batches and pipelines";
    vec![
        Route::new(Method::GET, "/v1/ledger", show, "getLedger", summary)
            .response(200, Content::json::<Ledger>("Statistics for the most recent clients."))
            .errors(&[503]),
    ]
}

async fn show(state: RequestState) -> Result<Json<Ledger>, HttpProblem> {
    let LedgerReport { clients, clients_max, forgotten } = state.node()?.ledger().await?;
    let clients = clients.into_iter().map(statistics).collect();
    Ok(Json(Ledger { node: state.node_id().0, clients, clients_max: clients_max as u64, forgotten }))
}

fn statistics(report: ClientReport) -> ClientStatistics {
    let ClientReport {
        client,
        reads,
        repeated_reads,
        chained_reads,
        chain_longest,
        calls_saved,
        most_repeated,
    } = report;
    let repeated = |RepeatReport { read, times, in_ms }| RepeatedRead { read, times, in_ms };
    let most_repeated = most_repeated.into_iter().map(repeated).collect();
    ClientStatistics {
        client,
        reads,
        repeated_reads,
        chained_reads,
        chain_longest,
        calls_saved,
        most_repeated,
    }
}
