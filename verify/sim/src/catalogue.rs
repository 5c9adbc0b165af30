//! The catalogue of planted bugs: how each is searched for, and the number of seeds that find it.
//!
//! The program `catalogue` writes the measurements to `verify/planted/bugs.tsv`.

use std::{
    ops::Range,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread,
};

use serde::Serialize;
use types::Planted;

use crate::{
    checks::invariants::{FAMILIES, OmittedInvariants},
    lab,
    world::{
        Options,
        constrain::Constraints,
        failure::{Promise, Verdict},
        runner::run_seed,
    },
};

/// First seeds of the searches for a bug. Several searches show whether a bug is found by luck.
pub const STARTS: [u64; 5] = [0, 10_000, 20_000, 30_000, 40_000];
/// Number of seeds in one search. A bug that is not found in them counts as not found.
pub const SEEDS_MAX: u64 = 600;

/// The method and the place of the search for a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Search {
    /// In worlds of this scenario, with all checks, including those between nodes.
    Worlds(&'static str),
    /// In worlds of this scenario, only by results that clients can see.
    Outcomes(&'static str),
    /// In worlds of this scenario, by missing progress, or by a node that stops without a fault.
    Breach(Promise, &'static str),
    /// In worlds of this scenario, each run twice and compared.
    Twice(&'static str),
    /// In experiments that test the planner's predictions.
    Experiments,
    /// By this test, which sets up the situation: random worlds seldom reach it.
    Directed(&'static str),
}

/// Returns how the checks search for a bug.
pub fn search(bug: Planted) -> Search {
    use Search::{Breach, Directed, Experiments, Outcomes, Twice, Worlds};
    match bug {
        Planted::AckBeforeFsync
        | Planted::VoteNotPersisted
        | Planted::TermNotPersisted
        | Planted::GroupByCount
        | Planted::AllMeansQuorum => Worlds("anything"),
        Planted::EarlyBeforeFsync | Planted::EarlyClaimsQuorum => Worlds("early_acks"),
        Planted::LeaseFromConfirmation => Worlds("leased_reads"),
        Planted::LeaseOutlastsRefusal => Worlds("leader_cut_off"),
        Planted::LostForgottenAtAppend => Outcomes("early_acks"),
        Planted::TxnIgnoresCompares | Planted::TxnAppliedInPart => Outcomes("transfers"),
        Planted::SessionIgnored | Planted::FreshByHearsay | Planted::StalenessHidden => Outcomes("sessions"),
        Planted::HlcIsWallClock => Outcomes("jumping_clocks"),
        Planted::WatchSkipsHistory | Planted::WatchSkipsCompacted | Planted::WatchFromOwnRevision => {
            Outcomes("watches")
        }
        Planted::FinalizedUnasked => Outcomes("mixed_versions"),
        Planted::DeletionMissed | Planted::QuotaForgotten => Outcomes("keyspaces"),
        Planted::LeasesNotExtended
        | Planted::LeasesOfOldTerm
        | Planted::RevokedByOldLeader
        | Planted::KeptLeaseLost
        | Planted::StaleFenceAccepted => Outcomes("locks"),
        Planted::TokenWithoutGap => Outcomes("locks_across_apis"),
        Planted::LeasesRestarted | Planted::RenewalNotLogged => Outcomes("lease_failovers"),
        Planted::LeasesByWallClock => Outcomes("jumping_clocks"),
        Planted::KeysForgottenByNextLeader | Planted::OperationsNotDeduplicated => Outcomes("retries"),
        Planted::KeysEvictedByCount => Outcomes("key_flood"),
        Planted::RunUnsynced => Breach(Promise::Crash, "scattered_keys"),
        Planted::MergeDropsDeletion => Outcomes("scattered_keys"),
        Planted::MergeRemovesReadFile
        | Planted::BoundaryIgnoresKey
        | Planted::DeletionCopiesValues
        | Planted::MissingRunIsEmpty
        | Planted::MissingBlockIsEmpty
        | Planted::RewriteDropsLiveValue
        | Planted::FreedBeforeCommit
        | Planted::ValueFileRemovedUnderView
        | Planted::ValueIndexUnchecked
        | Planted::PutKeepsGap
        | Planted::ChangedRowStaysCached
        | Planted::LateRowStaysCached
        | Planted::SnapshotKeepsCachedRows
        | Planted::RowOfOtherStateTaken
        | Planted::ReclaimOmitsNote => Directed("core/keyspace/tests/formats/planted.rs"),
        Planted::ReclaimWaitsForAWrite => Directed("core/node/tests/scenarios/returned_space.rs"),
        Planted::KeyApartFromEffect => Outcomes("kills"),
        Planted::SnapshotWithoutKeys => Outcomes("snapshots"),
        Planted::PromiseNotPersisted
        | Planted::OldBallotAccepted
        | Planted::ReadLeavesRoundOpen
        | Planted::DeletionForgottenAtOnce => Outcomes("paxos"),
        Planted::FloorOfProposerOnly => Directed("core/node/tests/scenarios/paxos.rs"),
        Planted::DeletionForgotten
        | Planted::LastWriteWins
        | Planted::ClaimedTooMuch
        | Planted::CausesIgnored
        | Planted::SupersededInSilence
        | Planted::CopiesNotMerged
        | Planted::ContextIgnored
        | Planted::ExpiredInSilence => Outcomes("leaderless"),
        Planted::FloorDroppedEarly | Planted::ExpiryNotInherited | Planted::ScoreIncrementAssigns => {
            Outcomes("leaderless_increments")
        }
        Planted::LongValueDropped => Breach(Promise::Liveness, "leaderless_long_values"),
        Planted::WrongClockTrusted => Outcomes("one_wrong_clock"),
        Planted::ForeignPositionTrusted => Outcomes("foreign_sessions"),
        Planted::FirstOperationOverwritten => Outcomes("quiet"),
        Planted::ReadUnconfirmed | Planted::QuestionJoined => Outcomes("one_key"),
        Planted::ReadSkipsIndex => Outcomes("threads_lagging_reads"),
        Planted::LanesShareNumbers => Directed("core/node/tests/scenarios/lanes.rs"),
        Planted::EntryLostInCrash => Outcomes("kills"),
        Planted::DifferenceIgnored => Outcomes("foreign_rows"),
        Planted::DamageTruncated | Planted::RefusalLeavesNote => Outcomes("rotten_logs"),
        Planted::PastIsNewest | Planted::CompactsYoung => Outcomes("watches"),
        Planted::FrontierForgotten => Outcomes("sessions"),
        Planted::ChecksumIgnored => Worlds("flipped_bits"),
        Planted::RoomNeverNoticed => Breach(Promise::Liveness, "full_disks"),
        Planted::DeletesNeedRoom => Breach(Promise::Liveness, "filling_disks"),
        Planted::LateUnanswered => Breach(Promise::Liveness, "leader_cut_off"),
        Planted::LateReplyPanics => Breach(Promise::Crash, "late_messages"),
        Planted::SeedOfTheProcess => Twice("quiet"),
        Planted::RefusesAtDeadline | Planted::EventualNeedsLeader => Experiments,
        Planted::KeepAliveUnconfirmed | Planted::SharedLeasesNotRenewed => {
            Directed("core/node/tests/scenarios/leases.rs")
        }
        Planted::FollowerIsMajority => Directed("core/node/tests/scenarios/follower_reads.rs"),
        Planted::AgeByArrival => Directed("core/leaderless/tests/leaderless/ages.rs"),
        Planted::DotReused => Directed("core/leaderless/tests/leaderless/properties.rs"),
        Planted::AskTakenTwice => Directed("core/node/tests/scenarios/elsewhere.rs"),
        Planted::SleepsAfterLeaderRestart => Breach(Promise::Liveness, "sleeping_groups"),
        Planted::SleepsThroughDeadline | Planted::SleepCountsAsOutage => {
            Directed("core/node/tests/scenarios/sleep.rs")
        }
        Planted::LeaderReturnsToSlowDisk => Directed("core/node/tests/scenarios/preferred_leaders.rs"),
        Planted::RemotePositionDropped => Directed("core/node/tests/scenarios/foreign_sessions.rs"),
        Planted::OutagePostponesExpiry => Directed("core/node/tests/scenarios/expiry_times.rs"),
        Planted::UsersShareIdempotencyKeys | Planted::PaxosForgetsEvictedKeys => {
            Directed("core/node/tests/scenarios/retries.rs")
        }
        Planted::ExtraLookup => Directed("verify/cost/tests/cost.rs"),
        Planted::UnknownIsNotFound => Outcomes("restarts"),
        Planted::NoLeaderUnsaid => Breach(Promise::Liveness, "restarts"),
        Planted::StopsAsLeader | Planted::StopsUnreleased | Planted::CommitWrittenLate => {
            Directed("core/node/tests/scenarios/without_leader.rs")
        }
        Planted::ProvisionalLogDropped
        | Planted::StrongShowsProvisional
        | Planted::LastPendingUncounted
        | Planted::LockOnBothSides
        | Planted::LaterClockWins
        | Planted::OverwrittenInSilence
        | Planted::DeletionAlwaysWins
        | Planted::SuccessorOfRefusedApplied
        | Planted::ReservationSpentTwice => Worlds("degrade_sides"),
        Planted::ReconciledTwice | Planted::ProvisionalLogInMemory => Worlds("degrade_and_restarts"),
        Planted::OrderLost => Worlds("degrade_three_sides"),
        Planted::DegradesBesideAMajority => Worlds("degrade_partial"),
        Planted::ForgottenKeyApplied => Worlds("degrade_keys"),
        Planted::TooMuchToReturn => Breach(Promise::Liveness, "degrade_sides"),
        Planted::SegmentsUnsynced | Planted::OffsetOutlivesData | Planted::OffsetUnloaded => {
            Outcomes("streams_power_cuts")
        }
        Planted::LateCopyRevivesStream
        | Planted::JournalOmitsDeletion
        | Planted::NewProducerStartsAnywhere => Outcomes("spread_late_requests"),
        Planted::DuplicateIsAGap
        | Planted::LastStableOffsetIncluded
        | Planted::LateEndEndsNext
        | Planted::LateBatchBegins
        | Planted::MarkersFirst
        | Planted::OffsetsFromIndexes
        | Planted::StagedOffsetWins
        | Planted::CommittedAtDelivery => Outcomes("streams_late_requests"),
        Planted::MergeSwallowsWaiting
        | Planted::OffsetPassesLease
        | Planted::ExpiredTokenAcks
        | Planted::TakeOverlaps
        | Planted::AckOutsideDecision
        | Planted::RoundDeliversTwice
        | Planted::MergeForgetsMembers
        | Planted::RewriteDropsDead
        | Planted::AttemptsInMemory
        | Planted::ReturnRevivesFinished
        | Planted::RetriesFirst
        | Planted::UndoUsesAttempt
        | Planted::ExpiryIsFree => Outcomes("jobs"),
        Planted::RewriteOvertakesReset | Planted::DeletedGroupReturns | Planted::TakesNeedRoom => {
            Directed("core/node/tests/scenarios/queues.rs")
        }
        Planted::RenewExceedsLimit
        | Planted::RetryFreesKey
        | Planted::IndexAppliedTwice
        | Planted::IdleKeyForgetsRate
        | Planted::BreakerProbesTwice
        | Planted::CancelLeaksSlot
        | Planted::TiesFavourLowOffsets => Outcomes("jobs_flow"),
        Planted::RestoreDropsLabels => Outcomes("jobs_flow_restores"),
        Planted::NewLeaderFiresAgain | Planted::CancelAfterDue | Planted::AppendFreesName => {
            Outcomes("jobs_schedules")
        }
        Planted::StepIgnoresOwner
        | Planted::WritesOutsideStep
        | Planted::OwnerNotCounted
        | Planted::SecondStartResets
        | Planted::TimeoutNotStored => Outcomes("runs"),
        Planted::WaitIgnoresInbox | Planted::TimerNotRenewed | Planted::LostOwnerBlocks => {
            Breach(Promise::Liveness, "runs")
        }
        Planted::AgeIgnoresJobs => Outcomes("jobs_weeks"),
        Planted::RestoreDropsDone => Outcomes("jobs_restores"),
        Planted::DecideInLaterTerm
        | Planted::FinishIgnoresIndex
        | Planted::ReleaseAfterUnknown
        | Planted::RunningEndsAtDeadline
        | Planted::RunningReadLast
        | Planted::DeposedHomeAnswers
        | Planted::ForgottenBeforeFinished => Outcomes("across_steps"),
        Planted::DecideIgnoresPremise | Planted::FinishPassesConvoy | Planted::VoteShowsGuessedRevision => {
            Outcomes("across_convoys")
        }
        Planted::FinishChecksQuota
        | Planted::VotesBeforeRecord
        | Planted::RefusalSkipsDecide
        | Planted::CompareNotHeld
        | Planted::RangeAdmitsInsert
        | Planted::ReadPassesHold
        | Planted::CausalPassesHold
        | Planted::EarlyAckMeetsHold
        | Planted::LeaseEndsUnderHold
        | Planted::GuestOutlivesLease
        | Planted::CutIgnoresHold
        | Planted::BackupBeforeMarkers => Outcomes("across_one_node"),
        Planted::HomeVaries | Planted::FinishOmitsPositions | Planted::CutUnconfirmed => {
            Outcomes("across_late_links")
        }
        Planted::EveryoneWaits | Planted::RestartLosesPlace => Breach(Promise::Liveness, "across_hot_key"),
        Planted::RecordInOneShard
        | Planted::RestoredLeaseIdReused
        | Planted::LockNotCopied
        | Planted::SequencesStayBehind
        | Planted::FrozenShardReads
        | Planted::TokenFalls
        | Planted::CancelAfterSwitch => Outcomes("swarm_reshards"),
        Planted::PassMissesDeletion
        | Planted::NotesBeginAfterView
        | Planted::LatePassOverwrites
        | Planted::RestartKeepsOldRows
        | Planted::ChangedPageNotNoted
        | Planted::RowWithoutLeaseDropped
        | Planted::SwitchSkipsComparison
        | Planted::NewLeaderDropsReshard
        | Planted::PauseCostsLeases => Outcomes("swarm_reshard_passes"),
        Planted::HalfSectionNotApplied
        | Planted::RecoveryIgnoresLostReshard
        | Planted::ReshardHidesLostWrites
        | Planted::RefusedWaiterStays => Outcomes("swarm"),
        Planted::RestoreKeepsTransaction => Outcomes("swarm_restored_transactions"),
        Planted::BackupWaitsForOtherShard => Breach(Promise::Liveness, "swarm_partial_backups"),
        Planted::RecoveredCopyStaysPaused => Breach(Promise::Liveness, "swarm_lost_shard"),
        Planted::OutboxOvertakes => Outcomes("across_streams_failovers"),
        Planted::EndOvertakesGuest => Breach(Promise::Liveness, "across_streams_late"),
        Planted::TrimOvertakesReset | Planted::BatchWithoutJoin => Outcomes("across_streams_late"),
        Planted::AgeByProducer => Outcomes("streams_clocks"),
        Planted::DamageEndsSegment => Outcomes("streams_damage"),
        Planted::ScrubSkipsLastBlock => Breach(Promise::Liveness, "streams_cold_rot"),
        Planted::PendingSkipsPuts | Planted::PendingSurvivesTerm => Outcomes("redis_failovers"),
        Planted::LongProgramSurvivesTerm | Planted::WritesPassLongProgram => Outcomes("redis_long_programs"),
        Planted::StaleRowCarried => Outcomes("redis_crashes"),
        Planted::UnchangedAnsweredEarly => Outcomes("redis_cut_off_leaders"),
        Planted::ProgramResentInSameTerm => Outcomes("redis_partitions"),
        Planted::ProgramResentUnsearched => Outcomes("placement_redis"),
        Planted::RemoteWatchSkips => Outcomes("placement_watches"),
        Planted::RouteConfirmsRead | Planted::DuplicateRefusedAfterMove => {
            Directed("core/node/tests/scenarios/without_replica.rs")
        }
        Planted::PopForClosedConnection | Planted::TicketRenewed => Outcomes("redis_waiters"),
        Planted::ClockFromWall | Planted::ReaderExpiresKey => Outcomes("redis_clocks"),
        Planted::WakeNotPassedOn => Outcomes("redis_idle_workers"),
        Planted::PastReadsLaterEdits | Planted::PutBackLosesDeadline => Outcomes("redis_long_terms"),
        Planted::ClockRestarts | Planted::SplitOmitsChange | Planted::DueFieldsSkipped => {
            Outcomes("redis_long_terms")
        }
        Planted::PutKeepsPages | Planted::StoppedScriptCommits => Outcomes("redis_crashes"),
        Planted::JointSkipped | Planted::LearnerCommits => Worlds("topology_registers"),
        Planted::AcksOfLaterMembers => Worlds("topology_receipts"),
        Planted::ReplicaIdReused | Planted::LeaseOutlivesChange | Planted::SnapshotLacksReceiver => {
            Directed("core/raft/tests/raft/planted.rs")
        }
        Planted::LearnerConfirmsRead
        | Planted::FloorNotAdopted
        | Planted::GenerationNotChecked
        | Planted::BoundEndsWithRemoval => Directed("core/node/tests/scenarios/topology.rs"),
        Planted::JointNeverLeft => Breach(Promise::Liveness, "topology_crashes"),
        Planted::LaggingPeerRefusesNewDisk => Breach(Promise::Liveness, "topology_new_disks"),
        Planted::KeysNotDecidedAnew => Outcomes("topology_paxos_exchange"),
        Planted::RetiredBeforeDrained => Worlds("topology_degrade"),
        Planted::StandbyPacesWrites => Worlds("standby_slow_link"),
        Planted::CutBeforeStored | Planted::TimeFromRoundTwo | Planted::ForgetPassesPause => {
            Worlds("standby_transfers")
        }
        Planted::MarkerPassesPause => Worlds("standby_streams"),
        Planted::TimeNeedsNoMajority => Worlds("standby_straggler"),
        Planted::EarlierLifeReturns => Worlds("standby_sequences"),
        Planted::CheckpointBeyondCutAccepted => Worlds("standby_backlog"),
        Planted::CommitIntoGap | Planted::RecoveryForgetsSequences => Worlds("standby_returning"),
        Planted::RetryKeepsOldRevision => Worlds("swarm_returning"),
        Planted::LossesOmitRecords | Planted::SurvivorDeniesLosses => Worlds("standby_promotion"),
        Planted::DemotedBeforeDrained => Worlds("standby_switch_degrade"),
        Planted::LastBlockDeleted => Breach(Promise::Liveness, "topology_last_copy"),
        Planted::LogEndsDuringCopy => Breach(Promise::Liveness, "placement_busy_shards"),
        Planted::MemberIdReused
        | Planted::LogSurvivesErasure
        | Planted::ErasedBeforeSettled
        | Planted::ErasedByAbsence
        | Planted::StartedBeforeCheckpoint => Worlds("placement_crashes"),
        Planted::MovesNotCounted => Breach(Promise::Safety, "placement_balance"),
        Planted::FillingDiskKept | Planted::FillingDiskRefilled => {
            Breach(Promise::Liveness, "placement_filling_disk")
        }
        Planted::RemovedBlockAwaited => Breach(Promise::Liveness, "topology_full_streams"),
        Planted::DrainNeedsSpace => Breach(Promise::Liveness, "topology_full_node"),
        Planted::RepairIgnoresZones => Breach(Promise::Safety, "placement_zones"),
        Planted::FirstNodeFoundsAgain => Outcomes("topology_growth"),
        Planted::RecoveryReusesNumbers | Planted::RecoveryPicksShorterLog => {
            Outcomes("topology_recovery_lagging")
        }
        Planted::MoveNotJudged | Planted::AcceptedLossNotListed => Outcomes("topology_two_disks"),
        Planted::MembersNotCompared => Outcomes("edited_lists"),
        Planted::OtherDiskAccepted | Planted::OldCopyAccepted | Planted::EmptyVotesAtOnce => {
            Directed("core/node/tests/scenarios/disks.rs")
        }
        Planted::SpeedsNotCompared => Directed("core/node/tests/scenarios/slow_log.rs"),
        Planted::SuspicionStays | Planted::SuspicionElects => {
            Directed("core/node/tests/scenarios/suspicion.rs")
        }
        Planted::StartedVotesAtOnce | Planted::VotesNotRefused | Planted::LeaseOutlivesHandOver => {
            Directed("core/raft/tests/raft/read_leases.rs")
        }
        Planted::PriorTermCommitted | Planted::ReadContextReused => {
            Directed("core/raft/tests/raft/planted.rs")
        }
    }
}

impl Search {
    /// Returns the scenario whose worlds are searched.
    fn scenario(self) -> Option<&'static str> {
        match self {
            Search::Worlds(name) | Search::Outcomes(name) | Search::Breach(_, name) | Search::Twice(name) => {
                Some(name)
            }
            Search::Experiments | Search::Directed(_) => None,
        }
    }
}

/// The first failure that a bug caused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Detection {
    /// The seed of the failing world.
    pub seed: u64,
    /// The broken invariant.
    pub invariant: &'static str,
    /// Description of the failure.
    pub message: String,
}

/// Returns the options for worlds that are searched like those for the bug `like`, with `bug` planted in them.
///
/// # Errors
/// If the scenario cannot be read.
pub fn options(like: Planted, bug: Option<Planted>, left_out: OmittedInvariants) -> Result<Options, String> {
    let looks = search(like);
    let file = |name: &str| {
        let folder = [
            "across",
            "degrade",
            "jobs",
            "placement",
            "redis",
            "runs",
            "spread",
            "standby",
            "streams",
            "swarm",
            "threads",
            "topology",
        ]
        .into_iter()
        .find(|folder| name.starts_with(folder))
        .unwrap_or("fast");
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("scenarios/{folder}/{name}.toml"))
    };
    let scenarios = looks.scenario().map(|name| Constraints::load(&file(name)).map(Arc::new)).transpose()?;
    let outcomes_only = !matches!(looks, Search::Worlds(_) | Search::Experiments);
    let scenarios = scenarios.into_iter().collect();
    Ok(Options { planted: bug, outcomes_only, scenarios, left_out, ..Options::default() })
}

/// Searches for a bug in these seeds. Returns the failure in the first seed that has one; `None` also if the bug is
/// searched for by a test.
///
/// # Errors
/// If the scenario cannot be read.
pub fn find(
    bug: Planted,
    seeds: Range<u64>,
    left_out: OmittedInvariants,
) -> Result<Option<Detection>, String> {
    let looks = search(bug);
    let options =
        Options { untraced: !matches!(looks, Search::Twice(_)), ..options(bug, Some(bug), left_out)? };
    let promise = match looks {
        Search::Directed(_) => return Ok(None),
        Search::Breach(promise, _) => promise,
        _ => Promise::Safety,
    };
    Ok(first(seeds, &|seed| {
        let found = |invariant, message| Some(Detection { seed, invariant, message });
        if looks == Search::Experiments {
            let error_text = lab::confirm(&lab::any(seed), &options).err()?;
            return found("predictions", error_text);
        }
        let outcome = run_seed(seed, &options);
        match outcome.verdict {
            _ if matches!(looks, Search::Twice(_)) => {
                let differs = run_seed(seed, &options).trace_hash != outcome.trace_hash;
                let is_broken = differs && !options.left_out.holds("two_runs_are_equal");
                is_broken.then(|| found("two_runs_are_equal", "two runs had different traces".into()))?
            }
            Verdict::Failed(failure) if failure.promise == promise => {
                found(failure.invariant, failure.message)
            }
            _ => None,
        }
    }))
}

/// Runs `look` for the seeds on all cores. Returns the result of the first seed that has one.
fn first(seeds: Range<u64>, look: &(dyn Fn(u64) -> Option<Detection> + Sync)) -> Option<Detection> {
    let next = AtomicU64::new(seeds.start);
    let found: Mutex<Option<Detection>> = Mutex::new(None);
    let threads = thread::available_parallelism().map_or(1, |cores| cores.get());
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while found.lock().expect("no thread panics with the lock").is_none() {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let Some(new) = look(seed) else { continue };
                    let mut found = found.lock().expect("no thread panics with the lock");
                    if found.as_ref().is_none_or(|found| new.seed < found.seed) {
                        *found = Some(new);
                    }
                }
            });
        }
    });
    found.into_inner().expect("no thread panics with the lock")
}

/// Results of the searches for one bug.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// Name of the bug.
    pub bug: String,
    /// Description of the search.
    pub scenario: String,
    /// Invariants that the bug broke, without repetitions.
    pub caught_by: Vec<&'static str>,
    /// Number of seeds that each search needed; `None` if [`SEEDS_MAX`] seeds were not enough.
    pub seeds: Vec<Option<u64>>,
    /// Families of invariants that catch the bug in the seeds of the first search, each found with the previous
    /// families left out. If there is only one family, the bug is not caught without it.
    pub families: Vec<&'static str>,
}

/// Searches for a bug from every start, then repeats the first search without the families that caught the bug.
///
/// # Errors
/// If the scenario cannot be read.
pub fn measure(bug: Planted) -> Result<Row, String> {
    let scenario = match search(bug) {
        Search::Worlds(name) => name.into(),
        Search::Outcomes(name) => format!("{name}, effects only"),
        Search::Breach(_, name) => format!("{name}, liveness and crashes"),
        Search::Twice(name) => format!("{name}, each seed twice"),
        Search::Experiments => "experiments with the planner".into(),
        Search::Directed(test) => test.into(),
    };
    let (bug_name, seeds, caught_by, families) = (bug.name(), Vec::new(), Vec::new(), Vec::new());
    let mut row = Row { bug: bug_name, scenario, caught_by, seeds, families };
    if let Search::Directed(_) = search(bug) {
        return Ok(row);
    }
    for start in STARTS {
        let found = find(bug, start..start + SEEDS_MAX, OmittedInvariants::NOTHING)?;
        row.seeds.push(found.as_ref().map(|found| found.seed - start + 1));
        row.caught_by.extend(found.map(|found| found.invariant));
    }
    if search(bug) != Search::Experiments
        && let Some(first) = row.seeds[0]
    {
        row.families = ablate(bug, STARTS[0]..STARTS[0] + first)?;
    }
    row.caught_by.sort_unstable();
    row.caught_by.dedup();
    Ok(row)
}

/// Returns the families of invariants that catch a bug in these seeds: the first with all families in use, each
/// further one with the previous families left out.
///
/// # Errors
/// If the scenario cannot be read.
pub fn ablate(bug: Planted, seeds: Range<u64>) -> Result<Vec<&'static str>, String> {
    let (mut found, mut left_out) = (Vec::new(), OmittedInvariants::NOTHING);
    while let Some(Detection { invariant, .. }) = find(bug, seeds.clone(), left_out.clone())? {
        let family = family(invariant).ok_or_else(|| format!("{invariant} is of no family"))?;
        found.push(family);
        left_out.leave_out(&format!("family:{family}"))?;
    }
    Ok(found)
}

/// Returns the family of an invariant.
pub fn family(invariant: &str) -> Option<&'static str> {
    FAMILIES.iter().find(|(_, names)| names.contains(&invariant)).map(|(family, _)| *family)
}

impl Row {
    /// Formats the row with tabs between its cells.
    pub fn line(&self) -> String {
        let number = |seeds: Option<u64>| seeds.map_or(format!("> {SEEDS_MAX}"), |seeds| seeds.to_string());
        let mut sorted = self.seeds.clone();
        sorted.sort_by_key(|seeds| seeds.unwrap_or(u64::MAX));
        let seeds = match sorted[..] {
            [] => "one run".to_string(),
            [.., worst] => format!("{} (at most {})", number(sorted[sorted.len() / 2]), number(worst)),
        };
        let caught_by = if self.caught_by.is_empty() { "the test".into() } else { self.caught_by.join(", ") };
        let families = match self.families[..] {
            [] => "-".to_string(),
            [only] => format!("only {only}"),
            [..] => self.families.join(", then "),
        };
        format!("{}\t{}\t{caught_by}\t{seeds}\t{families}", self.bug, self.scenario)
    }
}
