//! Commands that manage consumer groups: `groups`, `lag`, `reset` and `delete-group`.

use std::collections::{BTreeMap, BTreeSet};

use cli_support::streams::{CommandKeyspace, all_pages, check_available};
use quorate::{
    Keyspace, Read,
    streams::{GroupState, Start, Stream},
};
use serde_json::{Value, json};

use crate::{
    args::{
        Connection,
        stream::{DeleteGroup, NamedGroup, Reset},
    },
    failure::{Exit, Failure, note},
    jobs::next_command,
    keyspaces::confirm,
    output::{self, cell, print_result, readable, readable_seconds},
    provisional::words,
};

pub async fn list(connection: &Connection, json: bool) -> Result<(), Failure> {
    let remote = CommandKeyspace::of(connection)?;
    let (mut documents, mut rows) = (Vec::new(), Vec::new());
    let mut unavailable = BTreeMap::new();
    for group in all_pages(&remote.keyspace, Keyspace::groups).await? {
        // The group may have been deleted after it was listed.
        let Some(state) = remote.group_state(&remote.keyspace.group(&group.name)).await? else { continue };
        unavailable
            .extend(state.unavailable.iter().map(|it| ((it.stream.clone(), it.partition), it.clone())));
        let mut streams: BTreeSet<&str> = state.partitions.iter().map(|progress| &*progress.stream).collect();
        streams.extend(state.unavailable.iter().map(|lacking| &*lacking.stream));
        let mut document = with_lag(json!(group), &state);
        document["streams"] = json!(streams);
        documents.push(document);
        let members = cell((group.kind != "native" || group.members > 0).then_some(group.members));
        let (name, streams) = (readable(group.name.as_bytes()), Vec::from_iter(streams).join(","));
        let kind = if group.shared { "shared".to_owned() } else { group.kind };
        rows.push([name, kind, members, streams, state.lag().to_string(), behind(state.lag_ms())]);
    }
    let table = output::table(["GROUP", "KIND", "MEMBERS", "STREAMS", "LAG", "BEHIND"], rows);
    print_result(json, &json!({"groups": documents}), table);
    check_available(&Vec::from_iter(unavailable.into_values()))
}

pub async fn lag(args: &NamedGroup, json: bool) -> Result<(), Failure> {
    let remote = CommandKeyspace::of(&args.connection)?;
    let state = remote.read(remote.keyspace.group(&args.group).describe().partial()).await?;
    let rows = state.partitions.iter().map(|progress| {
        [
            progress.stream.clone(),
            progress.partition.to_string(),
            cell(progress.committed),
            progress.high_watermark.to_string(),
            progress.lag.to_string(),
            behind(progress.lag_ms),
            cell(progress.owner.as_ref().map(|owner| readable(owner.as_bytes()))),
            progress.attempts.to_string(),
            cell(progress.committed_at_ms.map(words::time)),
        ]
    });
    let header =
        ["STREAM", "PARTITION", "COMMITTED", "END", "LAG", "BEHIND", "OWNER", "ATTEMPTS", "LAST COMMIT"];
    print_result(json, &with_lag(json!(state), &state), output::table(header, rows));
    if state.group.shared && !json {
        let show = next_command(&args.connection, "show", &args.group, "");
        let message = "the group is shared, so LAG also counts finished jobs above the oldest unfinished job";
        note(message, Some(&format!("count the jobs with {show}")));
    }
    check_available(&state.unavailable)
}

pub async fn reset(args: &Reset, json: bool) -> Result<(), Failure> {
    let (remote, stream) = CommandKeyspace::with_stream(&args.named)?;
    let mut offsets = resolve(&remote, &stream, args).await?;
    let (group, name) = (remote.keyspace.group(&args.group), &args.named.stream);
    let state = remote.group_state(&group).await?;
    if let (Some(state), Start::Earliest, None, false) = (&state, args.to, args.partition, args.backwards) {
        keep_progress(&mut offsets, state, name);
    }
    if args.dry_run {
        check(&remote, &stream, args, state.as_ref(), &offsets).await?;
    }
    let is_new = state.is_none();
    let receipt = match (args.dry_run, args.backwards) {
        (true, _) => None,
        (false, true) => Some(remote.change(group.rewind(name, offsets.clone())).await?.receipt),
        (false, false) => Some(remote.change(group.advance(name, offsets.clone())).await?.receipt),
    };
    let verb = if args.dry_run { "would continue" } else { "continues" };
    let (lines, offsets): (Vec<String>, Vec<Value>) = offsets
        .into_iter()
        .map(|(partition, next)| {
            let line = format!("partition {partition} {verb} at offset {next}");
            (line, json!({"stream": name, "partition": partition, "next": next}))
        })
        .unzip();
    let document =
        json!({"offsets": offsets, "new_group": is_new, "dry_run": args.dry_run, "receipt": receipt});
    print_result(json, &document, lines.join("\n"));
    if is_new && !json {
        note(
            &format!("{:?} is a new group", args.group),
            Some("if the name is wrong, see `quorate stream groups`"),
        );
    }
    Ok(())
}

pub async fn delete(args: &DeleteGroup, json: bool) -> Result<(), Failure> {
    let name = &args.named.group;
    if !args.yes {
        confirm("group", name, "offsets")?;
    }
    let remote = CommandKeyspace::of(&args.named.connection)?;
    let result = remote.change(remote.keyspace.group(name).delete()).await?;
    print_result(json, &result, format!("deleted group {} with all its offsets", readable(name.as_bytes())));
    Ok(())
}

/// Lets a reset pass removed records: if the group is behind the start of a partition, its partitions that are ahead
/// of their new offsets are left alone.
fn keep_progress(offsets: &mut Vec<(u32, u64)>, group: &GroupState, stream: &str) {
    let partitions = || group.partitions.iter().filter(|at| at.stream == stream);
    if partitions().any(|at| at.committed.unwrap_or(0) < at.start) {
        let committed =
            BTreeMap::from_iter(partitions().filter_map(|at| Some((at.partition, at.committed?))));
        offsets
            .retain(|(partition, next)| committed.get(partition).is_none_or(|committed| committed <= next));
    }
}

/// The partitions of a reset, each with the offset that `--to` stands for.
async fn resolve(
    remote: &CommandKeyspace,
    stream: &Stream,
    args: &Reset,
) -> Result<Vec<(u32, u64)>, Failure> {
    if let Start::Offset(offset) = args.to {
        return Ok(vec![(remote.one_partition(stream, args.partition).await?, offset)]);
    }
    let partitions = match args.partition {
        Some(partition) => vec![partition],
        None => {
            let state = remote.read(stream.describe().read(Read::Strong)).await?;
            state.partitions.iter().map(|bounds| bounds.partition).collect()
        }
    };
    let mut offsets = Vec::new();
    for partition in partitions {
        let page = remote.read(stream.fetch(partition, args.to).max(1).read(Read::Strong)).await?;
        offsets.push((partition, page.records.first().map_or(page.next, |record| record.offset)));
    }
    Ok(offsets)
}

/// Fails a dry run if the node would reject the reset. An open Kafka transaction is not visible here.
async fn check(
    remote: &CommandKeyspace,
    stream: &Stream,
    args: &Reset,
    group: Option<&GroupState>,
    offsets: &[(u32, u64)],
) -> Result<(), Failure> {
    if group.is_some_and(|group| group.group.members > 0) {
        let busy = Failure::new(Exit::Conflict, "the group has members");
        return Err(busy.next("stop the group's Kafka clients first, or use another group"));
    }
    let mut state = remote.read(stream.describe().partial().read(Read::Strong)).await?;
    let unread =
        group.iter().flat_map(|group| &group.unavailable).filter(|it| it.stream == args.named.stream);
    for mut lacking in [std::mem::take(&mut state.unavailable), unread.cloned().collect()] {
        lacking.retain(|it| args.partition.is_none_or(|only| only == it.partition));
        check_available(&lacking)?;
    }
    let ends =
        BTreeMap::from_iter(state.partitions.iter().map(|bounds| (bounds.partition, bounds.high_watermark)));
    let progress =
        group.iter().flat_map(|group| &group.partitions).filter(|at| at.stream == args.named.stream);
    let committed: BTreeMap<u32, u64> =
        progress.filter_map(|at| Some((at.partition, at.committed?))).collect();
    for &(partition, next) in offsets {
        let show = "`quorate stream show` lists the partitions and their offsets";
        let Some(&end) = ends.get(&partition) else {
            return Err(Failure::error(format!("the stream has no partition {partition}")).next(show));
        };
        if next > end {
            let message = format!("offset {next} is beyond the end of partition {partition}, which is {end}");
            return Err(Failure::error(message).next(show));
        }
        if let Some(committed) =
            committed.get(&partition).filter(|committed| next < **committed && !args.backwards)
        {
            let message =
                format!("offset {next} is before the group's offset {committed} in partition {partition}");
            return Err(
                Failure::new(Exit::Conflict, message).next("add --backwards to process the records again")
            );
        }
    }
    Ok(())
}

fn with_lag(mut document: Value, state: &GroupState) -> Value {
    (document["lag"], document["lag_ms"]) = (state.lag().into(), state.lag_ms().into());
    document
}

fn behind(lag_ms: Option<u64>) -> String {
    cell(lag_ms.map(|ms| readable_seconds(ms / 1_000)))
}
