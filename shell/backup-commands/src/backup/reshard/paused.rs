//! A reshard that pauses the keyspace for the whole copy, and restores its data through a temporary file. A cluster below
//! version 12 needs it, and so does a command whose passes keep failing.

use std::time::Instant;

use cli_support::{failure::Failure, progress::Progress};

use super::{
    Planner, WantedShards,
    command::{ReshardJob, Resharded},
    frozen,
};
use crate::backup::{
    changes::Changes,
    check,
    prepare::KeyspaceRestore,
    restore::{Transfer, UserRules},
};

pub async fn run(job: ReshardJob<'_>, changes: &mut Changes) -> Result<Resharded, Failure> {
    let ReshardJob { target, wanted, survey, new, is_checked, json, .. } = job;
    let name = wanted.name;
    let number = target.begin_successor(name, &job.settings(), false).await?;
    changes.announce(&format!("pausing keyspace {name}"));
    let paused = Instant::now();
    let shards = target.freeze(name, number).await?;

    let progress = Progress::counting("read", "keys", Some(survey.size().0.keys), json);
    let input =
        frozen::save(&target.client().keyspace(name), survey.endpoints.clone(), &shards, &progress).await;
    progress.finish();
    let (input, mut planner) = (input?, Planner::new(WantedShards { hash: Some(new.hash), ..wanted }));
    let mut verified = check::verify(&input, json, |found, contents| planner.add(found, contents)).await?;
    let plan = planner.finish(&mut verified)?;
    let Some((plan, moves)) = plan.as_ref().and_then(|plan| Some((plan, plan.moves.as_ref()?))) else {
        return Err(Failure::error(format!("another command has changed the shards of keyspace {name}")));
    };
    // The copies are complete, so no offset has to move back.
    verified.contents.keyspaces[0].shards.iter_mut().for_each(|shard| shard.local = None);
    let (saved, details) = (&verified.contents.keyspaces[0], &verified.details[name]);
    if is_checked {
        survey.check_space(&plan.content, saved)?;
    }
    // The first sentence only repeats the command.
    changes.add(plan.changes.iter().skip(1).cloned());

    let chosen = [KeyspaceRestore { content: &plan.content, saved, details, name }];
    let progress = Progress::of_bytes("write", details.bytes * moves.passes().len() as u64, json);
    let sent = Transfer::new(target, &chosen, UserRules::default(), changes)
        .send_moved(&input, moves, &progress)
        .await;
    progress.finish();
    sent?;

    Ok(Resharded {
        keys: verified.contents.keys(),
        streams: details.streams.len() as u64,
        idempotency_keys: plan.content.shards[0].once,
        pause: paused.elapsed(),
    })
}
