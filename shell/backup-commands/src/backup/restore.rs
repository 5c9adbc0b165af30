//! `quorate restore`: the backup is verified, then every keyspace is prepared, then the sections are sent.

use std::time::Instant;

use backup::{Kind, Section, Shard, Subject, Window, state_records::Reservation};
use bytes::Bytes;
use cli_support::{
    failure::{Exit, Failure, note},
    output::say,
    progress::Progress,
    provisional::words::{command, counted},
};
use keyspace::reshard::{Census, Pass, RoutedSection, Router};
use serde_json::json;
use tokio::task::{JoinSet, yield_now};

use super::{
    PATIENCE,
    caveats::{CLUSTER_STATE_NOUNS, Caveats},
    changes::Changes,
    check::{self, VerifiedBackup},
    input::Input,
    partial, paxos_floors,
    prepare::{KeyspaceRestore, prepare},
    reshard::{KeyspaceFilter, NodeSurvey, Planner, Resharding, WantedShards, unsortable},
    restrictions::{RestoredAccess, Restrictions},
    target::Target,
    withheld::WithheldAmount,
};
use crate::args::Restore;

/// The note of a restore that has changed the cluster's access control.
const CREDENTIALS_NOTE: &str = "the backup's passwords and tokens apply from now on, so yours may no longer work; if \
    no administrator can log in, run `quorate access recover --data-dir DIR` on a node's machine";

/// Result of a section that was sent concurrently.
struct SectionResult {
    /// Position of its keyspace among the chosen keyspaces.
    place: usize,
    /// Number of its keys, including the skipped keys.
    keys: u64,
    skipped: Vec<String>,
}

/// The choices that decide which users a restore sends.
#[derive(Clone, Copy)]
struct UserRules {
    is_whole_cluster: bool,
    is_renamed: bool,
    keeps_users: bool,
}

/// The sections of a backup on their way into the cluster.
struct Transfer<'a> {
    target: &'a Target,
    chosen: &'a [KeyspaceRestore<'a>],
    users: UserRules,
    under_way: JoinSet<Result<SectionResult, Failure>>,
    /// The window of the sections that are under way.
    window: Option<Window>,
    /// Number of restored keys of each chosen keyspace.
    keys: Vec<u64>,
    /// Keys whose values exceed a limit, each with the reason.
    skipped: Vec<String>,
    /// The parts of reservations that stay subtracted from their counters.
    withheld: Vec<WithheldAmount>,
    /// Sentences about the users and functions that the restore should have brought back.
    gaps: Vec<String>,
    /// Sentences for the user.
    notes: Vec<String>,
    changes: &'a mut Changes,
    access: RestoredAccess,
    /// Whether the keyspaces have all their sections.
    is_ending: bool,
    /// Whether the sections were sorted into other shards.
    is_moved: bool,
    /// The time at which the backup began. It stands in for the times that keys of older releases lack.
    saved_ms: Option<u64>,
}

/// Runs `quorate restore`.
///
/// # Errors
/// If the backup is not complete, a keyspace has other data, a value exceeds a limit, or the cluster does not
/// respond. The error says what was restored.
pub async fn run(args: Restore, json: bool) -> Result<(), Failure> {
    let mut changes = Changes::new(json);
    restore(args, json, &mut changes).await.map_err(|failure| changes.added_to(failure))
}

async fn restore(args: Restore, json: bool, changes: &mut Changes) -> Result<(), Failure> {
    let started = Instant::now();
    let wanted = WantedShards::of(&args)?;
    let mut planner = wanted.map(Planner::new);
    let input = Input::open(&args.location, args.connection.named_keyspace(), json).await?;
    let mut verified = check::verify(&input, json, |found, contents| {
        planner.as_mut().map_or(Ok(()), |planner| planner.add(found, contents))
    })
    .await?;
    let missing = verified.stopped_shards(args.connection.named_keyspace());
    partial::check_accepted(&input.name, &missing, args.partial)?;
    if !args.accept_partial && !args.dry_run {
        super::cut::check_whole(&input.name, &verified.contents, args.connection.named_keyspace())?;
    }
    let connect = || args.connection.client_within(args.connection.timeout().max(PATIENCE));
    let survey = match wanted.filter(|_| !args.dry_run) {
        Some(wanted) => Some(NodeSurvey::of(&connect()?, wanted.name).await?),
        None => None,
    };
    let resharding = planner.map_or(Ok(None), |planner| planner.finish(&mut verified))?;
    let resharding = resharding.as_ref();
    let chosen = choose(&verified, &args, resharding)?;
    if args.dry_run {
        check::print(&input, &verified, json);
        if let Some(plan) = resharding {
            plan.print(json);
        }
        return Ok(());
    }
    if let (Some(survey), Some(_), [KeyspaceRestore { content, saved, .. }]) =
        (&survey, resharding, &chosen[..])
    {
        // Only the copies of idempotency keys make the keyspace larger than an ordinary restore would.
        if content.shards.len() > 1 && content.shards[0].once > 0 {
            survey.check_space(content, saved)?;
        }
        changes.add(survey.later_writes(saved).filter(|_| args.replace && args.name.is_none()));
    }
    let client = connect()?;
    let only = args.connection.named_keyspace();
    let id = verified.contents.start.as_ref().map(|start| start.id.clone()).unwrap_or_default();
    let id = resharding.map(|plan| plan.restore_id(&id)).unwrap_or(id);
    if args.replace {
        input.check_choice(&client).await?;
        if !missing.is_empty() {
            let lacking = chosen.iter().filter(|chosen| missing.contains_key(&chosen.content.name));
            partial::check_absent(&client, &Vec::from_iter(lacking.map(|chosen| chosen.name))).await?;
        }
    }
    let restrictions = Restrictions::of(&client).await?;
    let target = Target::new(client, &id, args.replace)
        .without_standby(args.without_standby)
        .replacing_users(args.replace_users);
    let has_cluster_state = !verified.cluster_kinds.is_empty();
    let cluster_kinds = verified.cluster_kinds.iter().copied().filter(|_| only.is_none()).collect();
    let sends_users = has_cluster_state && only.is_none() && !args.keep_users;
    restrictions.check_root(&cluster_kinds, args.keep_users)?;
    if args.replace {
        let survey = NodeSurvey::of(target.client(), chosen[0].name).await?;
        survey.check_replacement(&chosen, restrictions.is_audited)?;
    }
    if chosen.iter().any(|it| restrictions.exposes(it.content, verified.contents.cluster)) {
        Box::pin(restrictions.check_closed(&target, sends_users)).await?;
    }
    let start = verified.contents.start.as_ref().filter(|_| args.name.is_none());
    let (mut notes, mut interruption) =
        match prepare(&target, &chosen, cluster_kinds, start, &restrictions, changes, json).await {
            Ok(prepared) => prepared,
            Err(failure) => return Err(target.abandon(failure).await),
        };
    changes.add(resharding.iter().flat_map(|plan| plan.changes.clone()));
    notes.extend(input.notes.clone());
    if has_cluster_state && only.is_some() {
        notes.push(format!("{CLUSTER_STATE_NOUNS} were not restored, since --keyspace selects one keyspace"));
    }
    let caveats = Caveats::of(&verified.contents, only);
    if !json {
        caveats.print();
    }
    if !sends_users {
        for KeyspaceRestore { content, name, .. } in &chosen {
            changes.add(restrictions.lost(content, verified.contents.cluster, name, RestoredAccess::Nothing));
        }
    }
    let users = UserRules {
        is_whole_cluster: only.is_none(),
        is_renamed: args.name.is_some(),
        keeps_users: args.keep_users,
    };
    let saved_ms = verified.contents.start.as_ref().map(|start| start.wall_ms).filter(|wall_ms| *wall_ms > 0);
    let mut transfer = Transfer { notes, saved_ms, ..Transfer::new(&target, &chosen, users, changes) };
    let moves = resharding.and_then(|plan| plan.moves.as_ref());
    let passes = moves.map_or(1, |moves| moves.passes().len() as u64);
    let progress =
        Progress::of_bytes("restore", chosen.iter().map(|chosen| chosen.details.bytes * passes).sum(), json);
    let sending = Box::pin(async {
        for chosen in &chosen {
            transfer.notes.extend(paxos_floors::raise(&target, chosen).await?);
        }
        match moves {
            Some(moves) => transfer.send_moved(&input, moves, &progress).await,
            None => transfer.send(&input, &progress).await,
        }
    });
    let sent = interruption.guard(sending).await;
    progress.finish();
    // After a failure too, since the keys are restored before the users.
    if sends_users {
        for KeyspaceRestore { content, name, .. } in &chosen {
            transfer.changes.add(restrictions.lost(
                content,
                verified.contents.cluster,
                name,
                transfer.access,
            ));
        }
    }
    if let Err(failure) = sent {
        return Err(target.abandon(transfer.stopped(target.cause_of(failure).await)).await);
    }
    let Transfer { keys, skipped, withheld, gaps, mut notes, changes, .. } = transfer;
    let keys: u64 = keys.iter().sum();
    notes.extend(chosen.iter().flat_map(|chosen| provisional_notes(chosen, &withheld)));
    if !skipped.is_empty() {
        let lines = [&skipped[..], &gaps, &notes].concat().join("\n  ");
        let message = format!(
            "restored {keys} keys, but not {} whose values have merged beyond a limit:\n  {lines}",
            skipped.len()
        );
        return Err(Failure::error(message).next(
            "all other keys are ready for use; write the listed keys again, with values within the limits",
        ));
    }
    if !gaps.is_empty() {
        let lines = [gaps, notes].concat().join("\n  ");
        return Err(Failure::error(format!("restored {keys} keys, but not the whole backup:\n  {lines}"))
            .next(
                "the keys are ready for use; remove the obstacles, and run the command again with --replace",
            ));
    }
    let seconds = started.elapsed().as_secs_f64();
    let streams: u64 = chosen.iter().map(|chosen| chosen.details.streams.len() as u64).sum();
    let groups: u64 = chosen.iter().map(|chosen| chosen.details.groups.len() as u64).sum();
    if json {
        let names: Vec<&str> = chosen.iter().map(|chosen| chosen.name).collect();
        let withheld: Vec<_> = withheld.iter().map(WithheldAmount::json).collect();
        let event = json!({
            "event": "restored", "keyspaces": names, "keys": keys, "streams": streams, "groups": groups,
            "withheld": withheld, "notes": notes, "changes": changes.lines(), "seconds": seconds,
            "missing_shards": missing,
        });
        say!("{}", caveats.added_to(event));
    } else {
        notes.iter().for_each(|text| note(text, None));
        let keyspaces = counted(chosen.len() as u64, "keyspace");
        let (keys, streams) = (counted(keys, "key"), counted(streams, "stream"));
        say!("restored {keyspaces} with {keys} and {streams} in {seconds:.1} s");
    }
    Ok(())
}

fn choose<'a>(
    verified: &'a VerifiedBackup,
    args: &'a Restore,
    resharding: Option<&'a Resharding>,
) -> Result<Vec<KeyspaceRestore<'a>>, Failure> {
    let (only, all) = (&args.connection.keyspace, &verified.contents.keyspaces);
    let wanted = all.iter().filter(|content| only.is_empty() || content.name == *only);
    let chosen = wanted.map(|content| KeyspaceRestore {
        content: resharding.map_or(content, |plan| &plan.content),
        saved: content,
        details: &verified.details[&content.name],
        name: args.name.as_deref().unwrap_or(&content.name),
    });
    let chosen: Vec<_> = chosen.collect();
    if chosen.is_empty() {
        let names: Vec<&str> = all.iter().map(|content| content.name.as_str()).collect();
        return Err(Failure::error(format!("the backup has no keyspace {only:?}"))
            .next(format!("it has: {}", names.join(", "))));
    }
    Ok(chosen)
}

/// Describes the effect of a restore on a keyspace's reservations and pending writes.
fn provisional_notes(
    KeyspaceRestore { content, name, .. }: &KeyspaceRestore<'_>,
    withheld: &[WithheldAmount],
) -> Vec<String> {
    let mut notes: Vec<String> =
        withheld.iter().filter(|amount| amount.keyspace == *name).map(WithheldAmount::note).collect();
    let saved: u64 = content.shards.iter().map(|shard| shard.state.reservations).sum();
    let reservations = saved.saturating_sub(notes.len() as u64);
    let pending: u64 = content.shards.iter().map(|shard| shard.state.pending_writes).sum();
    if reservations > 0 {
        let reservations = counted(reservations, "reservation");
        notes.push(format!(
            "keyspace {name}: the unspent amounts of {reservations} were returned to their counters"
        ));
    }
    if pending > 0 {
        let (writes, list) = (counted(pending, "pending write"), command(name, "differences"));
        notes.push(format!(
            "keyspace {name}: the restore reconciled {writes}; {list} lists refused and held writes"
        ));
    }
    notes
}

impl<'a> Transfer<'a> {
    fn new(
        target: &'a Target,
        chosen: &'a [KeyspaceRestore<'a>],
        users: UserRules,
        changes: &'a mut Changes,
    ) -> Transfer<'a> {
        Transfer {
            target,
            chosen,
            users,
            under_way: JoinSet::new(),
            window: None,
            keys: vec![0; chosen.len()],
            skipped: Vec::new(),
            withheld: Vec::new(),
            gaps: Vec::new(),
            notes: Vec::new(),
            changes,
            access: RestoredAccess::Nothing,
            is_ending: false,
            is_moved: false,
            saved_ms: None,
        }
    }

    /// Restores the chosen keyspaces, and then the state of the whole cluster.
    async fn send(&mut self, input: &Input, progress: &Progress) -> Result<(), Failure> {
        let (mut reader, mut at) = (input.sections()?, None);
        let mut cluster_state = Vec::new();
        while let Some(found) = reader.take().await? {
            let kind = found.section.kind();
            if kind == Kind::Shard {
                let head: Shard =
                    found.section.record().map_err(|error| Failure::error(error.to_string()))?;
                let place = self.chosen.iter().position(|chosen| chosen.content.name == head.keyspace);
                at = place.map(|place| (place, head.shard));
            }
            if kind.is_cluster() && self.users.is_whole_cluster {
                cluster_state.push((kind, found.bytes));
            } else if let Some((place, shard)) = at {
                progress.add_bytes(found.bytes.len() as u64);
                self.send_section(place, shard, &found.section, found.bytes).await?;
            }
            if kind == Kind::ShardEnd {
                at = None;
            }
        }
        self.finish_keyspaces().await?;
        self.send_cluster_state(cluster_state).await
    }

    /// Restores the only chosen keyspace into other shards.
    async fn send_moved(
        &mut self,
        input: &Input,
        moves: &Census,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let KeyspaceRestore { content, details, name, .. } = self.chosen[0];
        self.is_moved = true;
        self.send_first(moves.first_sections()).await?;
        for &pass in moves.passes() {
            let (mut reader, mut filter) = (input.sections()?, KeyspaceFilter::new(&content.name));
            let mut router = Router::new(moves, pass);
            while let Some(found) = reader.take().await? {
                // A pass can read for long without a request, and must still notice a signal.
                yield_now().await;
                if !filter.admits(&found) {
                    continue;
                }
                progress.add_bytes(found.bytes.len() as u64);
                if (pass, found.section.kind()) == (Pass::First, Kind::Reservations) {
                    let saved = found.section.records::<Reservation>().flatten();
                    let rests = saved.filter_map(|saved| details.draws.rest_of(&saved));
                    self.withheld.extend(rests.map(|rest| WithheldAmount::of(rest, name, true)));
                }
                self.send_routed(router.add(&found.section).map_err(unsortable)?).await?;
            }
            self.send_routed(router.finish()).await?;
        }
        self.send_routed(moves.last_sections()).await?;
        self.finish_keyspaces().await
    }

    /// Each stream costs every shard several commits, so the shards after shard 0 get their streams side by side.
    async fn send_first(&mut self, sections: Vec<RoutedSection>) -> Result<(), Failure> {
        let (streams, others): (Vec<_>, Vec<_>) = sections
            .into_iter()
            .partition(|(shard, section)| *shard > 0 && section.kind().subject() == Subject::Streams);
        self.send_routed(others).await?;
        self.settle(0).await?;
        for own in streams.chunk_by(|one, next| one.0 == next.0).map(<[_]>::to_vec) {
            self.settle(Window::Rows.sections_max() - 1).await?;
            let (target, name) = (self.target.clone(), self.chosen[0].name.to_owned());
            self.under_way.spawn(async move {
                let mut skipped = Vec::new();
                for (shard, section) in own {
                    skipped.extend(target.section(&name, shard, section.encode().into()).await?);
                }
                Ok(SectionResult { place: 0, keys: 0, skipped })
            });
        }
        self.settle(0).await
    }

    async fn send_routed(&mut self, sections: Vec<RoutedSection>) -> Result<(), Failure> {
        for (shard, section) in sections {
            self.send_section(0, shard, &section, section.encode().into()).await?;
        }
        Ok(())
    }

    async fn finish_keyspaces(&mut self) -> Result<(), Failure> {
        self.settle(0).await?;
        self.is_ending = true;
        for chosen in self.chosen {
            self.target.finish(chosen.name).await?;
            self.target.switch(chosen.name, self.changes).await?;
        }
        Ok(())
    }

    /// Sends a section, whose encoding is `bytes`, once its window allows that.
    async fn send_section(
        &mut self,
        place: usize,
        shard: u32,
        section: &Section,
        bytes: Bytes,
    ) -> Result<(), Failure> {
        let (name, kind) = (self.chosen[place].name, section.kind());
        // The first stream was created after shard 0 was read, or the backup lacks shard 0.
        if kind.subject() == Subject::Streams && shard > 0 && self.chosen[place].details.streams.is_empty() {
            self.notes.extend((kind == Kind::Streams).then(|| {
                format!("keyspace {name}: not restored: the streams of shard {shard}, since the backup's list of streams is empty")
            }));
            return Ok(());
        }
        // Moved idempotency records have one age, so their order is irrelevant.
        let window = if self.is_moved && kind == Kind::Once { Some(Window::Rows) } else { kind.window() };
        let same = window.filter(|window| self.window == Some(*window));
        self.settle(same.map_or(0, |window| window.sections_max() - 1)).await?;
        self.window = window;
        if window.is_some() {
            let keys = section.keys();
            let dated =
                self.saved_ms.and_then(|saved_ms| backup::redis_records::with_time_of_day(section, saved_ms));
            let bytes = dated.map_or(bytes, |section| section.encode().into());
            let (target, name) = (self.target.clone(), name.to_owned());
            self.under_way.spawn(async move {
                Ok(SectionResult { place, keys, skipped: target.section(&name, shard, bytes).await? })
            });
        } else if kind == Kind::Reservations {
            let KeyspaceRestore { content, details, .. } = self.chosen[place];
            let local = content.shards.iter().find(|copy| copy.shard == shard && copy.local.is_some());
            let (sections, withheld) = details.draws.split(section, local.map(|copy| copy.node));
            self.withheld.extend(withheld.into_iter().map(|rest| WithheldAmount::of(rest, name, false)));
            for section in sections {
                self.target.section(name, shard, section.encode().into()).await?;
            }
        } else if kind == Kind::Offsets {
            let KeyspaceRestore { saved, details, .. } = self.chosen[place];
            let (sections, moves) = details.ends.clamp(section, saved);
            self.notes.extend(moves.iter().map(|moved| format!("keyspace {name}: {moved}")));
            for section in sections {
                self.target.section(name, shard, section.encode().into()).await?;
            }
        } else if kind != Kind::Users {
            let skipped = self.target.section(name, shard, bytes).await?;
            self.notes.extend(skipped.iter().map(|data| format!("keyspace {name}: not restored: {data}")));
        } else if self.users.is_renamed || self.users.keeps_users {
            let reason = if self.users.keeps_users {
                "--keep-users is given"
            } else {
                "--as gives the keyspace another name"
            };
            self.notes.push(format!(
"the users of the etcd API were not restored, since {reason}; they do not protect keyspace {name}"
));
        } else {
            match self.target.etcd_users(name, bytes, self.changes).await? {
                Some(skipped) => self.notes.extend(skipped),
                None => self.gaps.push(format!(
                    "keyspace {name}: only `root` restores the users of the etcd API; --keep-users leaves them out"
                )),
            }
        }
        Ok(())
    }

    /// Sends the sections of the whole cluster. The users are last, since they may end the caller's credential.
    async fn send_cluster_state(&mut self, mut sections: Vec<(Kind, Bytes)>) -> Result<(), Failure> {
        sections.sort_by_key(|(kind, _)| *kind == Kind::Access);
        sections.retain(|(kind, _)| {
            matches!(kind, Kind::LostWrites | Kind::Functions) || !self.users.keeps_users
        });
        for (kind, bytes) in sections {
            let earlier_changes = self.changes.lines().len();
            let Some(skipped) = self.target.cluster_section(kind, bytes, self.changes).await? else {
                self.gaps.push(format!("only `root` restores {CLUSTER_STATE_NOUNS}"));
                break;
            };
            if kind == Kind::Access {
                self.access =
                    if skipped.is_empty() { RestoredAccess::All } else { RestoredAccess::Protections };
                if skipped.is_empty() && self.changes.lines().len() > earlier_changes {
                    self.notes.push(CREDENTIALS_NOTE.to_owned());
                }
            }
            // A cluster keeps its own users on purpose, so that withdrawn credentials stay withdrawn.
            let lines = if kind == Kind::Functions { &mut self.gaps } else { &mut self.notes };
            lines.extend(skipped.iter().map(|data| format!("not restored: {data}")));
        }
        Ok(())
    }

    /// Waits until at most this many sections are under way.
    async fn settle(&mut self, remaining: usize) -> Result<(), Failure> {
        while self.under_way.len() > remaining
            && let Some(done) = self.under_way.join_next().await
        {
            let SectionResult { place, keys, skipped } = done.expect("sending does not panic")?;
            self.keys[place] += keys.saturating_sub(skipped.len() as u64);
            let name = self.chosen[place].name;
            self.skipped.extend(skipped.iter().map(|key| format!("keyspace {name}, key {key}")));
        }
        Ok(())
    }

    /// Adds the progress so far to a failure.
    fn stopped(&self, failure: Failure) -> Failure {
        let states = self.chosen.iter().zip(&self.keys).map(|(chosen, keys)| {
            let (name, all) =
                (chosen.name, chosen.content.shards.iter().map(|shard| shard.keys).sum::<u64>());
            if self.target.has_successor(name) {
                format!("{name} is not restored")
            } else if *keys < all {
                format!("{name} has at least {keys} of {all} keys")
            } else {
                format!("{name} has all keys")
            }
        });
        let is_hidden = self.chosen.iter().any(|it| self.target.has_successor(it.name));
        let (done, step) = if self.is_ending && !is_hidden {
            let done = "all keys are restored, but streams and users may be missing".to_owned();
            (done, "run the same command again, with --replace")
        } else {
            (
                states.collect::<Vec<_>>().join(", "),
                "run the same command again, without --replace: it continues",
            )
        };
        // A stream of the backup that exists is replaced only at the end, and only with --replace.
        let replaces_streams =
            self.target.replaces() && self.chosen.iter().any(|it| !it.details.streams.is_empty());
        let step = if self.target.replaces() && !self.is_ending && failure.exit == Exit::Conflict {
            // The keyspace was emptied, so a client has written to it since.
            "stop the clients that write to the keyspace, then run the same command again"
        } else if replaces_streams || is_hidden {
            "run the same command again"
        } else {
            step
        };
        Failure { message: format!("the restore stopped: {}; {done}", failure.message), ..failure }.next(step)
    }
}
