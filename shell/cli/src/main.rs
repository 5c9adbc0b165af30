//! The binary `quorate`: commands for people and scripts, and the server itself.
//!
//! Results go to standard output, everything else to standard error. Exit codes are in
//! [`failure::Exit`] and documented in `docs/reference/cli.md`.

// These macros would pass on control characters; `output` has their replacements.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod accounts;
mod args;
mod chaos;
mod check;
mod commands;
mod conflicts;
mod defragment;
mod descendants;
mod dev;
mod differing;
mod events;
mod guard;
mod jobs;
mod kafka;
mod keyspaces;
mod lab;
mod leases;
mod ledger;
mod locks;
mod nodes;
mod observer;
mod pipeline;
mod placer;
mod plan;
mod prefixes;
mod probe;
mod provisional;
mod recover;
mod runs;
mod server_command;
mod slow;
mod standby;
mod status;
mod streams;
mod top;
mod txn;
mod upgrade;
mod value;
mod watch;
mod work;

use std::{ffi::OsString, pin::Pin, process::ExitCode};

use args::{Cli, Command, GivenOptions};
use clap::{CommandFactory, FromArgMatches};
use cli_support::{client, failure, input, output, progress};
use failure::{Failure, IgnoredOption};

fn main() -> ExitCode {
    if guard::run_as_guard() {
        return ExitCode::SUCCESS;
    }
    let line = args::behind_command(&Cli::command(), std::env::args_os());
    let parsed = Cli::command()
        .try_get_matches_from(&line)
        .and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, GivenOptions::of(&matches))));
    let (cli, given) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return not_parsed(&args::with_grouped_help(error, &line), &line),
    };
    let json = cli.json;
    let ignored_options = match args::check_fence(&cli.command).and_then(|()| given.ignored(&cli)) {
        Ok(ignored) => ignored,
        Err(failure) => return failure.report(json),
    };
    for IgnoredOption { option, reason } in ignored_options.iter().filter(|_| !json) {
        failure::note(&format!("{option} has no effect: {reason}"), None);
    }
    // In JSON, standard error has one object, which a failure shares with the ignored options.
    match execute(cli, &given) {
        Ok(code) if json && !ignored_options.is_empty() => {
            output::tell!("{}", serde_json::json!({ "ignored_options": ignored_options }));
            code
        }
        Ok(code) => code,
        Err(failure) => Failure { ignored_options, ..failure }.report(json),
    }
}

fn execute(cli: Cli, given: &GivenOptions) -> Result<ExitCode, Failure> {
    let json = cli.json;
    if let Command::Check(args) = &cli.command {
        return Ok(check::run(args, json));
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let changes_login = matches!(cli.command, Command::Login(_) | Command::Logout(_));
    if let Some(connection) = given.connection.as_ref().filter(|_| !changes_login) {
        let has_time_limit = given.has("timeout_ms");
        runtime.block_on(erased(accounts::renewals::keep_valid(connection, has_time_limit, json)));
    }
    let result = execute_in(&runtime, cli, given);
    runtime.block_on(accounts::renewals::finish());
    result
}

fn execute_in(
    runtime: &tokio::runtime::Runtime,
    cli: Cli,
    given: &GivenOptions,
) -> Result<ExitCode, Failure> {
    let json = cli.json;
    if let Command::Chaos(args) = cli.command {
        return Ok(runtime.block_on(erased(chaos::run(args.command, json))));
    }
    if let Command::Verify(args) = &cli.command {
        return runtime.block_on(erased(chaos::verify::run(args, json)));
    }
    if let Command::Lab(args) = cli.command {
        return runtime.block_on(erased(lab::run(args, json)));
    }
    runtime.block_on(erased(run(cli, given)))?;
    if output::is_incomplete() {
        return Err(Failure::error(
            "the command succeeded, and any change was applied, but its output is incomplete",
        )
        .next("free space for the output, and do not repeat a change"));
    }
    Ok(ExitCode::SUCCESS)
}

/// Reports a command line that clap could not parse: in clap's words, or as JSON if the caller asked for JSON. Help and
/// version output are not failures.
fn not_parsed(error: &clap::Error, line: &[OsString]) -> ExitCode {
    let json =
        std::env::args_os().take_while(|argument| argument != "--").any(|argument| argument == "--json");
    let text = error.render().to_string();
    if let Some(meant) = args::meant_command(error, line) {
        return Failure::usage(first_paragraph(&text)).next(format!("use `quorate {meant}`")).report(json);
    }
    // clap quotes arguments and variables unchanged, among its own colours.
    let variables = std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"QUORATE_"));
    let mut words = std::env::args_os().chain(variables.map(|(_, value)| value));
    let is_plain = words.all(|word| !word.to_string_lossy().contains(char::is_control));
    if error.use_stderr() && (json || !is_plain) {
        return Failure::usage(first_paragraph(&text)).next("see --help").report(json);
    }
    if is_plain {
        error.exit();
    }
    output::say!("{}", text.trim_end());
    ExitCode::SUCCESS
}

/// Returns the first paragraph of a message on one line. The paragraph may name several arguments, each on a line
/// of its own.
fn first_paragraph(text: &str) -> String {
    let text = text.trim();
    let lines = text.strip_prefix("error: ").unwrap_or(text).lines().map(str::trim);
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Hides the type of a command's future. Otherwise the compiler inlines all commands into one function, and compiles
/// it again for each of the runtime's three ways to block on a future.
#[inline(never)]
fn erased<'a, T>(command: impl Future<Output = T> + 'a) -> Pin<Box<dyn Future<Output = T> + 'a>> {
    Box::pin(command)
}

async fn run(cli: Cli, given: &GivenOptions) -> Result<(), Failure> {
    let json = cli.json;
    match cli.command {
        Command::Dev(args) => erased(dev::run(args, json)).await,
        Command::Server(args) => erased(server_command::run(args, json)).await,
        Command::Put(args) => erased(commands::put(args, json)).await,
        Command::Get(args) => erased(commands::get(args, json)).await,
        Command::Delete(args) if args.prefix => erased(prefixes::delete(args, json)).await,
        Command::Delete(args) => erased(commands::delete(args, json)).await,
        Command::List(args) => erased(prefixes::list(args, json)).await,
        Command::Keyspace(args) => erased(keyspaces::run(args.command, json)).await,
        Command::Apply(args) => erased(keyspaces::apply(&args, json)).await,
        Command::Plan(args) => erased(plan::run(args, json)).await,
        Command::Txn(args) => erased(txn::run(args, json)).await,
        Command::Pipeline(args) => erased(pipeline::run(args, json)).await,
        Command::Watch(args) => erased(watch::run(args, json)).await,
        Command::Compact(args) => erased(watch::compact(args, json)).await,
        Command::Rewind(args) => backup_commands::rewind(args, json).await,
        Command::Defragment(args) => erased(defragment::run(&args.connection, json)).await,
        Command::LostWrites(args) => backup_commands::lost_writes(args, json).await,
        Command::Reapply(args) => backup_commands::reapply(args, json).await,
        Command::Node(args) => erased(nodes::run(args.command, json)).await,
        Command::Standby(args) => erased(standby::run(args.command, json)).await,
        Command::Placer(command) => erased(placer::run(command, json)).await,
        Command::Shard(command) => erased(placer::shard(command, json)).await,
        Command::Recover(args) => erased(recover::run(args.command, json)).await,
        Command::Conflicts(args) => erased(conflicts::run(args, json)).await,
        Command::Provisional(args) => erased(provisional::writes::run(args, json)).await,
        Command::Differences(args) => erased(provisional::differences::run(args, json)).await,
        Command::Lease(args) => erased(leases::run(args.command, json)).await,
        Command::Lock(args) => erased(locks::lock(args, json)).await,
        Command::Election(args) => erased(locks::election(args.command, json)).await,
        Command::Value(args) => erased(value::run(args.command, json)).await,
        Command::Stream(args) => erased(streams::run(args.command, json)).await,
        Command::Jobs(args) => erased(jobs::run(args.command, json)).await,
        Command::Runs(args) => erased(runs::run(args.command, json)).await,
        Command::Delayed(args) => erased(streams::delayed::run(args.command, json)).await,
        Command::Schedule(args) => erased(streams::schedules::run(args.command, json)).await,
        Command::Import(args) => transfer::import(args, json).await,
        Command::Export(args) => transfer::export(&args, given.expected_data(&args), json).await,
        Command::Backup(args) => backup_commands::backup(args, json).await,
        Command::Restore(args) => backup_commands::restore(args, json).await,
        Command::Repository(args) => backup_commands::repository(args.command, json).await,
        Command::Migrate(args) => transfer::migrate(args, json).await,
        Command::Ledger(args) => erased(ledger::run(&args.connection, json)).await,
        Command::Probe(args) => erased(probe::run(&args, json)).await,
        Command::Top(args) => erased(top::run(&args, given.has("keyspace"), json)).await,
        Command::Mcp(args) => mcp::run(args).await,
        Command::Status(args) => erased(status::run(&args.connection, json)).await,
        Command::User(command) => erased(accounts::users::run(command, json)).await,
        Command::Role(command) => erased(accounts::roles::run(command, json)).await,
        Command::Token(command) => erased(accounts::tokens::run(command, json)).await,
        Command::Access(command) => erased(accounts::mode::run(command, json)).await,
        Command::Issuer(command) => erased(accounts::issuers::run(command, json)).await,
        Command::Login(args) => erased(accounts::login::log_in(args, json)).await,
        Command::Logout(connection) => erased(accounts::login::log_out(&connection, json)).await,
        Command::Whoami(args) => erased(accounts::users::whoami(&args.connection, json)).await,
        Command::Audit(args) => erased(accounts::audit::run(args, json)).await,
        Command::Kafka(args) => erased(kafka::run(args.command, json)).await,
        Command::Events(args) => erased(events::run(args, json)).await,
        Command::Slow(args) => erased(slow::run(&args, json)).await,
        Command::Upgrade(args) => erased(upgrade::run(args.command, json)).await,
        Command::Bench(args) => bench::run(args, json).await,
        Command::Check(_) | Command::Chaos(_) | Command::Lab(_) | Command::Verify(_) => {
            unreachable!("has exit codes of its own")
        }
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
    use clap::Parser;

    use super::*;

    fn error_of(line: &str) -> String {
        let error = Cli::try_parse_from(line.split_whitespace()).expect_err("it is refused");
        first_paragraph(&error.render().to_string())
    }

    #[test]
    fn errors_for_a_program_name_the_missing_or_wrong_argument() {
        assert_eq!(error_of("quorate put"), "the following required arguments were not provided: <KEY>");
        assert!(error_of("quorate get k --read new").starts_with("invalid value 'new' for '--read"));
    }
}
