//! `etcd-diff`: sends random operations to two systems with etcd's API, version 3, and compares their responses:
//! results, error codes and messages, events of watches and observers, and the order of lock holders.
//!
//! It clears both systems: use it only on servers without other data. It exits with 0 if they agree, and with 2 if
//! it could not compare them. It exits with 1 at the first difference, which it reduces to as few operations as
//! still show it.

mod allowed;
mod caller;
mod compare;
mod generate;
mod members;
mod operation;
mod queues;
mod side;
mod users;
mod watching;

use std::{path::PathBuf, process::ExitCode};

use allowed::KnownDifference;
use clap::{Parser, ValueEnum};
use compare::{Difference, narrow, run};
use generate::Generator;
use operation::Operation;
use side::Side;
use tonic::Status;

/// Kind of operations in a run.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Subject {
    /// Keys, leases and watches
    Keys,
    /// Users, roles and permissions, and the operations that users may perform
    Users,
    /// Locks and elections
    Queues,
    /// Members and maintenance. Both systems should have the same number of members
    Members,
}

impl Subject {
    fn operations(self, seed: u64, count: usize, is_enforced: bool) -> Vec<Operation> {
        match self {
            Subject::Keys => Generator::new(seed).take(count),
            Subject::Users => users::operations(seed, count, is_enforced),
            Subject::Queues => queues::operations(seed, count),
            Subject::Members => members::operations(seed, count),
        }
    }
}

/// Compares two systems with the etcd API.
#[derive(Debug, Parser)]
struct Args {
    /// Endpoint of the reference system, for example http://127.0.0.1:2379. Can be repeated for several members,
    /// which are then used in turn. All its data is deleted
    #[arg(long, required = true)]
    etcd: Vec<String>,
    /// Endpoint of the other system, in the same way. All its data is deleted
    #[arg(long, required = true)]
    other: Vec<String>,
    /// Kind of operations
    #[arg(long, value_enum, default_value_t = Subject::Keys)]
    about: Subject,
    /// File with a token of the cluster's root, if the other system is Quorate with enforced access control. It works
    /// only with `--about users`
    #[arg(long)]
    other_root_token_file: Option<PathBuf>,
    /// Report an allowed difference too. Can be repeated
    #[arg(long, value_enum)]
    forbid: Vec<KnownDifference>,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of seeds
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Number of operations for each seed
    #[arg(long, default_value_t = 2_000)]
    operations: usize,
    /// Do not reduce the operations after a difference
    #[arg(long)]
    as_found: bool,
    /// Continue with the next seed after a difference
    #[arg(long = "go-on")]
    keep_going: bool,
}

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    allowed::forbid(&args.forbid);
    match compare_seeds(&args).await {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::from(1),
        Err(status) => {
            eprintln!("could not compare: {:?}: {}", status.code(), status.message());
            ExitCode::from(2)
        }
    }
}

async fn compare_seeds(args: &Args) -> Result<u64, Status> {
    let (mut first, mut second) = (Side::connect(&args.etcd).await?, Side::connect(&args.other).await?);
    if let Some(path) = &args.other_root_token_file {
        if !matches!(args.about, Subject::Users) {
            return Err(Status::invalid_argument("--other-root-token-file needs --about users"));
        }
        first.compare_enforced(None);
        second.compare_enforced(Some(users::token(std::fs::read_to_string(path)?.trim().to_owned())?));
    }
    let mut differing = 0;
    for seed in args.seed..args.seed.saturating_add(args.seeds) {
        let is_enforced =
            args.other_root_token_file.is_some() && KnownDifference::EnforcedAccess.is_allowed();
        let operations = args.about.operations(seed, args.operations, is_enforced);
        let Some(difference) = run(&mut first, &mut second, &operations).await? else {
            println!("seed {seed}: {} operations about {:?}, no difference", operations.len(), args.about);
            continue;
        };
        differing += 1;
        println!("seed {seed}: operation {} of {} differs", difference.at, operations.len());
        let (operations, difference) = if args.as_found {
            (operations[..=difference.at.min(operations.len() - 1)].to_vec(), difference)
        } else {
            narrow(&mut first, &mut second, operations, difference).await?
        };
        tell(seed, &operations, &difference);
        if !args.keep_going {
            break;
        }
    }
    Ok(differing)
}

fn tell(seed: u64, operations: &[Operation], difference: &Difference) {
    println!("seed {seed}, operations that show it:");
    for (number, operation) in operations.iter().enumerate() {
        println!("{number:>4}  {operation:?}");
    }
    println!("--- etcd\n{}\n--- other\n{}", difference.first, difference.second);
    let mut lines = difference.first.lines().zip(difference.second.lines());
    if let Some((one, other)) = lines.find(|(one, other)| one != other) {
        println!("--- first line that differs\netcd:  {}\nother: {}", one.trim(), other.trim());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_a_run_whatever_it_is_about() {
        for about in Subject::value_variants() {
            assert_eq!(about.operations(7, 300, false), about.operations(7, 300, false), "{about:?}");
            assert_ne!(about.operations(7, 300, false), about.operations(8, 300, false), "{about:?}");
        }
    }
}
