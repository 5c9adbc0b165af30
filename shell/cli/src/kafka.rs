//! `quorate kafka`: manages the users of the Kafka API.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, IsTerminal, Read},
    path::Path,
};

use http::Method;
use quorate::wire::encode;
use serde_json::json;

use crate::{
    args::{KafkaCommand, KafkaUserCommand},
    client::Repeat,
    failure::Failure,
    output::say,
    status::text,
};

const USERS: &str = "/v1/kafka/users";
/// Maximum number of bytes that are read of a password. The server refuses a password that was cut here.
const LINE_BYTES_MAX: u64 = 8 * 1024;

/// Runs `quorate kafka`.
///
/// # Errors
/// If the password cannot be read, or the cluster does not answer or rejects the request.
pub async fn run(KafkaCommand::User(command): KafkaCommand, json: bool) -> Result<(), Failure> {
    let user = |name: &str| format!("{USERS}/{}", encode(name.as_bytes()));
    let (connection, method, path, body) = match &command {
        KafkaUserCommand::Add { name, password_file, connection } => (
            connection,
            Method::PUT,
            user(name),
            Some(json!({"password": password(password_file.as_deref())?})),
        ),
        KafkaUserCommand::Remove { name, connection } => (connection, Method::DELETE, user(name), None),
        KafkaUserCommand::List { connection } => (connection, Method::GET, USERS.to_owned(), None),
    };
    // A repetition of each request has the same effect.
    let answer = connection.client()?.ask(method, path, body, Repeat::Keyed).await?;
    match (command, answer["existed"] == true) {
        _ if json => say!("{answer}"),
        (KafkaUserCommand::Add { name, .. }, false) => say!("added user {name}"),
        (KafkaUserCommand::Add { name, .. }, true) => say!("replaced the password of user {name}"),
        (KafkaUserCommand::Remove { name, .. }, true) => say!("removed user {name}"),
        (KafkaUserCommand::Remove { name, .. }, false) => say!("user {name} does not exist"),
        (KafkaUserCommand::List { .. }, _) => {
            for user in answer["users"].as_array().into_iter().flatten() {
                say!("{}", text(&user["name"]));
            }
        }
    }
    Ok(())
}

fn password(file: Option<&Path>) -> Result<String, Failure> {
    let line = match file {
        Some(path) => File::open(path).and_then(first_line),
        None if io::stdin().is_terminal() => Err(io::Error::other("the terminal would show it")),
        None => first_line(io::stdin()),
    };
    line.map_err(|error| {
        Failure::usage(format!("cannot read the password: {error}; nothing was changed"))
            .next("pipe it to standard input, or name a file with --password-file")
    })
}

fn first_line(input: impl Read) -> io::Result<String> {
    let line = BufReader::new(input.take(LINE_BYTES_MAX)).lines().next().transpose()?;
    line.filter(|line| !line.is_empty()).ok_or_else(|| io::Error::other("the first line is empty"))
}
