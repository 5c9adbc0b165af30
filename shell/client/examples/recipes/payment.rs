//! Charges an order once.

use std::error::Error;

use quorate::{Client, txn};

pub async fn charge(order: &str, account: &str, amount: i64) -> Result<&'static str, Box<dyn Error>> {
    let bank = Client::from_env()?.keyspace("default");
    let (funds, paid) = (format!("balance/{account}"), format!("paid/{order}"));
    loop {
        // The balance is read first, so the order's own payment cannot cause a decline.
        let balance = bank.get(&funds).await?;
        if bank.get(&paid).await?.value.is_some() {
            return Ok("paid");
        }
        if amount <= 0 || amount > balance.text().unwrap_or("0").parse()? {
            return Ok("declined");
        }
        let when = [txn::absent(&paid), txn::unchanged(&funds, balance.mod_revision)];
        let then = [txn::increment(&funds, -amount), txn::put(&paid, amount.to_string())];
        if bank.transact(when, then, []).await?.succeeded {
            return Ok("paid");
        }
    }
}
