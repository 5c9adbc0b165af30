//! Saves a setting with one client, and reads it with another.

use quorate::{Client, Read};

pub async fn save_and_load(theme: &str) -> Result<(), Box<dyn std::error::Error>> {
    let writer = Client::from_env()?;
    writer.keyspace("default").put("theme/ann", theme).await?;
    let cookie = writer.session().to_string();

    let reader = Client::from_env()?;
    reader.join_session(&cookie.parse()?);
    let saved = reader.keyspace("default").get("theme/ann").read(Read::Causal).await?;
    println!("{}", saved.text().unwrap_or_default());
    Ok(())
}
