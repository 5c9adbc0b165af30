//! Tasks that are boxed before tokio gets them, since tokio's code for a task is compiled again for each type of task.

use std::any::Any;

use futures_util::{FutureExt, future::BoxFuture};
use tokio::task::{JoinError, JoinHandle};

type AnyResult = Box<dyn Any + Send>;

/// Starts a task that nothing waits for.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    spawn_boxed(Box::pin(task));
}

fn spawn_boxed(task: BoxFuture<'static, ()>) {
    tokio::spawn(task);
}

/// Starts a job on a thread that may block. The job continues if the future is dropped.
pub fn spawn_blocking<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    spawn_boxed_job(Box::new(|| Box::new(job())))
        .map(|result| Ok(*result?.downcast().expect("the job returns this type")))
}

fn spawn_boxed_job(job: Box<dyn FnOnce() -> AnyResult + Send>) -> JoinHandle<AnyResult> {
    tokio::task::spawn_blocking(job)
}
