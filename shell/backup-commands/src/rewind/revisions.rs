//! The revisions between which each shard is rewound.

use cli_support::{
    args::units::rfc3339,
    client::{Call, CallError},
    failure::{Failure, note},
    provisional::words::counted,
};
use quorate::{Keyspace, api::rewind::RevisionAtTime};

use crate::args::Rewind;

/// The two revisions of one shard.
#[derive(Clone, Copy, Debug)]
pub struct ShardSpan {
    /// The revision whose values the keys get.
    pub to: u64,
    /// The revision whose differences are shown; `None` until the first page is read.
    pub from: Option<u64>,
    /// With `--to`: the revision `to` has every write from before this time.
    pub as_of_ms: Option<u64>,
    /// With `--to`: whether a wall clock jumped back over the time.
    pub is_ambiguous: bool,
}

impl ShardSpan {
    /// The later revision, once the differences are shown.
    pub fn shown(&self) -> u64 {
        self.from.expect("the first page of each shard has fixed it")
    }
}

/// The revisions of each shard that the flags select.
pub async fn resolve(
    args: &Rewind,
    keyspace: &Keyspace,
    shards: u32,
    json: bool,
) -> Result<Vec<ShardSpan>, Failure> {
    for (flag, revisions) in [
        ("--to-revision", &args.to_revision),
        ("--from-revision", &args.from_revision),
        ("--undo-of", &args.undo_of),
    ] {
        if ![0, shards as usize].contains(&revisions.len()) {
            let (has, given) = (counted(shards.into(), "shard"), counted(revisions.len() as u64, "revision"));
            return Err(Failure::usage(format!(
                "the keyspace has {has}, and {flag} has {given}; nothing was changed"
            ))
            .next("give one revision for each shard, separated by commas, or use --to TIME"));
        }
    }
    let span = |shard: usize, to: u64| ShardSpan {
        to,
        from: args.from_revision.get(shard).copied(),
        as_of_ms: None,
        is_ambiguous: false,
    };
    let Some(at_ms) = args.to else {
        return Ok(args.to_revision.iter().enumerate().map(|(shard, to)| span(shard, *to)).collect());
    };
    if shards > 1 && !args.accept_partial && crate::backup::is_crossed(keyspace).await.map_err(unreadable)? {
        let risk =
            "the keyspace has had transactions across shards, and a time can fall between the parts of one";
        let step =
            "use --to-revision with the position of a strong list, which is exact, or add --accept-partial";
        if !args.dry_run {
            return Err(Failure::usage(format!("{risk}; nothing was changed")).next(step));
        }
        if !json {
            note(risk, Some(step));
        }
    }
    let mut found = Vec::new();
    for shard in 0..shards {
        found.push(keyspace.revision_at(at_ms, shard).send().await.map_err(unreadable)?.into_result());
    }
    // If any shard recorded marks at that time, all did. A shard whose first mark is later had no write in between.
    if found.iter().all(|shard| shard.as_of_ms.is_none()) {
        return Err(before_marks(at_ms, &found));
    }
    if !json && found.iter().any(|shard| shard.ambiguous) {
        note(
            "a leader's wall clock jumped back over this time; the rewind uses its first occurrence",
            Some("check the differences, or use --to-revision"),
        );
    }
    let spans = found.iter().enumerate().map(|(shard, found)| ShardSpan {
        as_of_ms: found.as_of_ms,
        is_ambiguous: found.ambiguous,
        ..span(shard, found.revision)
    });
    Ok(spans.collect())
}

/// The failure of a read before the first write.
pub fn unreadable(error: CallError) -> Failure {
    let failure = Failure::from(error);
    let failure = Failure { message: format!("{}; nothing was changed", failure.message), ..failure };
    match failure.code.as_deref() {
        Some("COMPACTED") => failure.next(
            "rewind to a later point, or restore a backup; history_ttl_s sets how long history is kept",
        ),
        _ => failure,
    }
}

fn before_marks(at_ms: u64, found: &[RevisionAtTime]) -> Failure {
    let Some(first_ms) = found.iter().filter_map(|shard| shard.first_mark_ms).min() else {
        return Failure::error(
            "the keyspace has no time marks, since nothing was written with one; nothing was changed",
        )
        .next("use --to-revision");
    };
    let (time, first) = (rfc3339(at_ms), rfc3339(first_ms));
    let revisions = list(found.iter().map(|shard| shard.revision));
    Failure::error(format!("{time} is before the keyspace's first time mark, {first}; nothing was changed"))
        .next(format!("use a later time; --to-revision {revisions} is the state just before the first mark"))
}

/// One revision for each shard, as the flags take them.
pub fn list(revisions: impl Iterator<Item = u64>) -> String {
    revisions.map(|revision| revision.to_string()).collect::<Vec<_>>().join(",")
}
