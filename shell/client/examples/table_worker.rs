//! The Rust worker of the table in `verify/process/http_api/workers`, whose `columns.py` describes its arguments and
//! behaviours. Its runtime has one thread, which a handler can block entirely.

use std::{env, error::Error, path::Path, sync::LazyLock, time::Duration};

use quorate::{Client, jobs::Job, txn};

type Failure = Box<dyn Error + Send + Sync>;

const LOOK_EVERY: Duration = Duration::from_millis(50);

static ARGUMENTS: LazyLock<Vec<String>> = LazyLock::new(|| env::args().skip(1).collect());

fn is_open() -> bool {
    Path::new(&ARGUMENTS[3]).exists()
}

async fn wait(job: &Job) -> Result<(), Failure> {
    while !is_open() {
        tokio::select! {
            () = job.lost() => return Err("the lease is lost".into()),
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
    }
    Ok(())
}

async fn handle(job: Job) -> Result<(), Failure> {
    let behaviour = job.text().unwrap_or_default();
    println!("begun {behaviour} {}", job.attempt());
    match behaviour {
        "raises" => return Err("a bad job".into()),
        "exits" => panic!("a bad job"),
        "blocks" => {
            while !is_open() {
                std::thread::sleep(LOOK_EVERY);
            }
        }
        "waits" => wait(&job).await?,
        "finishes" => {
            wait(&job).await?;
            job.finish([], [txn::increment(&job.stream, 1)]).await?;
        }
        "child" => {
            let mut child = tokio::process::Command::new("sh");
            child.arg("-c").arg(env::var("CHILD")?).kill_on_drop(true);
            if !child.status().await?.success() {
                return Err("the child has failed".into());
            }
        }
        _ => {}
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let worker = Client::from_env()?.keyspace("default").group("workers").worker([&ARGUMENTS[0]]);
    let lease = Duration::from_millis(ARGUMENTS[1].parse()?);
    let grace = Duration::from_millis(ARGUMENTS[2].parse()?);
    Ok(worker
        .lease(lease)
        .grace(grace)
        .on_error(|error| eprintln!("{error}"))
        .run_until_signal(handle)
        .await?)
}
