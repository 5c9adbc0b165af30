//! Charges an order once.

use std::error::Error;

use quorate::{Client, txn};

pub async fn charge(order: &str, account: &str, amount: i64) -> Result<&'static str, Box<dyn Error>> {
    if amount <= 0 {
        return Ok("declined");
    }
    let bank = Client::from_env()?.keyspace("default");
    let (funds, paid) = (format!("balance/{account}"), format!("paid/{order}"));
    let when = [txn::absent(&paid), txn::at_least(&funds, amount)];
    let then = [txn::increment(&funds, -amount), txn::put(&paid, amount.to_string())];
    let is_paid = bank.transact(when, then, []).await?.succeeded || bank.get(&paid).await?.value.is_some();
    Ok(if is_paid { "paid" } else { "declined" })
}
