//! Books a seat, provisionally if the site is cut off.

use quorate::{Client, Error, provisional::Accepted};

pub async fn book(seat: &str, guest: &str) -> Result<(), Error> {
    let seats = Client::from_env()?.keyspace("seats");
    match seats.put(seat, guest).or_provisional().await? {
        Accepted::Acknowledged(_) => println!("confirmed"),
        Accepted::Provisional { write, .. } => println!("waiting: {}", write.id),
    }
    Ok(())
}
