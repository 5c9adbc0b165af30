//! The reset before each lesson, which removes what earlier lessons have left.

use std::time::Duration;

use axum::http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_api::{keyspaces::Keyspaces, lost_writes::LostWrites, problem::Applied};
use serde::de::{DeserializeOwned, IgnoredAny};

use super::Supervisor;
use crate::{ErrorKind, LabError, api::WAIT_MS_DEFAULT};

/// Prefix of the keyspaces that lessons create.
const LESSON_PREFIX: &str = "lesson-";
const SETTLED_WITHIN: Duration = Duration::from_millis(WAIT_MS_DEFAULT);
const RESPONSE_WITHIN: Duration = Duration::from_secs(20);

impl Supervisor {
    /// Ends all faults, deletes the lessons' keyspaces, and acknowledges their lost writes.
    pub async fn reset(&self) -> Result<(), LabError> {
        self.heal().await;
        self.remove_lessons().await.map_err(|error| LabError { applied: Applied::Unknown, ..error })
    }

    async fn remove_lessons(&self) -> Result<(), LabError> {
        self.settle(SETTLED_WITHIN).await?;
        let keyspaces: Keyspaces = self.call(Method::GET, "/v1/keyspaces").await?;
        for keyspace in keyspaces.keyspaces {
            if keyspace.name.starts_with(LESSON_PREFIX) {
                let path = format!("/v1/keyspaces/{}", encoded(&keyspace.name));
                self.call::<IgnoredAny>(Method::DELETE, &path).await?;
            }
        }
        let mut next = Some("/v1/lost-writes".to_owned());
        while let Some(path) = next {
            let page: LostWrites = self.call(Method::GET, &path).await?;
            for item in page.items {
                if item.keyspace.starts_with(LESSON_PREFIX) {
                    let path = format!("/v1/lost-writes?ids={}", encoded(&item.id));
                    self.call::<IgnoredAny>(Method::DELETE, &path).await?;
                }
            }
            next = page.next.map(|after| format!("/v1/lost-writes?after={}", encoded(&after)));
        }
        self.settle(SETTLED_WITHIN).await
    }

    async fn call<T: DeserializeOwned>(&self, method: Method, path: &str) -> Result<T, LabError> {
        let node = self.run.nodes()[0].direct;
        self.http.call(method.clone(), node, path, RESPONSE_WITHIN).await.map_err(|error| {
            let detail = format!("the faults have ended, but {method} {path} failed: {error}");
            LabError::new(ErrorKind::Unavailable, detail, "run `quorate lab reset` again")
        })
    }
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}
