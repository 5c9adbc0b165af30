//! Deliberate bugs, to prove that a checker catches each. `verify/planted/bugs.tsv` lists the source of each bug
//! and the checker that caught it.
//! The bugs of streams, queues, schedules and runs are in `streams.rs`.
//!
//! A node runs with at most one of them. Each bug is a call of `types::planted!` or `types::has_bug!` that skips a
//! safeguard. Only builds with debug assertions can have the feature `planted`, so release builds have none of them.

use super::streams::with_bugs_of_streams;

macro_rules! catalogue {
    ($($bugs:tt)*) => {
        with_bugs_of_streams! { { $($bugs)* } }
    };
}

catalogue! {
    /// A replica that differs from the majority continues to serve reads.
    DifferenceIgnored,
    /// Votes and acknowledgements are sent before their write is durable.
    AckBeforeFsync,
    /// The hard state is written without the vote.
    VoteNotPersisted,
    /// A node numbers the groups of keyspaces in the order in which it starts them.
    GroupByCount,
    /// Transactions run their first branch whatever the result of their compares.
    TxnIgnoresCompares,
    /// The cluster's version is raised without checking that every member supports it.
    FinalizedUnasked,
    /// Only the first addition of a transaction is applied, on all replicas alike.
    TxnAppliedInPart,
    /// A new leader does not know the idempotency keys that were used under earlier leaders.
    KeysForgottenByNextLeader,
    /// Newer idempotency keys evict keys whose time has not passed, although no limit is configured.
    KeysEvictedByCount,
    /// Every second leader ignores quotas.
    QuotaForgotten,
    /// Writes that require all replicas are acknowledged by a majority.
    AllMeansQuorum,
    /// Causal reads are served by any replica, whatever the session has seen.
    SessionIgnored,
    /// A replica's freshness counts from the arrival of its leader's last message, not from its sending.
    FreshByHearsay,
    /// A node that learns that a keyspace was deleted and created again continues with the old group.
    DeletionMissed,
    /// The receipt of an eventual read claims that the data is current.
    StalenessHidden,
    /// A leader acknowledges a write early before the write is on its own disk.
    EarlyBeforeFsync,
    /// Entries that an append overwrites are missing in the list of lost writes.
    LostForgottenAtAppend,
    /// The receipt of an early acknowledgement claims that a majority has the write.
    EarlyClaimsQuorum,
    /// The timestamp of a receipt is the wall clock's reading.
    HlcIsWallClock,
    /// A watch that falls behind the changes in memory continues at the first of them.
    WatchSkipsHistory,
    /// A watch that falls behind a compaction continues above it, without an error.
    WatchSkipsCompacted,
    /// A watch from a revision that a replica has not applied yet begins at the replica's current revision.
    WatchFromOwnRevision,
    /// A new leader treats the time of every lease as expired.
    LeasesNotExtended,
    /// A node that leads again uses the lease times of its earlier term.
    LeasesOfOldTerm,
    /// A leader acknowledges keep-alives without confirming its leadership.
    KeepAliveUnconfirmed,
    /// A leader reports the leases that share a keep-alive as renewed, and does not renew them.
    SharedLeasesNotRenewed,
    /// A new leader gives every lease its whole time to live, whatever its recorded end.
    LeasesRestarted,
    /// A leader acknowledges keep-alives beyond a lease's recorded end without logging them.
    RenewalNotLogged,
    /// A node votes immediately after its start, though it may have confirmed a leader just before.
    StartedVotesAtOnce,
    /// A node forgets on a change of term that it has heard from a leader, so it votes and campaigns as the engine
    /// alone would.
    VotesNotRefused,
    /// A leader counts its lease from the arrival of the confirmation.
    LeaseFromConfirmation,
    /// A leader's lease lasts twice as long as other nodes refuse to vote, which is as long as an election may
    /// take.
    LeaseOutlastsRefusal,
    /// A leader uses its lease after it asked another node to campaign.
    LeaseOutlivesHandOver,
    /// A node without a known leader lets requests wait until their deadline.
    RefusesAtDeadline,
    /// Eventual reads are sent to the leader.
    EventualNeedsLeader,
    /// Fences are not checked when entries are applied.
    StaleFenceAccepted,
    /// A place in a lock's queue gets the token that the etcd API shows for its predecessor.
    TokenWithoutGap,
    /// The first of several operations on a value is lost: the second is applied to the original value.
    FirstOperationOverwritten,
    /// Operations on values run without a check of their idempotency keys.
    OperationsNotDeduplicated,
    /// The hard state is written with the term of the log's last entry, which may be lower.
    TermNotPersisted,
    /// A leader treats an entry of an earlier term as committed once a majority has it.
    PriorTermCommitted,
    /// All read rounds have the same number, so a late response to an old round confirms a new one.
    ReadContextReused,
    /// A leader serves strong reads without confirming its leadership.
    ReadUnconfirmed,
    /// A follower's request confirms the leader, although two nodes are no majority.
    FollowerIsMajority,
    /// A strong read that shares another read's proof is answered below the proven index.
    ReadSkipsIndex,
    /// Lanes give the same numbers to different requests.
    LanesShareNumbers,
    /// A strong read at a follower joins a request to the leader that was sent before the read arrived.
    QuestionJoined,
    /// Recovery treats the entry after the checkpoint as applied, although it is not.
    EntryLostInCrash,
    /// A deposed leader ends the leases that have expired by its own measurement.
    RevokedByOldLeader,
    /// A put that should keep its key's lease removes it.
    KeptLeaseLost,
    /// The time of leases is measured with the wall clock.
    LeasesByWallClock,
    /// A log that is damaged in its middle is cut off there, as if the rest had never been synced. A bug in the
    /// log.
    DamageTruncated,
    /// A node that rejects its damaged log creates a file on the disk, which must stay unchanged. A bug in the log.
    RefusalLeavesNote,
    /// The last record of an idempotency key is not stored atomically with its effect, so a crash can lose it.
    KeyApartFromEffect,
    /// A node panics at a response to a request that it has already dropped.
    LateReplyPanics,
    /// Election timeouts depend on the number of groups started in this process, not on the seed alone.
    SeedOfTheProcess,
    /// A request whose deadline has passed is dropped without a response.
    LateUnanswered,
    /// A read at a revision is served from the newest state.
    PastIsNewest,
    /// A leader compacts history after half of its retention time.
    CompactsYoung,
    /// A node is not notified that its disk has free space again.
    RoomNeverNoticed,
    /// A leader whose disk is nearly full rejects deletes too.
    DeletesNeedRoom,
    /// Writes are stored without the positions in other groups that their writers had seen.
    FrontierForgotten,
    /// Frames are accepted whatever their checksum. A bug in the peer protocol.
    ChecksumIgnored,
    /// A snapshot is installed without its idempotency records.
    SnapshotWithoutKeys,
    /// An acceptor of a Paxos keyspace responds with a promise that it does not store.
    PromiseNotPersisted,
    /// An acceptor accepts any ballot, even one below its promise.
    OldBallotAccepted,
    /// A read returns the newest register that it found, even if no majority has it. A bug in the crate `paxos`.
    ReadLeavesRoundOpen,
    /// An acceptor forgets a deleted key, and accepts messages from before the deletion.
    DeletionForgottenAtOnce,
    /// A proposer continues a removed key's revisions from its own floor, which a new disk may lack.
    FloorOfProposerOnly,
    /// A peer that was suspected once stays suspected, whatever it sends.
    SuspicionStays,
    /// A follower campaigns because it suspects its leader, as if the connection were lost.
    SuspicionElects,
    /// A peer is accepted on any disk.
    OtherDiskAccepted,
    /// A peer is accepted on an old copy of its disk.
    OldCopyAccepted,
    /// A peer is accepted with any configured members.
    MembersNotCompared,
    /// A node without data votes before all members have reported that they are new.
    EmptyVotesAtOnce,
    /// A leader with a slow log transfers its leadership without checking the speed of the others' logs.
    SpeedsNotCompared,
    /// A node runs a request to its replica as often as it arrives, even one from before its last start.
    AskTakenTwice,
    /// Data that a leaderless replica has deleted returns with a replica that has not seen the deletion. This bug
    /// and all that follow are in the crate `leaderless`.
    DeletionForgotten,
    /// Changes are acknowledged and sent before they are on disk, so their dots are reused after a crash.
    DotReused,
    /// An incoming change replaces the current value instead of being merged with it.
    LastWriteWins,
    /// After a comparison of values, a replica claims everything that the other one had seen at its end, not at its
    /// beginning.
    ClaimedTooMuch,
    /// Changes are applied when they arrive, without those that they depend on.
    CausesIgnored,
    /// Assignments that a merge hides are missing in the list of superseded writes.
    SupersededInSilence,
    /// A read of several replicas counts them, but returns only the local value.
    CopiesNotMerged,
    /// A write replaces all siblings that its replica has.
    ContextIgnored,
    /// A replica removes an expired key from its rows without a change that informs the others.
    ExpiredInSilence,
    /// An anti-entropy response that is too long for a message is dropped. A bug in leaderless replicas.
    LongValueDropped,
    /// A node uses its own wall clock although a majority disagrees with it.
    WrongClockTrusted,
    /// Every position in a session token counts as real.
    ForeignPositionTrusted,
    /// The freshness of another replica's data counts from its arrival, not from the request.
    AgeByArrival,
    /// Any replica drops the total that a deletion removed, although a concurrent increment can still arrive.
    FloorDroppedEarly,
    /// An increment does not record the expiry under which it is made.
    ExpiryNotInherited,
    /// An increment of a score assigns the sum.
    ScoreIncrementAssigns,
    /// A node rejects requests for keyspaces that it does not know yet as if they did not exist. A bug in the node,
    /// like the next two.
    UnknownIsNotFound,
    /// A node without a leader does not report that to clients that wait for events.
    NoLeaderUnsaid,
    /// A leader that is about to stop does not transfer its leadership.
    StopsAsLeader,
    /// A node stops while a peer still waits for the response to a forwarded write.
    StopsUnreleased,
    /// A get looks up its key twice. The response is right, and only costs more.
    ExtraLookup,
    /// The heartbeats of a restarted node still confirm its former leaderships.
    SleepsAfterLeaderRestart,
    /// A leader sleeps although a lease, deadline or timer is about to end.
    SleepsThroughDeadline,
    /// A new leader counts the time in which it slept as an outage, and prolongs leases by it.
    SleepCountsAsOutage,
    /// The preferred leader gets the lead although its log is slow.
    LeaderReturnsToSlowDisk,
    /// A node drops a session's position in a shard of which it has no replica.
    RemotePositionDropped,
    /// The commit index is written to disk only with entries. So a node that restarts alone lacks the last writes
    /// and keyspaces.
    CommitWrittenLate,
    /// A node that rejoins drops its pending provisional writes. This bug and all that follow are in the node's
    /// module `degrade`.
    ProvisionalLogDropped,
    /// A strong read includes the node's pending provisional writes.
    StrongShowsProvisional,
    /// A provisional write runs each time that a leader proposes it.
    ReconciledTwice,
    /// A degraded node accepts a put that requires an absent key, with which clients take locks.
    LockOnBothSides,
    /// A provisional write replaces a committed write if its side's logical clock is further.
    LaterClockWins,
    /// Values that reconciliation replaced are missing in the list of differences.
    OverwrittenInSilence,
    /// A node starts without the provisional writes that it had accepted.
    ProvisionalLogInMemory,
    /// Provisional writes are reconciled writer by writer, also before their causes.
    OrderLost,
    /// A provisional delete is applied under every rule.
    DeletionAlwaysWins,
    /// A provisional write is applied although the write that it follows was refused.
    SuccessorOfRefusedApplied,
    /// A replica without a leader degrades although it reaches a replica that has one.
    DegradesBesideAMajority,
    /// A node with more than a few provisional writes cannot rejoin.
    TooMuchToReturn,
    /// A receipt does not count the last pending write of each writer.
    LastPendingUncounted,
    /// A provisional write is applied although the record of its idempotency key may be forgotten.
    ForgottenKeyApplied,
    /// A node does not subtract its pending spends from its reservation.
    ReservationSpentTwice,
    /// A checkpoint frees the log without syncing its segments.
    SegmentsUnsynced,
    /// The scrub leaves out the last block of each segment.
    ScrubSkipsLastBlock,
    /// The catalog names a file that is not synced.
    RunUnsynced,
    /// A merge's old files are removed while a fork or a snapshot still reads them.
    MergeRemovesReadFile,
    /// The history's boundary hides no version of a partly removed revision.
    BoundaryIgnoresKey,
    /// A merge drops a deletion although an older run has the key.
    MergeDropsDeletion,
    /// A checkpoint copies the values of deleted keys, also on a full disk.
    DeletionCopiesValues,
    /// A start treats a missing file of a run as empty.
    MissingRunIsEmpty,
    /// A block that redb does not find reads as empty.
    MissingBlockIsEmpty,
    /// The rewrite of a value file drops the value after each dead one.
    RewriteDropsLiveValue,
    /// A checkpoint removes a file without live values before it has committed.
    FreedBeforeCommit,
    /// A value file is removed while a fork or a snapshot still reads it.
    ValueFileRemovedUnderView,
    /// The checksum of a value file's index is not verified.
    ValueIndexUnchecked,
    /// Removed data reaches no checkpoint until further writes fill the memtable.
    ReclaimWaitsForAWrite,
    /// A put into a range of deletions leaves that range known as empty.
    PutKeepsGap,
    /// A checkpoint leaves its changed keys in the cache of rows.
    ChangedRowStaysCached,
    /// A row that an older view adds to the cache also serves the later views.
    LateRowStaysCached,
    /// The cached rows of a group stay valid after a snapshot has replaced it.
    SnapshotKeepsCachedRows,
    /// The removal of events leaves their notes in the state hash.
    ReclaimOmitsNote,
    /// A leader exchanges the voters in one entry, without a joint step.
    JointSkipped,
    /// A learner's acknowledgements count towards the commit.
    LearnerCommits,
    /// A replica accepts messages that were meant for the node's earlier disk.
    ReplicaIdReused,
    /// A read that a learner forwards counts as confirmed by a majority.
    LearnerConfirmsRead,
    /// A read lease continues after the members have changed.
    LeaseOutlivesChange,
    /// A receipt counts the voters at the time of the response, not those that committed the entry.
    AcksOfLaterMembers,
    /// No leader ends a joint change that an earlier leader began.
    JointNeverLeft,
    /// A leader sends a snapshot whose members lack its receiver.
    SnapshotLacksReceiver,
    /// An acceptor reports its keys as handed over without deciding them anew.
    KeysNotDecidedAnew,
    /// A new acceptor does not adopt the floor of the old acceptors.
    FloorNotAdopted,
    /// An acceptor answers requests of an earlier generation.
    GenerationNotChecked,
    /// A leaving node reports that it has drained while it still has data of its own.
    RetiredBeforeDrained,
    /// A node leaves although it may have the last good copy of a block.
    LastBlockDeleted,
    /// A leader keeps the entries after a snapshot only while they fit into its log cache.
    LogEndsDuringCopy,
    /// A replica that returns to a disk has the ID of the erased replica.
    MemberIdReused,
    /// The erasure of a replica leaves its entries and its vote in the shared log.
    LogSurvivesErasure,
    /// Replicas report that a move is complete as soon as they know of it.
    ErasedBeforeSettled,
    /// A restarted node erases a replica that its checkpoint of the meta group does not list.
    ErasedByAbsence,
    /// A node starts an added replica while its checkpoint of the meta group may still order an erasure.
    StartedBeforeCheckpoint,
    /// The bound of lost writes ends when the lost node is removed.
    BoundEndsWithRemoval,
    /// A node refuses a new disk whose binding it does not know yet.
    LaggingPeerRefusesNewDisk,
    /// The first node of a grown cluster founds a cluster again on an empty disk.
    FirstNodeFoundsAgain,
    /// A recovery continues with the survivor's revisions and indexes.
    RecoveryReusesNumbers,
    /// A recovery selects the survivor with the shortest log.
    RecoveryPicksShorterLog,
    /// The check of a lost disk ignores the replicas from which a shard still moves.
    MoveNotJudged,
    /// The placer counts a node's replicas without the moves under way.
    MovesNotCounted,
    /// The placer replaces a replica without regard to zones.
    RepairIgnoresZones,
    /// The placer leaves the replicas on a disk that fills up.
    FillingDiskKept,
    /// The placer balances the replicas back onto the disk that it empties.
    FillingDiskRefilled,
    /// A leaving replica waits until the leader has the blocks that the group has removed.
    RemovedBlockAwaited,
    /// A replica on a full disk drains only after it has stored its demotion.
    DrainNeedsSpace,
    /// A loss that an operator has accepted is not put on the list of lost writes.
    AcceptedLossNotListed,
    /// A Redis program does not see the unapplied entries of other commands.
    PendingSkipsPuts,
    /// A node that leads again runs programs on the unapplied rows of its earlier term.
    PendingSurvivesTerm,
    /// An entry carries a row of the leader's checkpoint, although its memtable has a newer one.
    StaleRowCarried,
    /// A replica takes a carried row of a state that it has never had.
    RowOfOtherStateTaken,
    /// A program that changed nothing is answered before the entries that it saw are committed.
    UnchangedAnsweredEarly,
    /// A forwarded program is sent again before its term has ended.
    ProgramResentInSameTerm,
    /// A node without a replica sends a program to the next leader without asking for the first try's outcome.
    ProgramResentUnsearched,
    /// The forward of a node without a replica counts as a confirmation of the leader.
    RouteConfirmsRead,
    /// A node whose replica has left refuses the duplicate of a write that the replica has carried out.
    DuplicateRefusedAfterMove,
    /// A watch without a replica continues at the replica's revision, although its page ended earlier.
    RemoteWatchSkips,
    /// A woken waiter pops although its client has left. A bug in the driver of blocking commands.
    PopForClosedConnection,
    /// No further waiter is woken when a woken waiter leaves or is passed over.
    WakeNotPassedOn,
    /// A waiter gets a new ticket when it renews its request. A bug in the driver of blocking commands.
    TicketRenewed,
    /// The shard's clock is the leader's wall clock.
    ClockFromWall,
    /// The clock of deadlines starts again with each leader.
    ClockRestarts,
    /// A replica hides a due key from a read, although no entry has deleted the key.
    ReaderExpiresKey,
    /// A put over a collection leaves its pages behind.
    PutKeepsPages,
    /// A read of a collection's earlier version includes later edits from its journal.
    PastReadsLaterEdits,
    /// A put with the lease of the key's deadline removes the deadline.
    PutBackLosesDeadline,
    /// The entry that gives pages to a string leaves its own change out of the journal.
    SplitOmitsChange,
    /// The leader passes over hashes with due fields, so that only commands delete these fields.
    DueFieldsSkipped,
    /// A script that is stopped keeps its earlier writes.
    StoppedScriptCommits,
    /// A node that leads again proposes the changes that a long program computed in an earlier term.
    LongProgramSurvivesTerm,
    /// Writes of other APIs enter the log while a long program runs, and the program overwrites them.
    WritesPassLongProgram,
    /// A Decide takes effect although its attempt belongs to an earlier term.
    DecideInLaterTerm,
    /// A Finish applies the attempt's part, whichever entry prepared that part.
    FinishIgnoresIndex,
    /// A Decide counts a vote that rests on a wrong guess about another transaction of its convoy.
    DecideIgnoresPremise,
    /// A part is finished before a part of its convoy whose writes it has seen.
    FinishPassesConvoy,
    /// A vote counts although its results show the provisional revision of another part of its convoy.
    VoteShowsGuessedRevision,
    /// An attempt releases its parts when the outcome of its Decide is unknown.
    ReleaseAfterUnknown,
    /// An attempt counts as ended at its client's deadline, although its Decide may still commit.
    RunningEndsAtDeadline,
    /// The home reads the decisions before it notes whether the attempt runs.
    RunningReadLast,
    /// The home answers an inquiry about a part without confirming its leadership.
    DeposedHomeAnswers,
    /// The home forgets a decision before every shard has confirmed its Finish.
    ForgottenBeforeFinished,
    /// A Finish checks the quota again, and drops a part that exceeds it.
    FinishChecksQuota,
    /// The home of a request depends on the node that receives the request.
    HomeVaries,
    /// A Decide considers the votes before it looks up the idempotency key.
    VotesBeforeRecord,
    /// A vote's refusal is the response, without a Decide.
    RefusalSkipsDecide,
    /// A part does not hold the keys that it compares.
    CompareNotHeld,
    /// The hold of a range admits the insertion of a key.
    RangeAdmitsInsert,
    /// A strong read passes an exclusive hold.
    ReadPassesHold,
    /// A causal read passes an exclusive hold.
    CausalPassesHold,
    /// A Finish leaves the Prepares and the Decide out of the shard's frontier.
    FinishOmitsPositions,
    /// A write is acknowledged early although a hold may refuse its entry.
    EarlyAckMeetsHold,
    /// A lease ends although a part holds the lease or one of its keys.
    LeaseEndsUnderHold,
    /// A lease ends without its guests in other shards.
    GuestOutlivesLease,
    /// An append passes the hold of its partition.
    OutboxOvertakes,
    /// The trim of consumed records does not compare the offsets.
    TrimOvertakesReset,
    /// An attempt keeps its parts while it waits for an older attempt.
    EveryoneWaits,
    /// An attempt that restarts gets a new age.
    RestartLosesPlace,
    /// A shard accepts a transactional batch for a partition that its guest has not joined.
    BatchWithoutJoin,
    /// A shard ignores the end of a Kafka transaction that arrives before the transaction's permit.
    EndOvertakesGuest,
    /// A cut omits its second round.
    CutUnconfirmed,
    /// A cut reads and confirms keys that are held exclusively.
    CutIgnoresHold,
    /// A backup forks a shard that still has decisions.
    BackupBeforeMarkers,
    /// A copy into other shards gives each idempotency record to one shard only.
    RecordInOneShard,
    /// After a copy into other shards, a shard assigns the ID of an earlier lease.
    RestoredLeaseIdReused,
    /// A copy into other shards leaves a lock's queue under its old stored name.
    LockNotCopied,
    /// A partition moves to another shard without its producers' sequence numbers.
    SequencesStayBehind,
    /// A frozen shard serves reads.
    FrozenShardReads,
    /// The revisions of new shards do not begin above those of all old shards.
    TokenFalls,
    /// A cancellation thaws the old shards without its compare-and-set, also after the switch has begun.
    CancelAfterSwitch,
    /// A later pass of a reshard does not send the deletion of a key.
    PassMissesDeletion,
    /// The notes of a reshard begin only after its first pass.
    NotesBeginAfterView,
    /// A new shard applies a late or repeated step of a pass again.
    LatePassOverwrites,
    /// A new shard accepts a sender that begins again, and keeps the rows of its earlier passes.
    RestartKeepsOldRows,
    /// The notes of a reshard lack the pages of collections.
    ChangedPageNotNoted,
    /// A new shard drops a key that arrives before its lease.
    RowWithoutLeaseDropped,
    /// A new shard opens although an old shard has not compared and closed its passes.
    SwitchSkipsComparison,
    /// The time of a reshard's pause counts for the leases in the new shards.
    PauseCostsLeases,
    /// A new leader of the meta group does not continue the reshards that an earlier leader has begun.
    NewLeaderDropsReshard,
    /// A producer continues its Kafka transaction after a restore has removed the first records.
    RestoreKeepsTransaction,
    /// A section of a restore ends `not_applied` after some of its steps took effect.
    HalfSectionNotApplied,
    /// The backup of a shard waits for the held keys of its leases, and for their keys in other shards.
    BackupWaitsForOtherShard,
    /// A recovery does not open a resharded shard whose copy it has lost.
    RecoveredCopyStaysPaused,
    /// A recovery jumps no further than a reshard that its survivors have missed.
    RecoveryIgnoresLostReshard,
    /// The old shards of a reshard count as a deleted keyspace, whose lost writes are not listed.
    ReshardHidesLostWrites,
    /// A request for a lock ends `not_applied` although its place could not be removed.
    RefusedWaiterStays,
    /// A leader slows its writes down for a standby node.
    StandbyPacesWrites,
    /// A cut is recorded before the standby nodes have stored it.
    CutBeforeStored,
    /// A cut gets the time at which the standby nodes have stored it.
    TimeFromRoundTwo,
    /// The steps that end a transaction across shards pass the pause of a cut.
    ForgetPassesPause,
    /// The ends and markers of Kafka's transactions pass the pause of a cut.
    MarkerPassesPause,
    /// The status states its time for any set of standby nodes.
    TimeNeedsNoMajority,
    /// A promotion keeps the Paxos and leaderless rows that its nodes have from before a switch.
    EarlierLifeReturns,
    /// A promotion takes a shard from a survivor whose checkpoint is beyond the cut.
    CheckpointBeyondCutAccepted,
    /// A switch makes a standby node of a voter that has not handed over its data.
    DemotedBeforeDrained,
    /// The losses on an old disk lack the records of streams.
    LossesOmitRecords,
    /// A transaction commits a delivery whose records a recovery has lost or moved.
    CommitIntoGap,
    /// A recovery leaves the original revisions in the responses that it remembers for retries.
    RetryKeepsOldRevision,
    /// A recovery forgets the sequence numbers of Kafka's producers.
    RecoveryForgetsSequences,
    /// The earlier copy of a survivor's disk lists no losses, although a cut has dropped some of its writes.
    SurvivorDeniesLosses,
    /// A new leader does not count an outage towards the expiries.
    OutagePostponesExpiry,
    /// The record of an idempotency key has no owner, so all users share it.
    UsersShareIdempotencyKeys,
    /// A Paxos register keeps no trace of the idempotency keys that it evicts.
    PaxosForgetsEvictedKeys,
}
