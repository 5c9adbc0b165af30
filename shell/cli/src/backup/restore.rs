//! `quorate restore`: the file is verified, then every keyspace is prepared, then the sections are sent.

use std::time::Instant;

use backup::{Contents, KeyspaceContent, Kind, Row, Shard};
use serde_json::json;
use tokio::{signal, task::JoinSet};

use super::{
    PATIENCE,
    check::{self, Input},
    omissions,
    target::Target,
};
use crate::{
    args::Restore,
    failure::{Failure, note},
    output::say,
    tree::progress::Progress,
};

/// Sections of rows that are sent concurrently, since their order is irrelevant.
const AT_ONCE: usize = 8;

/// A keyspace that is being restored, with its progress.
struct KeyspaceRestore<'a> {
    content: &'a KeyspaceContent,
    /// Its name in the target cluster.
    name: String,
    keys: u64,
    /// Keys whose values exceed a limit, each with the reason.
    skipped: Vec<String>,
}

impl KeyspaceRestore<'_> {
    fn all_keys(&self) -> u64 {
        self.content.shards.iter().map(|shard| shard.keys).sum()
    }
}

/// Result of one section of rows.
struct SectionResult {
    /// Position of its keyspace among the chosen keyspaces.
    place: usize,
    /// Number of its keys, including the skipped keys.
    keys: u64,
    skipped: Vec<String>,
}

/// Runs `quorate restore`.
///
/// # Errors
/// If the file is not a complete backup, a keyspace has other data, a value exceeds a limit, or the cluster does not
/// respond. The error says what was restored.
pub async fn run(args: Restore, json: bool) -> Result<(), Failure> {
    let started = Instant::now();
    let mut input = Input::open(&args.file)?;
    let contents = input.verify()?;
    let mut chosen = choose(&contents, &args)?;
    if args.dry_run {
        check::print(&input, &contents, json);
        return Ok(());
    }
    let client = args.connection.client_within(args.connection.timeout().max(PATIENCE))?;
    let mut start = contents.start.clone().unwrap_or_default();
    if let Some(only) = args.connection.named_keyspace() {
        start.omissions.retain(|omission| omission.keyspace == only);
    }
    let target = Target::new(client, &start.id, args.replace);
    let wanted: Vec<_> = chosen.iter().map(|chosen| (chosen.content, chosen.name.as_str())).collect();
    let mut notes = target.prepare(&wanted).await?;
    if args.name.is_some() && chosen.iter().any(|chosen| chosen.content.users) {
        notes.push(
            "the users of the etcd API were not restored, since --as gives the keyspace another name".into(),
        );
    }
    if !json {
        omissions::print(&start);
    }
    let progress =
        Progress::counting("restore", "keys", Some(chosen.iter().map(KeyspaceRestore::all_keys).sum()), json);
    let sent = tokio::select! {
        sent = send(input.rewound()?, &target, &mut chosen, args.name.is_none(), &progress) => sent,
        _ = signal::ctrl_c() => Err(Failure::error("interrupted")),
    };
    progress.finish();
    notes.extend(sent.map_err(|failure| stopped(failure, &chosen))?);
    for chosen in &chosen {
        target.finish(&chosen.name).await.map_err(|failure| stopped(failure, &[]))?;
    }
    let (keyspaces, keys) = (chosen.len(), chosen.iter().map(|chosen| chosen.keys).sum::<u64>());
    let skipped = chosen
        .iter()
        .flat_map(|chosen| chosen.skipped.iter().map(|key| format!("keyspace {}, key {key}", chosen.name)));
    let skipped: Vec<String> = skipped.collect();
    if !skipped.is_empty() {
        let lines = [&skipped[..], &notes].concat().join("\n  ");
        let message = format!(
            "restored {keys} keys, but not {} whose values have merged beyond a limit:\n  {lines}",
            skipped.len()
        );
        return Err(Failure::error(message).next(
            "all other keys are ready for use; write the listed keys again, with values within the limits",
        ));
    }
    let seconds = started.elapsed().as_secs_f64();
    if json {
        let names: Vec<&str> = chosen.iter().map(|chosen| chosen.name.as_str()).collect();
        say!(
            "{}",
            json!({
                "event": "restored", "keyspaces": names, "keys": keys, "notes": notes, "seconds": seconds,
                "omitted": omissions::json(&start),
            })
        );
    } else {
        notes.iter().for_each(|text| note(text, None));
        say!("restored {keyspaces} keyspaces with {keys} keys in {seconds:.1} s");
        say!("{}", omissions::ALWAYS_OMITTED);
    }
    Ok(())
}

fn choose<'a>(contents: &'a Contents, args: &Restore) -> Result<Vec<KeyspaceRestore<'a>>, Failure> {
    let only = &args.connection.keyspace;
    let wanted = contents.keyspaces.iter().filter(|content| only.is_empty() || content.name == *only);
    let named = |content: &'a KeyspaceContent| {
        let name = args.name.clone().unwrap_or_else(|| content.name.clone());
        KeyspaceRestore { content, name, keys: 0, skipped: Vec::new() }
    };
    let chosen: Vec<_> = wanted.map(named).collect();
    if chosen.is_empty() {
        let names: Vec<&str> = contents.keyspaces.iter().map(|content| content.name.as_str()).collect();
        return Err(Failure::error(format!("the backup has no keyspace {only:?}"))
            .next(format!("it has: {}", names.join(", "))));
    }
    Ok(chosen)
}

/// Sends all sections of the chosen keyspaces. Returns notes for the user.
async fn send(
    mut input: Input,
    target: &Target,
    chosen: &mut [KeyspaceRestore<'_>],
    users: bool,
    progress: &Progress,
) -> Result<Vec<String>, Failure> {
    let (mut at, mut notes) = (None, Vec::new());
    let mut under_way = JoinSet::<Result<SectionResult, Failure>>::new();
    loop {
        let found = input.take()?;
        let kind = found.as_ref().map(|found| found.section.kind());
        // Sections of rows are sent concurrently. Any other section is sent after all earlier ones.
        while under_way.len() >= AT_ONCE || kind != Some(Kind::Rows) && !under_way.is_empty() {
            let done =
                under_way.join_next().await.expect("some are under way").expect("sending does not panic");
            let SectionResult { place, keys, skipped } = done?;
            chosen[place].keys += keys.saturating_sub(skipped.len() as u64);
            chosen[place].skipped.extend(skipped);
            progress.add_paths(keys);
        }
        let Some(found) = found else { return Ok(notes) };
        if found.section.kind() == Kind::Shard {
            let head: Shard = found.section.record().map_err(|error| Failure::error(error.to_string()))?;
            let place = chosen.iter().position(|chosen| chosen.content.name == head.keyspace);
            at = place.map(|place| (place, head.shard));
        }
        let Some((place, shard)) = at else { continue };
        let name = &chosen[place].name;
        match found.section.kind() {
            Kind::Start | Kind::End => {}
            Kind::Users if !users => {}
            Kind::Users => notes.extend(target.users(name, found.bytes).await?),
            Kind::Rows => {
                progress.add_bytes(found.bytes.len() as u64);
                let keys = found.section.records::<Row>().count() as u64;
                let (target, name) = (target.clone(), name.clone());
                under_way.spawn(async move {
                    Ok(SectionResult { place, keys, skipped: target.rows(&name, shard, found.bytes).await? })
                });
            }
            _ => target.section(name, shard, found.bytes).await?,
        }
    }
}

/// Adds the progress so far to a failure.
fn stopped(failure: Failure, chosen: &[KeyspaceRestore<'_>]) -> Failure {
    let states = chosen.iter().map(|chosen| match (chosen.keys, chosen.all_keys()) {
        (keys, all) if keys < all => format!("{} has at least {keys} of {all} keys", chosen.name),
        _ => format!("{} has all keys", chosen.name),
    });
    let states: Vec<String> = states.collect();
    let done = if states.is_empty() { "all keys are restored".to_owned() } else { states.join(", ") };
    Failure { message: format!("the restore stopped: {}; {done}", failure.message), ..failure }
        .next("run the same command again, without --replace: it continues")
}
