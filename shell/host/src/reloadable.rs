//! Values that are read from files, and replaced as a whole while other threads use them.

use std::{
    fmt,
    path::PathBuf,
    sync::{Arc, PoisonError, RwLock},
};

/// A value that the server read from files.
pub trait FromFiles: Send + Sync {
    /// Certificate files, which expire.
    fn certificates(&self) -> Vec<PathBuf>;
    /// Files that only the server's user should be able to read.
    fn secrets(&self) -> Vec<PathBuf>;
    /// Reads all files again. After an error the previous values stay in use.
    fn reload(&self) -> Result<(), String>;
}

/// The current value. Clones share it.
pub struct Current<T>(Arc<RwLock<Arc<T>>>);

impl<T> Clone for Current<T> {
    fn clone(&self) -> Current<T> {
        Current(self.0.clone())
    }
}

/// Prints no content, since the value may be a secret.
impl<T> fmt::Debug for Current<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Current").finish_non_exhaustive()
    }
}

impl<T> Current<T> {
    /// A value that nothing has replaced yet.
    pub fn new(value: T) -> Current<T> {
        Current(Arc::new(RwLock::new(Arc::new(value))))
    }

    /// The current value. Holders keep it unchanged when it is replaced.
    pub fn get(&self) -> Arc<T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the value for all clones.
    pub fn set(&self, value: T) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(value);
    }
}
