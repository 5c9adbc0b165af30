//! The real disk behind [`storage::Files`]: one data directory, locked by one process.

mod direct;
mod lock;
pub(crate) mod patience;
mod private;
mod real_files;
mod shortage;
#[cfg(test)]
mod tests;

pub use lock::{DataDir, DataDirError};
pub use real_files::RealFiles;
