//! The binary `quorate`: commands for people and scripts, and the server itself.
//!
//! Results go to standard output, everything else to standard error. Exit codes are in
//! [`failure::Exit`] and documented in `docs/reference/cli.md`.

mod args;
mod backup;
mod bench;
mod chaos;
mod client;
mod commands;
mod conflicts;
mod copies;
mod defragment;
mod dev;
mod differing;
mod failure;
mod judge;
mod kafka;
mod keyspaces;
mod leases;
mod ledger;
mod locks;
mod lost;
mod mcp;
mod migrate;
mod nodes;
mod output;
mod pipeline;
mod plan;
mod provisional;
mod server_command;
mod status;
mod streams;
mod tree;
mod txn;
mod upgrade;
mod value;
mod watch;

use std::process::ExitCode;

use args::{BenchCommand, Cli, Command};
use clap::{CommandFactory, Parser};
use failure::Failure;

fn main() -> ExitCode {
    let line = args::behind_command(&Cli::command(), std::env::args_os());
    let cli = match Cli::try_parse_from(line) {
        Ok(cli) => cli,
        Err(error) => return not_parsed(&error),
    };
    let json = cli.json;
    if let Command::Check(args) = &cli.command {
        return judge::run(args, json);
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return Failure::from(error).report(json),
    };
    if let Command::Chaos(args) = cli.command {
        return runtime.block_on(chaos::run(args.command, json));
    }
    match runtime.block_on(run(cli)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(json),
    }
}

/// Reports a command line that clap could not parse: in clap's words, or as JSON if the caller asked for JSON. Help
/// and version output are no failures.
fn not_parsed(error: &clap::Error) -> ExitCode {
    let json =
        std::env::args_os().take_while(|argument| argument != "--").any(|argument| argument == "--json");
    if !error.use_stderr() || !json {
        error.exit();
    }
    Failure::usage(first_paragraph(&error.render().to_string())).next("see --help").report(true)
}

/// Returns the first paragraph of a message on one line. The paragraph may name several arguments, each on a line
/// of its own.
fn first_paragraph(text: &str) -> String {
    let text = text.trim();
    let lines = text.strip_prefix("error: ").unwrap_or(text).lines().map(str::trim);
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}

async fn run(cli: Cli) -> Result<(), Failure> {
    let json = cli.json;
    match cli.command {
        Command::Dev(args) => dev::run(args, json).await,
        Command::Server(args) => server_command::run(args, json).await,
        Command::Put(args) => commands::put(args, json).await,
        Command::Get(args) => commands::get(args, json).await,
        Command::Delete(args) => commands::delete(args, json).await,
        Command::List(args) => commands::list(args, json).await,
        Command::Keyspace(args) => keyspaces::run(args.command, json).await,
        Command::Apply(args) => keyspaces::apply(&args, json).await,
        Command::Plan(args) => plan::run(args, json).await,
        Command::Txn(args) => txn::run(args, json).await,
        Command::Pipeline(args) => pipeline::run(args, json).await,
        Command::Watch(args) => watch::run(args, json).await,
        Command::Compact(args) => watch::compact(args, json).await,
        Command::Defragment(args) => defragment::run(&args.connection, json).await,
        Command::LostWrites(args) => lost::run(args, json).await,
        Command::Node(args) => nodes::run(args.command, json).await,
        Command::Conflicts(args) => conflicts::run(args, json).await,
        Command::Provisional(args) => provisional::writes::run(args, json).await,
        Command::Differences(args) => provisional::differences::run(args, json).await,
        Command::Lease(args) => leases::run(args.command, json).await,
        Command::Lock(args) => locks::lock(args, json).await,
        Command::Election(args) => locks::election(args.command, json).await,
        Command::Value(args) => value::run(args.command, json).await,
        Command::Stream(args) => streams::run(args.command, json).await,
        Command::Import(args) => tree::import::run(args, json).await,
        Command::Export(args) => tree::export::run(args, json).await,
        Command::Backup(args) => backup::run(args, json).await,
        Command::Restore(args) => backup::restore(args, json).await,
        Command::Migrate(args) => migrate::run(args, json).await,
        Command::Ledger(args) => ledger::run(&args.connection, json).await,
        Command::Mcp(args) => mcp::run(args).await,
        Command::Status(args) => status::run(&args.connection, json).await,
        Command::Kafka(args) => kafka::run(args.command, json).await,
        Command::Upgrade(args) => upgrade::run(args.command, json).await,
        Command::Bench(mut args) => match args.command.take() {
            Some(BenchCommand::Failover(args)) => bench::failover::run(args, json).await,
            None => bench::run(args, json).await,
        },
        Command::Check(_) | Command::Chaos(_) => unreachable!("has exit codes of its own"),
        Command::Explain(args) => commands::explain(&args, json),
        Command::Version => {
            commands::version(json);
            Ok(())
        }
        Command::Completions(args) => {
            commands::completions(&args);
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(line: &str) -> String {
        let error = Cli::try_parse_from(line.split_whitespace()).expect_err("it is refused");
        first_paragraph(&error.render().to_string())
    }

    #[test]
    fn a_program_is_told_what_is_missing_or_wrong() {
        assert_eq!(told("quorate put"), "the following required arguments were not provided: <KEY>");
        assert!(told("quorate get k --read new").starts_with("invalid value 'new' for '--read"));
    }
}
