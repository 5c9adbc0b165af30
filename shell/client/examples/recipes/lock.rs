//! Adds a line to a report under a lock.

use quorate::{Client, Error};

pub async fn add_line(line: &str) -> Result<(), Error> {
    let lock = Client::from_env()?.keyspace("default").lock("nightly").await?;
    let report = lock.keyspace().get("report").await?;
    let before = report.text().unwrap_or_default();
    lock.keyspace().put("report", format!("{before}{line}\n")).await?;
    println!("written with token {}", lock.token());
    lock.release().await?;
    Ok(())
}
