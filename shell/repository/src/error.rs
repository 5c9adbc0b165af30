//! The error of all operations on a repository.

/// The cause of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// A location, a variable or an option is invalid.
    Usage,
    /// The directory or the server cannot be reached, or refuses the request.
    Unavailable,
    /// The destination has no space left.
    Full,
    /// The repository or the backup does not exist.
    NotFound,
    /// A piece or a manifest is missing or changed.
    Damaged,
    /// An identity is missing, invalid or wrong.
    Key,
    /// Another process uses the repository.
    Conflict,
}

/// A failed operation.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The cause.
    pub kind: ErrorKind,
    /// Description of the problem.
    pub message: String,
    /// The next step for the operator.
    pub next_step: String,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>, next_step: impl Into<String>) -> Error {
        Error { kind, message: message.into(), next_step: next_step.into() }
    }

    pub(crate) fn damaged(message: impl Into<String>) -> Error {
        let next_step = "`quorate repository check` shows which backups are whole";
        Error::new(ErrorKind::Damaged, message, next_step)
    }

    /// Appends the state in which the failure leaves the repository.
    pub(crate) fn leaving(self, state: &str) -> Error {
        Error { message: format!("{}; {state}", self.message), ..self }
    }
}

/// The result of a task. Tasks are cancelled only with their owner, so an error is a panic, which is passed on.
pub(crate) fn joined<T>(result: Result<T, tokio::task::JoinError>) -> Result<T, Error> {
    result.map_err(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Error::new(ErrorKind::Unavailable, "the process is stopping", "run the command again"),
    })
}

/// Runs file I/O, hashing or encryption outside of the runtime's threads.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    joined(tokio::task::spawn_blocking(work).await)?
}
