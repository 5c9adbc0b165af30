//! `quorate kafka`: manages the users of the Kafka API.

use std::path::Path;

use spelling::printable;

use crate::{
    args::{KafkaCommand, KafkaUserCommand},
    client::{Call, CallError},
    failure::Failure,
    input,
    output::say,
};

/// Runs `quorate kafka`.
///
/// # Errors
/// If the password cannot be read, or the cluster does not answer or rejects the request.
pub async fn run(KafkaCommand::User(command): KafkaCommand, json: bool) -> Result<(), Failure> {
    match command {
        KafkaUserCommand::Add { name, password_file, connection } => {
            let password = password(password_file.as_deref())?;
            match connection.client()?.set_kafka_user(&name, &password).send().await? {
                answer if json => say!("{}", answer.json()),
                answer if answer.existed => say!("replaced the password of user {}", printable(&name)),
                _ => say!("added user {}", printable(&name)),
            }
        }
        KafkaUserCommand::Remove { name, connection } => {
            match connection.client()?.remove_kafka_user(&name).send().await? {
                answer if json => say!("{}", answer.json()),
                answer if answer.existed => say!("removed user {}", printable(&name)),
                _ => say!("user {} does not exist", printable(&name)),
            }
        }
        KafkaUserCommand::List { connection } => {
            match connection.client()?.kafka_users().send().await.map_err(CallError::with_outcome)? {
                answer if json => say!("{}", answer.json()),
                answer => answer.users.iter().for_each(|user| say!("{}", printable(&user.name))),
            }
        }
    }
    Ok(())
}

fn password(file: Option<&Path>) -> Result<String, Failure> {
    input::password(file).map_err(|error| {
        Failure::usage(format!("cannot read the password: {error}; nothing was changed"))
            .next("pipe it to standard input, or name a file with --password-file")
    })
}
