//! Fetches a ticket and its customer in one round trip.

use quorate::{Client, Error};
use serde_json::json;

pub async fn fetch(ticket: &str) -> Result<(), Error> {
    let support = Client::from_env()?.named("planner")?.keyspace("default");
    let reads = json!({"get": [ticket], "follow": [{"pointer": "/customer", "prefix": "customer/"}]});
    for read in support.pipeline_json(reads.to_string()).await?.steps.iter().flatten() {
        println!("{}", String::from_utf8_lossy(&read.item.key));
    }
    Ok(())
}
