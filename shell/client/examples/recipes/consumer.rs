//! Adds each order's amount to the revenue once.

use quorate::{Client, txn};

pub async fn bill() -> Result<(), Box<dyn std::error::Error>> {
    let shop = Client::from_env()?.keyspace("default");
    let billing = shop.group("billing");
    while let Some(batch) = billing.poll("orders", "worker-1").await?.batch {
        let mut total = 0;
        for record in &batch.records {
            total += record.text().unwrap_or_default().parse::<i64>()?;
        }
        billing.transact(&batch, [txn::increment("revenue", total)]).await?;
    }
    println!("revenue: {}", shop.get("revenue").await?.text().unwrap_or("0"));
    Ok(())
}
