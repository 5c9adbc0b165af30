//! The list of all invariants, in families, with the meaning of each.

/// Name of a family of invariants, and the names of its members.
pub type Family = (&'static str, &'static [&'static str]);

/// Related invariants of one family, and their meaning.
#[derive(Clone, Copy, Debug)]
pub struct Meaning {
    /// Name of the family.
    pub family: &'static str,
    /// Names of the invariants.
    pub invariants: &'static [&'static str],
    /// Description in Markdown, for `--list-checkers`.
    pub about: &'static str,
}

macro_rules! families {
    ($($family:ident { $($(#[doc = $about:literal])+ $($name:ident)|+,)+ })+) => {
        /// All invariants by family.
        pub const FAMILIES: &[Family] = &[$((stringify!($family), &[$($(stringify!($name),)+)+]),)+];

        /// Meanings of all invariants.
        pub const MEANINGS: &[Meaning] = &[$($(
            Meaning { family: stringify!($family), invariants: &[$(stringify!($name)),+], about: concat!($($about),+) },
        )+)+];
    };
}

families! {
    linearizability {
        /// The history of each key is linearizable. If a read covers several keys, the combined history of these keys
        /// is linearizable too. The sums that `INCR` returns are unique, in order, and not too high.
        linearizable,
        /// The revisions in a history agree with the order of its operations.
        revisions_in_order,
        /// A response has the type that the request asked for.
        answers_fit,
    }
    transactions {
        /// The workload has a set of keys that it always changes together, in a single transaction. A read must find
        /// the same value and revision in all of these keys (`transactions.rs`). Redis clients do the same with
        /// `MULTI` and scripts, and some scripts are stopped between their writes (`clients/redis`).
        transactions_are_atomic,
        /// Transactions move money between accounts. Whenever a client reads all accounts, the balances add up to 0
        /// (`transfers.rs`).
        transfers_keep_the_sum,
        /// Each write across shards has the result that one shard gives it at its deciding entry. Each strong read, page
        /// and snapshot has the result of one instant between its request and its response (`checks/bank`).
        strictly_serializable,
        /// Each shard makes exactly the changes that were decided, once, and before the decision is forgotten.
        parts_apply_as_decided,
        /// A retry under the idempotency key of such a write gets its results, with the same revisions.
        retries_get_the_first_response,
        /// The forks of a backup have every write that was decided before the backup began, and no half of a later write.
        backups_are_whole,
        /// Keys, idempotency records, leases, locks, offsets and sequence numbers continue in other shards, and no ID,
        /// token or term repeats. A frozen shard serves nothing, and a switch and its cancellation never both succeed
        /// (`clients/shared`).
        reshards_lose_nothing | frozen_shards_are_closed,
        /// No comparison of a reshard finds a difference, and no switch precedes the last passes.
        reshard_copies_match,
        /// Once the faults have ended, a reshard does not stand still, whichever node leads the meta group.
        reshards_continue,
        /// A lease that nobody renews outlasts a reshard's pause of more than its time to live.
        pause_costs_leases_nothing,
        /// A restored keyspace has exactly the backup's keys. Its clients lose only the writes since the backup began, and
        /// their tokens keep rising (`clients/shared/restore.rs`).
        restores_return_to_the_backup,
        /// A rewind gives each key its earlier value, unless the key has changed since the differences were read.
        rewinds_skip_changed_keys,
    }
    sessions {
        /// A causal read of a group reflects every revision of that group that the session has observed. A session has
        /// observed its own writes and the results of its reads. When a session reads a value, it also counts as having
        /// observed everything that the value's writer had observed (`sessions.rs`).
        causal_reads_see_the_session,
        /// The hybrid logical timestamp (`hlc`) of a response is greater than the timestamp in the request's session
        /// token. This rule does not apply if the token's timestamp is more than 60 s ahead of the node's wall clock.
        /// The response's own timestamp is at most 61 s ahead, also after the clock was set back (`times.rs`).
        hlc_follows_causality,
        /// Requests with a session token of another cluster are served, watches included. The token that a write
        /// returns has no impossible position (`probes.rs`).
        foreign_positions_are_dropped,
        /// Clients add elements to sets in a leaderless keyspace. A session's reads must return every element that the
        /// session has observed. A session has observed the elements that it added or read. It also counts as having
        /// observed everything that the writers of these elements had observed (`clients/leaderless`).
        no_effect_without_its_cause,
        /// A session's reads reflect every write that the session has seen, and the dependencies of those writes.
        sessions_history,
    }
    staleness {
        /// Suppose that a read requests a staleness bound of T ms, or that its response reports a `staleness_ms` of T.
        /// The read must then reflect everything that any node had applied T ms earlier. In a leaderless keyspace, the
        /// read finds every element that had been acknowledged T ms earlier.
        answers_are_no_older_than_they_say,
        /// No response is staler than the requested bound or the reported staleness.
        ages_history,
        /// Suppose that a majority of a leaderless keyspace's replicas has acknowledged an element. Every later read
        /// that queries a majority must then find the element, even if the read has no session (`clients/leaderless`).
        majorities_meet,
    }
    convergence {
        /// Replicas with equal applied index have the same revision and state hash.
        states_agree,
        /// The fault `foreign_row` adds a false row to one replica. Replicas compare their state hashes at certain log
        /// indexes. After the first such comparison that follows the fault, the damaged replica must serve no more
        /// reads.
        differing_replicas_do_not_answer,
        /// Every checkpoint equals a state that resulted from applying the committed entries.
        checkpoints_hold_past_states,
        /// The simulator computes the expected revisions by replaying the committed entries itself. At every log index
        /// that the replay has reached, each node's revision must match the expected revision.
        revisions_follow_the_log,
        /// No node ever has more bytes in a keyspace than its contract allows.
        quotas_hold,
        /// In a leaderless keyspace after recovery: every node has each element that was acknowledged and never
        /// removed. No node has an element that a client saw and then removed.
        acknowledged_marks_stay | removed_marks_stay_away,
        /// In a leaderless keyspace after recovery: no acknowledged assignment to a register disappears silently. On
        /// every node, one of three things is true: reads return the assignment, a causally later write has replaced
        /// it, or it is listed as superseded (`registers.rs`).
        superseded_writes_are_listed,
        /// In a leaderless keyspace after recovery: if every write to a key set a time to live, the key is gone from
        /// every node once all these times to live have expired. After a session has seen that a key expired, the
        /// session never finds the key again on any node (`expiry.rs`).
        keys_end | ended_keys_stay_away,
        /// While the wall clock of one node is wrong, and afterwards, a leaderless key lives for its time to live, to
        /// within 3 s (`probes.rs`).
        lives_ignore_a_wrong_clock,
        /// In a leaderless keyspace after recovery: siblings are concurrently written values of one key. Every node has
        /// each acknowledged sibling, unless a client read and then replaced it. No node has a sibling that an
        /// acknowledged write replaced (`siblings.rs`).
        siblings_stay_until_read | replaced_siblings_stay_away,
        /// In a leaderless keyspace, a counter, a map's field or a score includes each increment that the session knows
        /// of, unless a removal may have seen the increment. It includes no increment twice (`clients/increments`).
        increments_add_up,
        /// In a leaderless keyspace after recovery: no sum includes an increment that a client saw and then removed, or
        /// an increment that was made while its key had a time to live.
        removed_increments_stay_away | increments_end_with_their_expiry,
    }
    locks {
        /// An entry with a fencing token takes effect if and only if the token belongs to the lock's holder at that
        /// point in the log. The simulator determines the holder by replaying the log independently. The responses to
        /// clients agree with the replay, and tokens only grow.
        no_two_holders_write,
        /// A lease lasts at least its promised duration, minus 2 % for clock drift. The simulator measures the duration
        /// with its own exact clock, starting when the client sent the grant or keep-alive request.
        leases_live_as_long_as_promised,
        /// A client can overwrite a key without detaching the key from its lease. The response contains the key's
        /// previous version, which must still be attached to the client's lease.
        kept_keys_stay_bound,
        /// After recovery, a lease expires if no client renews it.
        dead_leases_end,
        /// A lease that no client renews expires in time, however often the leader changes. Only the time in which a
        /// leader can commit entries counts, and it adds up over terms (`lease_expiry.rs`).
        leases_end_soon,
        /// The responses that lock holders received show no violation of mutual exclusion or fencing.
        holders_history,
    }
    effects {
        /// No request takes effect in two committed entries (`effects.rs`). The simulator checks a group's log only up
        /// to the first transaction in that log. Half of the seeds have no transactions, so their logs are checked
        /// completely.
        one_effect_per_request,
        /// All responses for one idempotency key are the same. An idempotency key is rejected if and only if it was
        /// already used for a different request.
        one_answer_per_key,
        /// Each request adds a number to a counter, and also adds a unique element to a set. The element identifies the
        /// increment. Clients retry a request whenever a retry is safe. In every read, the counter must equal the sum
        /// of the increments that the set's elements identify. A strong read finds the elements of all acknowledged
        /// requests. No read finds the element of a rejected request, and no increment is applied twice
        /// (`typed_values.rs`).
        sums_are_of_their_marks,
        /// The requests that share an idempotency key take effect only once. The checker verifies this from what
        /// clients saw: the responses to all attempts, the results of reads, and watch events.
        keyed_history,
    }
    receipts {
        /// The fields of a receipt are correct (`receipts.rs`). The write is on as many disks as the receipt states. If
        /// the receipt says that the node in `served_by` is the leader, that node was the leader in `term`. The fields
        /// `session` and `revision` are not newer than the committed state that the request read. `attempts` is at
        /// least 1, and `deduplicated` is set only for a request with an idempotency key.
        receipt_is_true,
        /// The receipt reports at least as many acknowledgements as the contract and the request demand.
        receipt_is_enough,
        /// The phases of a request add up to no more than the time that the request spent at its node.
        phases_fit_the_request,
        /// Every request gets one response.
        one_reply,
        /// No receipt contradicts the history of the clients' requests and responses.
        receipts_history,
    }
    delivery {
        /// Each watch receives exactly the changes of the watched keys, in order. The changes of one revision arrive
        /// together. There are no gaps or duplicates, even if the watch resumes on another node. `COMPACTED` is
        /// reported only for compacted revisions (`watches.rs`).
        watches_miss_nothing,
        /// A read at a past revision returns the data as it was at that revision.
        the_past_is_as_it_was,
        /// Automatic compaction removes a revision only after the contract's retention time, or when the history
        /// exceeds its maximum number of revisions.
        history_lives_its_time,
        /// The same property as `watches_miss_nothing`, but verified by the general checker for message delivery. This
        /// checker treats each key as an ordered log, the key's writes as messages, and watches as consumers.
        watched_history,
    }
    degradation {
        /// A request with an explicit consistency level gets no degraded response. A strong read reflects every write
        /// that was committed before the read was sent. If a write with an explicit level is acknowledged, it was
        /// committed between the request and the response.
        named_levels_hold,
        /// No replica degrades before `degrade_after_ms` has passed. Once a degraded replica can reach a peer that
        /// knows a leader, the replica returns to normal within 2 s. The simulator measures both durations with its own
        /// exact clock, not with the nodes' clocks.
        degraded_only_without_a_leader,
        /// If a response reflects a provisional write that is still pending, the response is marked as provisional.
        provisional_stays_apart,
        /// A degraded read returns exactly the replica's committed state, with the node's pending writes applied on
        /// top. These pending writes must include the session's own writes.
        provisional_reads_see_their_side,
        /// If a read is not degraded, the field `pending` of its receipt counts every provisional write of the session
        /// that has no outcome in the state that was read. The field counts no write that has an outcome there.
        pending_writes_are_counted,
        /// Some requests never get a degraded response: conditional writes, requests for a lease or a reservation, and
        /// manual decisions about provisional writes. A provisional response has no revision.
        nothing_granted,
    }
    reconciliation {
        /// A provisional write matches the client's request, and records the correct
        /// base (the committed state that the node had when it accepted the
        /// write). Accepting the write does not take the node over its limit on pending writes. All copies of the write
        /// are identical, on disks and in the leader's proposals.
        provisional_writes_are_as_accepted,
        /// For each provisional write, every node reports the outcome that the checker's replay computed. If any
        /// surviving disk has a provisional write, that write has an outcome within 10 s of the last fault.
        one_outcome,
        /// On every node, all decisions, revisions and values match the checker's replay of the log.
        outcomes_follow_the_rule,
        /// A write is listed as a difference (a reported conflict) if reconciliation refused it, held it, merged it, or
        /// applied it over another value. The difference includes the value that the key had at reconciliation. It
        /// stays listed until a client acknowledges or undoes it.
        differences_are_complete,
        /// Undoing a difference succeeds if and only if the key has not changed since reconciliation. If the
        /// provisional write took effect, the undo restores the value that the write replaced. If the write was
        /// refused, the undo applies the write.
        undone_is_as_before,
        /// A node never spends more from a counter than it has reserved, and reconciliation applies every spend.
        reservations_are_kept,
    }
    streams {
        /// The checkers of streams accept the clients'
        /// history. Retention periods are measured with the simulator's exact clock, minus an allowance for clock
        /// drift.
        stream_kept | stream_once | stream_offsets | stream_committed | group_all | group_forward | effects_once,
        /// Each acknowledged record of a shared group ends by an `ack`, a cancellation or one dead letter, and no take gets
        /// it afterwards. The group's committed offset passes no unfinished job (`jobs.rs`).
        jobs_stay_until_finished | jobs_finish_once,
        /// No two takes get a job under the same token, and a job refuses each token but its newest.
        jobs_have_one_token,
        /// A transaction that acknowledges a job increments the job's counter once, and only if it finishes the job.
        job_effects_once,
        /// No take gets a job before the end of its lease, backoff or snooze, minus 2 % for clock drift. Each failure
        /// and each ended lease uses up an attempt, up to `attempts_max`, and nothing else does.
        jobs_keep_their_waits | jobs_keep_their_attempts,
        /// Without keys, a new job that a take has passed over precedes the jobs of its partition that become ready later.
        jobs_get_their_turns,
        /// The leases that workers hold at one time exceed no limit of a key or a queue, and no key keeps a slot after
        /// the last job (`flow_control.rs`).
        running_jobs_keep_limits | keys_free_their_slots,
        /// In any interval, a key or a queue starts at most its bucket and its rate, plus 2 % for clock drift.
        job_starts_keep_rates,
        /// No job starts in a pause or in its key's snooze. Under an open breaker, a job starts alone and after a backoff.
        stopped_keys_start_nothing,
        /// A job that was appended under order starts only after the earlier jobs of its key are finished.
        keys_keep_their_order,
        /// A key that a list shows as ready, with untried jobs only, is served before two takes serve another key.
        keys_get_their_turns,
        /// A delayed record never appears after a cancellation that has found it. Otherwise it appears once
        /// (`schedules.rs`).
        cancelled_records_never_appear | delayed_records_appear_once,
        /// A schedule appends records only for its due times, and at most one for each, unless a clock was wrong by hours.
        schedules_fire_once,
        /// A put of a unique job appends nothing while a job of its name waits.
        unique_jobs_wait_once,
        /// The key that a step of a durable function increments is 1 if the step is recorded, and else absent (`runs.rs`).
        steps_write_once,
        /// An ID creates one run, which keeps its input, and keeps its end unless an operator resumes it.
        ids_start_one_run,
        /// All replays and reads of a run find the same outcome of a step.
        replays_see_one_outcome,
        /// After the faults, every run ends once it has its signals.
        runs_are_woken,
        /// After recovery, all replicas return the same bytes for a partition.
        segments_agree,
        /// A read finds a damaged block only if the disk has lost or changed synced bytes.
        segments_are_durable,
        /// A node repairs a rotten byte of a segment within four intervals of its scrub, even if no client reads it. Only
        /// the time in which all nodes run counts.
        cold_damage_is_repaired,
        /// A node lists a file as damaged only if `cold_rot` has hit that file.
        scrub_reports_only_damage,
        /// Nodes report a partition's last stable offset (as in Kafka) to clients. This offset never advances past a
        /// record whose transaction is still open.
        stable_offset_holds,
        /// No client receives a delayed record before its delivery time.
        delays_hold,
        /// After an acknowledged creation, change or deletion of a spread stream, every shard has that state.
        shards_know_their_streams,
    }
    redis {
        /// Each acknowledged push is popped once or remains. A plain pop with an unknown outcome excuses one missing
        /// element. `BLMOVE`, `XREADGROUP` and clients that vanish while they wait excuse none.
        queue_conserves,
        /// No blocking command is served before a command that had blocked earlier and still waits. No client waits
        /// for 1 s beside an element. Only time with a leader and without faults counts (`waiters.rs`).
        waiters_are_served,
        /// A key lives as long as requested, minus the clocks' drift. It is deleted before leaders have served for 1 s
        /// more. No read misses the key before an entry has deleted it, and the key never returns (`expiry.rs`).
        expiry_is_timely,
        /// On every replica, each page belongs to one key whose value is a head, or to a dropped collection. The expiry
        /// index and the totals agree with the records (`pages.rs`). A renamed or copied collection keeps its members.
        pages_are_owned,
        /// The other APIs read a large hash as its client wrote it, also at earlier revisions and after its deletion.
        journals_give_values,
        /// Each row that a committed entry carries equals the row that its put replaces (`past.rs`). Followers trust a
        /// leader with their own state hash, so its mistake would enter all their histories alike.
        carried_rows_are_current,
    }
    consensus {
        /// Each term has at most one leader (Raft paper, figure 3).
        one_leader_per_term,
        /// If two logs have an entry with the same index and term, these entries are equal, and so are all entries
        /// before them.
        log_matching,
        /// A new leader has every committed entry.
        leader_completeness,
        /// Once any node has reported an entry as committed, the entry's term and data never change.
        committed_never_changes,
        /// While a node has a read lease, no node leads a later term.
        a_lease_is_the_last_leaders,
        /// The term, commit index and applied index of a running node never decrease, and it applies only committed
        /// entries.
        monotonic | applied_is_committed,
        /// No node reports that a peer violated the protocol.
        good_peers_are_not_accused,
    }
    durability {
        /// A node sends a vote, a vote request or an acknowledgement only after the corresponding vote or entries are
        /// on its disk.
        promises_are_durable,
        /// Committed entries are on the disks of a quorum of the members in force.
        commit_is_durable,
        /// An acknowledged write is a committed entry.
        acknowledged_is_committed,
        /// After a node starts, its log contains all synced entries. The only other entries that the log may contain
        /// are entries of the append that the crash interrupted.
        durable_log_survives,
        /// These invariants concern writes that are acknowledged while only the leader has them on disk. After
        /// recovery, each such write is either committed or on the list of lost writes. No listed write is committed.
        /// When a keyspace is deleted, its writes are removed from the list (`early_acks.rs`).
        lost_writes_are_listed | listed_writes_are_lost,
        /// A lost write, and the risks of a recovery, are still listed after a reshard (`clients/shared/early.rs`).
        lost_writes_stay_listed,
    }
    topology {
        /// A replica ID belongs to one node on one disk. A node's states follow their order, and a removed replica
        /// never returns. No replica acts on a message that was meant for another replica. An erased replica leaves
        /// nothing on its disk, and returns only as a new member.
        replica_ids_are_used_once,
        /// The simulator replays the committed changes of each Raft group's members (`membership.rs`). Every replica
        /// has the replay's members at its applied index. Voters change only through a joint step.
        members_follow_the_log,
        /// After every change of the topology or of a group's members, the voters whose disks exist are a quorum.
        no_quorum_lost_by_moving,
        /// A node that is removed after draining leaves no provisional write, reservation or leaderless write behind
        /// (`drained.rs`). If an acknowledged write is lost with a disk, a bound stays on the list of lost writes.
        drained_loses_nothing,
        /// Within 20 s of the last fault, all changes of the nodes are complete. Every group then has the goal's
        /// members on every node, and every removed node has exited (`moves.rs`). No peer ever refuses an admitted
        /// disk.
        moves_end,
        /// A founder whose disk is emptied never founds the cluster again.
        one_cluster_per_id,
        /// A recovery from a lost majority continues from the best surviving log, and keeps all committed writes of
        /// that log. No term, index or revision is used again. The cluster then serves requests (`rescue.rs`).
        recovery_loses_only_what_it_says,
        /// After the loss of two disks, a leaderless write that a quorum acknowledged is missing only if an operator
        /// had to accept that, and the list of lost writes names its keyspace (`lost_disks.rs`).
        no_loss_without_consent,
    }
    placement {
        /// A node erases only a replica that the meta group has marked as erasing. That replica never votes again,
        /// and a quorum of the other replicas has each committed entry and each block (`placement/erasure.rs`).
        erasure_loses_nothing,
        /// After the faults, moves stop. Each shard then has its replicas in the most zones, and no single move
        /// could make the counts of replicas or leaders more even. The replicas of a dead node are replaced. No move
        /// gives one of three zones a majority, or makes a calm cluster less even (`placement/balance.rs`).
        placer_settles,
        /// A disk that stays full loses every replica that another node can take, and stays empty. The removal of its
        /// node ends (`faults/placement/shortage.rs`).
        full_disks_are_left,
    }
    standby {
        /// No leader slows its writes down for a standby node (`checks/standby`).
        standby_delays_no_write,
        /// Each recorded cut is on a standby node's disk, and has every entry from before its time. A promotion keeps
        /// every entry from before the time that the status or the plan states.
        stated_time_holds,
        /// A promotion empties each keyspace of which a status has stated no copy, and no key returns there. It keeps the
        /// transactions whole where its nodes have stated that.
        promotion_does_as_stated,
        /// A cut with a transaction's decision, or a later step, has every entry that was committed before that step.
        cuts_have_their_causes,
        /// The list of a lost disk has each key and record of that disk whose committed entry is lost.
        old_disks_list_losses,
        /// The deliveries, idempotency keys and sequence numbers from before a recovery or a restore give right results,
        /// or are refused (`checks/held.rs`).
        held_state_is_right_or_refused,
    }
    damage {
        /// A node does not start with a corrupt log, and does not change the log.
        corruption_is_refused | corrupt_logs_stay_as_they_are,
        /// A recovered log contains only entries that were really written, even if the log was truncated, rolled back
        /// or not synced.
        damage_is_not_taken_for_data,
        /// A node starts with an intact log.
        good_logs_are_accepted,
        /// A frame is rejected if and only if one of its bits flipped.
        damaged_frames_are_refused | whole_frames_are_accepted,
    }
    keyspaces {
        /// No log entry has a newer format than the cluster version allows. The cluster version increases
        /// only after every member has run a release that supports the new version (`releases.rs`).
        nothing_above_cluster_version,
        /// All nodes and all responses map a keyspace's name to the same group.
        a_keyspace_is_one_group,
        /// If several requests try to create the same keyspace, only one response reports that its request created the
        /// keyspace. All of the responses name the same contract.
        keyspaces_are_created_once | contracts_stay,
        /// Every node can read the recorded contracts.
        contracts_are_understood,
        /// After recovery, every acknowledged keyspace exists.
        acknowledged_keyspaces_exist,
        /// Every node serves the keyspaces that are listed in its metadata. After recovery, all nodes have the same
        /// keyspaces.
        nodes_know_the_same_keyspaces | nodes_serve_the_keyspaces_they_know,
        /// All nodes have the same contract for a given version of a keyspace. A conditional change of the contract
        /// succeeds only if the keyspace is at the version that the request names.
        a_version_is_one_contract | altering_compares_versions,
        /// Once a node has acknowledged the deletion of a keyspace, that node no longer serves the keyspace. No
        /// response contains data from a deleted keyspace.
        deleted_is_gone_where_it_was_asked | deleted_keyspaces_do_not_answer,
        /// Nothing from a deleted keyspace appears in a new keyspace of the same name.
        a_new_keyspace_is_empty,
        /// In keyspaces that are created and deleted during the run, strong reads find every acknowledged write and
        /// never find a rejected write.
        acknowledged_writes_stay | refused_writes_never_happen,
        /// Once a keyspace exists, later requests for it are never rejected with `KEYSPACE_NOT_FOUND`.
        existing_keyspaces_are_found,
    }
    liveness {
        /// Every request gets its response at most 200 ms after its deadline.
        answers_by_the_deadline,
        /// Without faults, every request across shards succeeds within 3 s. At most three later writes of each client
        /// overtake a write to the hot key, on average.
        nothing_starves,
        /// During a lasting outage, requests succeed and leases end in all shards with a majority.
        healthy_shards_serve,
        /// After recovery, all replicas converge to the same state, and every watch has received all of its changes.
        /// Every node's history contains exactly the revisions that have not been compacted. No shard has a part or a
        /// decision of a transaction.
        healed_cluster_comes_together,
        /// If a node has had no known leader for a keyspace for 2.5 s, the node notifies the clients that are watching
        /// that keyspace (`silence.rs`).
        no_watch_waits_in_silence,
        /// A replica that has slept gives up a lost leader, or a lost quorum, within the longest election timeout.
        sleep_delays_nothing,
        /// If moves are the only faults, a leader sends the target of a move at most one snapshot (`copies.rs`).
        move_copies_once,
        /// Nodes reserve some disk space for operations that free space: deletions, compactions and lease revocations.
        /// As long as every disk still has its reserve, these operations are never rejected for lack of space.
        what_frees_space_gets_through,
        /// After recovery, a write reaches all replicas of a leaderless shard, although another key of the shard is
        /// longer than a segment of the log (`probes.rs`).
        one_key_stops_no_others,
        /// A replica that can reach neither a leader nor a majority degrades within `degrade_after_ms` plus 2 s.
        cut_off_replicas_degrade,
        /// At most 15 s after the last fault, all stream transactions have ended, and the native consumer group has no
        /// lag. By then, every node can also serve every record.
        transactions_end | groups_catch_up | every_replica_serves_records,
    }
    crash {
        /// A running node does not panic, stop or fail without a cause.
        no_panic | no_stop_without_cause | node_goes_on | store_works | batches_fit_the_log,
        /// A node with intact files starts.
        node_recovers | identity_is_accepted | log_opens | store_opens,
    }
    determinism {
        /// Two runs of one seed have the same trace.
        two_runs_are_equal,
    }
}
