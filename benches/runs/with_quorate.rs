//! The functions of `runs.py` with Quorate's Rust client. Arguments: the endpoints, and the most callers.

use std::{env, future, io, time::Duration};

use quorate::{
    Client, Keyspace, Settings,
    runs::{NewRun, Run, RunError},
};

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const NAMES: [&str; 3] = ["a", "b", "c"];

async fn one(run: Run, number: u64) -> Result<u64, RunError> {
    run.step("a", move |_| future::ready(Ok(number + 1))).await
}

async fn three(run: Run, mut number: u64) -> Result<u64, RunError> {
    for name in NAMES {
        number = run.step(name, move |_| future::ready(Ok(number + 1))).await?;
    }
    Ok(number)
}

async fn writes(run: Run, mut number: u64) -> Result<u64, RunError> {
    for name in NAMES {
        let key = format!("counter/{}", run.id());
        let write = run.transaction(name, move |tx| {
            future::ready(tx.increment(&key, 1).map(|()| number + 1).map_err(RunError::from))
        });
        number = write.await?;
    }
    Ok(number)
}

async fn parent(run: Run, children: u64) -> Result<u64, RunError> {
    let mut started = Vec::new();
    for number in 0..children {
        started.push(run.start(&number.to_string(), "one", number, None).await?);
    }
    Ok(run.gather::<u64>("all", &started).await?.into_iter().sum())
}

fn work<F>(keyspace: &Keyspace, name: &str, concurrency: usize, body: fn(Run, u64) -> F)
where
    F: Future<Output = Result<u64, RunError>> + Send + 'static,
{
    let function = keyspace.function(name);
    let working =
        function.worker().concurrency(concurrency).run(function.handler(body), future::pending::<()>());
    tokio::spawn(async move {
        // Without its worker, a caller would wait forever.
        let outcome = working.await;
        eprintln!("a worker has ended: {outcome:?}");
        std::process::exit(1)
    });
}

async fn call(keyspace: &Keyspace, name: &str, id: &str, input: u64) -> Outcome<u64> {
    if name == "counter" {
        let value = keyspace.get(format!("counter/{id}")).await?.value.unwrap_or_default();
        return Ok(std::str::from_utf8(&value)?.parse()?);
    }
    let (function, run) = (keyspace.function(name), NewRun::new(id, input)?);
    function.start(run).await?;
    Ok(function.result(id).await?)
}

async fn answer(keyspace: &Keyspace, line: &str) -> Outcome<Vec<u64>> {
    let [name, runs, callers, prefix, first_input] = line.split(' ').collect::<Vec<_>>()[..] else {
        return Err(format!("the line {line:?} does not have five words").into());
    };
    let (runs, callers, first_input): (usize, usize, u64) =
        (runs.parse()?, callers.parse()?, first_input.parse()?);
    let mut tasks = tokio::task::JoinSet::<Outcome<Vec<(usize, u64)>>>::new();
    for first in 0..callers {
        let (keyspace, name, prefix) = (keyspace.clone(), name.to_owned(), prefix.to_owned());
        tasks.spawn(async move {
            let mut own = Vec::new();
            for number in (first..runs).step_by(callers) {
                let (id, input) = (format!("{prefix}-{number}"), first_input + number as u64);
                own.push((number, call(&keyspace, &name, &id, input).await?));
            }
            Ok(own)
        });
    }
    let mut results = vec![0; runs];
    while let Some(own) = tasks.join_next().await {
        for (number, result) in own?? {
            results[number] = result;
        }
    }
    Ok(results)
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let endpoints = env::args().nth(1).ok_or("the endpoints are missing")?;
    let concurrency: usize = env::args().nth(2).ok_or("the number of callers is missing")?.parse()?;
    let mut settings = Settings::default();
    settings.deadline = Duration::from_secs(120);
    let keyspace = Client::with(endpoints.split(','), settings)?.keyspace("default");
    work(&keyspace, "one", concurrency, one);
    work(&keyspace, "three", concurrency, three);
    work(&keyspace, "writes", concurrency, writes);
    work(&keyspace, "parent", concurrency, parent);
    for line in io::stdin().lines() {
        println!("{:?}", answer(&keyspace, &line?).await?);
    }
    Ok(())
}
