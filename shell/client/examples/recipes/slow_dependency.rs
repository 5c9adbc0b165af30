//! Reads a price in bounded time, and marks a fallback.

use std::time::Duration;

use quorate::{Client, Error, Read};

const DEADLINE: Duration = Duration::from_secs(2);
const AGE_MAX: Duration = Duration::from_secs(3600);

pub async fn show_price(key: &str) -> Result<(), Error> {
    let prices = Client::from_env()?.keyspace("default");
    match prices.get(key).deadline(DEADLINE).await {
        Ok(price) => println!("{}", price.text().unwrap_or_default()),
        Err(_) => {
            let price = prices.get(key).read(Read::Bounded(AGE_MAX)).deadline(DEADLINE).await?;
            println!("{} (may be out of date)", price.text().unwrap_or_default());
        }
    }
    Ok(())
}
