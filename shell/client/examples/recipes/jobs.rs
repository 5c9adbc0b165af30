//! Stores an order with its webhook, and sends the webhook from a worker.

use quorate::{Client, Error, jobs::Job, streams::NewRecord, txn};

async fn send(job: Job) -> Result<(), Error> {
    // Call the webhook of order `job.text()` here. An error means a later attempt.
    job.finish([], [txn::increment("sent", 1)]).await?;
    Ok(())
}

pub async fn order_and_send() -> Result<(), Error> {
    let shop = Client::from_env()?.keyspace("default");
    let order = [txn::put("order/17", "2 lamps"), txn::append("webhooks", NewRecord::new("17"))];
    shop.transact([], order, []).await?;

    let worker = shop.group("senders").worker(["webhooks"]).concurrency(20);
    worker.until_idle().run_until_signal(send).await?;
    println!("sent: {}", shop.get("sent").await?.text().unwrap_or("0"));
    Ok(())
}
