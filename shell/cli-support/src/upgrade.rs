//! Requests about the cluster version.

use quorate::{Client, Response};

use crate::{client::Call, failure::Failure};

/// Sends a request about the upgrade.
///
/// # Errors
/// If no node answers, or the cluster rejects the request.
pub async fn ask<T, C: Call<T>>(client: &Client, call: fn(&Client) -> C) -> Result<Response<T>, Failure> {
    call(client).send().await.map_err(|error| error.with_outcome().into())
}
