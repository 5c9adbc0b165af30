//! Marks on the rare paths of the core, which show a test which of these paths ran.
//!
//! `mark!("name")` compiles to nothing without debug assertions. With them, as in the simulator, it
//! counts in thread-local cells; a simulated cluster runs on one thread. It uses no clock and no entropy, and the
//! core never reads the counts. So the core stays deterministic, and behaves the same with and without marks.
//!
//! Every mark is in [`MARKS`], in the order in which reports list them. A name that is not there does not compile,
//! and `cargo xtask tidy` reports a name that the code never uses.

use std::{cell::Cell, collections::BTreeMap};

/// Every mark, with the event that it stands for.
pub const MARKS: &[(&str, &str)] = &[
    ("entry_met_hold", "An entry had no effect, since a transaction across shards held its keys"),
    ("guest_admitted", "A lease got a guest in another shard"),
    ("lease_ended_with_guests", "A lease ended together with its guests in other shards"),
    ("early_vote_counted", "A vote request that came too soon was looked at once it might be granted"),
    ("no_campaign_while_installing", "A tick began no campaign, for a snapshot was installed"),
    ("request_met_hold", "A request waited at the leader for a transaction across shards, or for a pause"),
    ("attempt_gave_way", "An attempt released its parts for an older request"),
    ("convoy_departed", "Several transactions of a home prepared together"),
    ("convoy_shared_key", "A shard voted on a part behind the guessed writes of another part"),
    ("convoy_part_left_out", "A part of a convoy got no vote"),
    ("convoy_guess_wrong", "A Decide found that a shard had guessed another decision wrongly"),
    ("convoy_finish_early", "A Finish came before that of a part which it follows"),
    ("finish_repeated", "A leader finished a decision whose attempt had ended"),
    ("orphan_part_asked", "A leader asked the home about an old part that holds keys"),
    ("leader_slept", "The leader of an idle group sent no heartbeats and got no ticks"),
    ("sleeper_lost_leader", "A follower woke because its leader's node no longer listed the group"),
    ("lead_returned", "A leader transferred the lead to the preferred leader"),
    ("vote_request_kept", "A request for a vote came too soon after a start and was kept"),
    ("campaign_for_lost_leader", "A follower that lost the connection to its leader campaigned at once"),
    ("proposal_too_large_for_now", "A proposal was refused: too much is not applied yet"),
    ("read_index_refused", "A leader could not confirm reads yet"),
    ("late_refusal_dropped", "A follower's late refusal did not lower what it had acknowledged"),
    ("log_truncated_by_conflict", "A newer leader's entries took the place of others in the log"),
    ("log_replaced_by_snapshot", "A snapshot took the place of a whole log"),
    ("causal_read_at_leader", "A replica had not seen what a causal read's session had"),
    ("bounded_read_at_leader", "A replica could not prove to be as fresh as a bounded read asks"),
    ("snapshot_resumed", "A snapshot continued after its receiver had been unreachable"),
    ("snapshot_given_up", "Nothing was heard of a snapshot's receiver for too long"),
    ("snapshot_chunks_repeated", "Chunks of a snapshot were sent once more"),
    ("snapshot_gave_way", "A snapshot whose sender was silent gave way to another"),
    ("snapshot_of_deposed_leader", "A chunk of a snapshot came from a leader that is deposed"),
    ("snapshot_chunk_while_installing", "A chunk came while the snapshot was installed already"),
    ("snapshot_waits_for_lost_list", "A snapshot was put off until the writes that it loses are listed"),
    ("snapshot_not_needed", "A whole snapshot was not needed any more"),
    ("write_paced", "A write waited, because writes were faster than checkpoints"),
    ("proposal_replaced", "Another leader's entry took the place of a proposal"),
    ("strong_read_at_follower", "A follower answered a strong read from its own state"),
    ("follower_too_far_behind_to_read", "A strong read went to the leader, since the follower was behind"),
    (
        "read_confirmed_by_forward",
        "A follower's request confirmed the leader for a strong read, without a round",
    ),
    ("read_without_poll", "A read was answered between polls"),
    ("strong_read_without_poll", "A strong read was answered between polls, with the proof of another read"),
    ("proof_ahead_of_replica", "A strong read could not use a proof, since the replica was behind it"),
    ("lanes_ran", "Lanes handled the inputs of their groups, and polled these groups"),
    ("answered_on_lane", "A lane answered a request that it had admitted"),
    ("response_relayed_on_lane", "A lane relayed the response to a request that it had forwarded"),
    ("effect_passed_on_by_lane", "A lane left an effect to the node"),
    ("lane_stopped_for_role", "A lane left its poll to the node, since a group's role had changed"),
    ("snapshot_asked_on_lane", "A group on a lane needed a snapshot, which the node then sent"),
    (
        "version_takes_over_stored_value",
        "A row was replaced during its checkpoint, and its value stayed in place",
    ),
    ("version_keeps_file", "A checkpoint had no room to copy a replaced value, so its file stayed"),
    ("run_file_removed", "A file of a run was removed after its last reader"),
    ("merge_in_steps", "A merge committed a part of its range"),
    ("checkpoint_merges", "A checkpoint merged too, since the merges had fallen behind"),
    ("value_file_rewritten", "Value files with dead values, or short ones, were rewritten"),
    ("scan_skips_gap", "A scan skipped a range in which an earlier scan had found only deletions"),
    ("read_round_repeated", "A round that confirms reads was asked once more"),
    ("write_held_for_snapshot", "A write to the log waited for a snapshot to be installed"),
    ("key_reused", "An idempotency key was used for something else"),
    ("early_write_unanswered", "A leader was deposed before it could acknowledge a write early"),
    ("lost_write_listed", "Writes were put on the list before the log lost them"),
    ("lost_with_its_keyspace", "A listed write's keyspace was deleted"),
    ("listed_write_was_kept", "A listed write turned out to be in the history"),
    ("listed_write_is_lost", "A listed write turned out to be lost"),
    ("watch_fell_behind", "A watch read the history from the store"),
    ("watch_overtaken", "A watch was overtaken by compaction"),
    ("watch_waits_for_session", "A watch waited for its replica to reach what its session saw"),
    ("watch_began_too_late", "A watch asked for what was compacted"),
    ("replica_taken_out", "A replica was found to differ from the majority"),
    ("replica_rebuilt", "A snapshot replaced the state of a replica that was to be rebuilt"),
    ("lock_waiter_parked", "A request waited for its turn at a lock"),
    ("acquire_undone", "A lock that was not acquired in time was given back"),
    ("keep_alive_of_ending_lease", "A lease was to be kept alive whose end was proposed"),
    ("lease_inherited", "A new leader started the timer of a lease"),
    ("renewal_logged", "A keep-alive waited for an entry that records a later end of its lease"),
    ("leases_read_in_parts", "A new leader read some of the leases, and the others later"),
    (
        "lease_ended_with_its_keys",
        "The last key of a lease was removed, or bound to another, and the lease ended",
    ),
    ("provisional_not_next", "A provisional write was proposed again, or before a write that it depends on"),
    ("provisional_out_of_order", "A peer's provisional write came before another write to its key"),
    ("provisional_repeated", "A retry on the same side got the ID of its provisional write"),
    ("provisional_log_full", "A provisional write was rejected for a limit of the log"),
    ("provisional_waits_for_session", "A degraded node lacked provisional writes that a session had seen"),
    ("append_waits_for_lost_list", "An append was put off until the writes that it overwrites are listed"),
    ("append_refused_for_room", "A follower had no room for a leader's entries"),
    ("entries_kept_back", "A leader did not send entries again to a follower without room"),
    ("snapshot_kept_back", "A leader did not send a snapshot again to a follower without room"),
    ("snapshot_refused_for_room", "A follower had no room for a snapshot"),
    ("state_file_compacted_in_place", "A state file was shortened in place, for want of room for a copy"),
    ("forward_repeated", "The network repeated a forwarded request"),
    ("dedup_hit", "A request was answered from the record of its idempotency key"),
    ("key_forgotten", "An idempotency key's time was up"),
    ("key_not_used_up", "A refused request left its idempotency key unused"),
    ("fenced_out", "A write came under a token that is not the holder's"),
    ("quota_refused", "A write would have broken its keyspace's quota"),
    ("history_reclaimed_in_parts", "More history was compacted than one step removes"),
    ("torn_tail", "The log ended in the remains of an interrupted append"),
    ("conflict_recovered", "Recovery read entries that later ones took the place of"),
    ("deleted_group_in_log", "Recovery read entries of a group that was deleted"),
    ("unfinished_spare_removed", "A crash left a half-made segment behind"),
    ("no_room_for_spare", "The disk had no room for another segment"),
    ("segment_closed", "A partition's active segment was closed"),
    ("segment_expired", "Retention or a trim removed a segment"),
    ("segment_compacted", "A compacted segment replaced closed segments"),
    ("segment_file_removed", "A segment file without rows was removed"),
    ("block_copied_for_snapshot", "The receiver of a snapshot copied a block from a peer"),
    ("block_repaired", "A damaged block was replaced with a peer's copy"),
    ("scrub_found_block", "The scrub found a damaged block"),
    ("guest_marked", "A shard wrote the markers of a Kafka transaction that shard 0 had ended"),
    ("late_permit_refused", "A shard refused the permit of a Kafka transaction that had ended"),
    ("part_appended", "A shard appended records when it finished its part of a transaction"),
    ("consumed_trimmed", "A transaction removed consumed records from another shard than shard 0"),
    ("outdated_trim_refused", "A reset or a new contract came before the trim of consumed records"),
    ("late_copy_refused", "A shard refused a copy from an older list of streams"),
    ("stream_request_redirected", "A request about a spread stream began again, with a fresh route"),
    (
        "append_found_in_earlier_shard",
        "A repeated append had its outcome in the shard of an earlier partition",
    ),
    ("fetch_waited_in_several_shards", "A fetch waited for records in several shards at once"),
    ("batch_repeated", "A producer's batch was recognized as a retry"),
    ("transaction_end_repeated", "The end of a producer's transaction was recognized as a retry"),
    ("transaction_timed_out", "A producer's transaction was aborted by its timeout"),
    ("delivery_lease_ended", "The lease of a delivery, or the pause before the next, ended"),
    ("group_declared", "A take declared its group"),
    ("finished_jobs_removed", "A rewrite removed finished jobs behind an unfinished job"),
    ("job_lease_ended", "The lease of a job ended without a result"),
    ("take_repeated", "A repeated take got the jobs of its first try"),
    ("take_shared", "One entry leased jobs to several workers"),
    ("result_merged", "A transaction that finishes a job took effect within a merged transaction"),
    ("round_passed_over", "A request got no job in its round although jobs could be ready, and took again"),
    ("backlog_used", "A round took jobs by the bounds that an earlier round had read"),
    ("first_key_met", "A take met the first key of a queue with a backlog, and gave its jobs back"),
    ("labels_offered", "A take left its sender the work of reading keys"),
    ("labels_overtaken", "Labels came after others for the same offsets"),
    ("taken_job_labelled", "A job got its label after it had been taken or passed"),
    ("key_snoozed", "A snooze made all jobs of a key wait"),
    ("breaker_probed", "A job started although its key's breaker was open"),
    ("renewal_lacked_slot", "An ended lease was not renewed, since a limit of running jobs left no slot"),
    ("delayed_record_cancelled", "A delayed record was cancelled, or a schedule deleted"),
    ("held_record_put_off", "A due record waited for a transaction across shards that may cancel or move it"),
    ("dispatch_outdated", "A named record or a schedule had changed since the leader read it"),
    ("schedule_fired", "A schedule appended the record of a due time"),
    ("dead_letter_moved", "A record moved to the dead letter stream"),
    ("delayed_record_appended", "A delayed record became due"),
    ("topology_change_repeated", "A change of the nodes met a concurrent change, and began again"),
    ("stranger_ignored", "A message came from a replica that the topology does not list"),
    ("members_proposed", "A leader proposed the next members of its group"),
    ("departing_leader_transfers", "A leader that loses its vote transferred its leadership"),
    ("replica_erased", "A node erased its replica of a placed shard"),
    ("replica_returned", "A node started a replica of a shard that it had erased since its start"),
    ("placement_confirmed", "A leader logged unchanged members, to rule out earlier placements"),
    ("snapshot_paced", "A chunk for a learner waited for the rate of moves"),
    ("spooled_entries_sent", "A leader read the entries after a snapshot from its spool"),
    ("block_handed_over", "The leader confirmed a block to a node that leaves"),
    ("writes_paced_for_learner", "A leader slowed a group's writes down for a learner"),
    ("reservation_released_by_drain", "A node that leaves released a reservation"),
    ("program_resent", "A program was sent again after the term of its forward had ended"),
    ("program_found_by_search", "A node without a replica got a program's answer from the next leader"),
    ("program_resent_after_search", "A program was sent again after the next leader had not found it"),
    ("request_routed_by_list", "A node without a replica forwarded a request to the listed leader"),
    ("read_sent_to_replica", "A node without a replica sent a read that any replica may answer"),
    ("forward_without_replica", "A forwarded request reached a node without a replica of its shard"),
    ("remote_watch_parts", "A watch without a replica joined the parts of a long revision"),
    ("remote_watch_page", "A watch without a replica received a page of changes"),
    ("watch_left_replica", "A watch continued at other replicas after its own had ceased to serve"),
    ("program_answered_from_log", "A node answered a forwarded program from its entry"),
    ("carried_row_taken", "A replica took a replaced row from its entry, and saved a search"),
    ("pending_built_from_log", "A leader applied an entry to its pending rows"),
    ("unchanged_program_awaits_entries", "A program without changes waited for entries that it saw"),
    ("program_postponed", "A program waited for the budget of a later tick"),
    ("long_program_ended", "A leader took the result of a program that ran in a job"),
    ("long_program_dropped", "The job of a program ended after its leadership or its request"),
    ("large_entry_adopted", "A replica took the rows of an entry that a job had applied"),
    ("large_entry_repeated", "A job applied an entry again, because a checkpoint had begun"),
    ("pop_queued_behind_waiters", "A blocking pop left an element to earlier waiters"),
    ("waiter_woken", "A leader woke a blocked client"),
    ("waiter_passed_over", "A blocked client lost its place because it did not return"),
    ("keys_expired", "A leader proposed the deletion of due keys"),
    ("fields_expired", "A leader proposed the deletion of due fields of a hash"),
    ("dropped_pages_removed", "A leader proposed the removal of dropped pages"),
    ("cut_confirmed", "A round of a cut found the keys of all shards unchanged"),
    ("cut_paused", "A cut paused writes, since its keys had changed"),
    ("backup_cut_confirmed", "The forks of a backup had no decision between them"),
    ("passes_opened", "A new shard opened with the data of a reshard's passes"),
    ("reshard_taken_over", "A new leader of the meta group continued a reshard"),
    ("reshard_slowed_writes", "A reshard slowed the writes, since its passes did not get shorter"),
    ("reshard_attempt_lost", "A reshard began again, since it had lost a sender"),
    ("standby_cut_stored", "The standby side had stored a cut"),
    ("checkpoint_waits_for_cut", "A standby node held its checkpoint, since no cut covered it"),
    ("checkpoint_passed_cut", "A standby node could hold its checkpoint no longer"),
    ("journal_restarted", "The journal of a collection began its next generation"),
    ("run_commit_repeated", "A worker repeated a commit that was applied already"),
    ("run_commit_fenced", "A commit came from a job that did not own its run"),
    ("run_taken_over", "A job claimed a running run, whose worker was lost"),
    ("run_wakeup_snoozed", "A wakeup met a run that another job owned"),
    ("run_timer_renewed", "A wakeup came before the deadline of its run"),
    ("run_write_conflicted", "A run changed between the read of an operation and its write"),
    ("run_wait_timed_out", "The wait for a signal reached its timeout"),
    ("run_parent_woken", "The end of a child woke its parent"),
];

/// Index of a mark, computed at compile time.
///
/// # Panics
/// If there is no mark with this name, which stops the build.
pub const fn place(name: &str) -> usize {
    let mut place = 0;
    while place < MARKS.len() {
        if equal(MARKS[place].0.as_bytes(), name.as_bytes()) {
            return place;
        }
        place += 1;
    }
    panic!("this mark is not in types::marks::MARKS");
}

const fn equal(one: &[u8], other: &[u8]) -> bool {
    if one.len() != other.len() {
        return false;
    }
    let mut at = 0;
    while at < one.len() {
        if one[at] != other[at] {
            return false;
        }
        at += 1;
    }
    true
}

/// Marks a rare path; see [`marks`](crate::marks).
#[macro_export]
macro_rules! mark {
    ($name:literal) => {
        $crate::marks::pass(const { $crate::marks::place($name) })
    };
}

thread_local! {
    static PASSED: [Cell<u64>; MARKS.len()] = const { [const { Cell::new(0) }; MARKS.len()] };
}

/// Counts the mark with this index.
#[inline]
pub fn pass(place: usize) {
    if cfg!(debug_assertions) {
        PASSED.with(|passed| passed[place].set(passed[place].get() + 1));
    }
}

/// Number of times that this thread has passed each mark since the last call. Marks that it never passed are
/// omitted.
pub fn take() -> BTreeMap<&'static str, u64> {
    PASSED.with(|passed| {
        let all = MARKS.iter().zip(passed).map(|((name, _), times)| (*name, times.take()));
        all.filter(|(_, times)| *times > 0).collect()
    })
}
