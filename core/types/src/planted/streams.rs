//! The part of the [catalogue](super::catalogue) with the bugs of streams, queues, schedules and runs.

/// Defines the macro that declares these bugs behind the others.
macro_rules! catalogue {
    ($($bugs:tt)*) => {
        macro_rules! with_bugs_of_streams {
            ($others:tt) => {
                declare_bugs! { $others { $($bugs)* } }
            };
        }
        pub(super) use with_bugs_of_streams;
    };
}

catalogue! {
    /// A repeated batch is refused as out of order, so its producer sends it again in a new epoch.
    DuplicateIsAGap,
    /// A shard accepts a copy from an older list of streams, so a deleted stream returns there.
    LateCopyRevivesStream,
    /// A copy from the journal of changes omits deletions, so a shard keeps a deleted stream.
    JournalOmitsDeletion,
    /// A shard takes a new producer for a forgotten one, and accepts a batch that has overtaken the first.
    NewProducerStartsAnywhere,
    /// Readers of committed records also get the batch at the last stable offset.
    LastStableOffsetIncluded,
    /// A delayed commit or abort ends its producer's next transaction.
    LateEndEndsNext,
    /// A batch that arrives after its abort opens a transaction in its partition.
    LateBatchBegins,
    /// Compaction removes an abort marker before the records that it aborts.
    MarkersFirst,
    /// A trim shifts the offsets of the remaining records.
    OffsetsFromIndexes,
    /// A staged offset is committed even if its transaction aborts.
    StagedOffsetWins,
    /// A new leader drops the active segment, and keeps the offsets that groups committed in it.
    OffsetOutlivesData,
    /// A new leader reports committed offset 0 until it has appended to the partition.
    OffsetUnloaded,
    /// Retention counts from the producers' timestamps.
    AgeByProducer,
    /// A replica reports a damaged block as the end of its partition.
    DamageEndsSegment,
    /// A poll commits its records whatever the contract says.
    CommittedAtDelivery,
    /// The result for a job also finishes the earlier jobs of its range.
    MergeSwallowsWaiting,
    /// A shared group's committed offset passes running jobs.
    OffsetPassesLease,
    /// Retention by age removes the segments of a queue without regard to its jobs.
    AgeIgnoresJobs,
    /// The removal of finished jobs takes dead jobs for finished.
    RewriteDropsDead,
    /// The removal of finished jobs takes effect after a reset has revived them.
    RewriteOvertakesReset,
    /// A stream forgets that it has named groups, so a worker declares its deleted group again.
    DeletedGroupReturns,
    /// A full disk refuses the requests of workers.
    TakesNeedRoom,
    /// A job accepts the token of an earlier take.
    ExpiredTokenAcks,
    /// A take without new jobs gets running jobs, under their tokens.
    TakeOverlaps,
    /// A transaction's writes are applied although its `ack` is fenced.
    AckOutsideDecision,
    /// A round gives a worker a job of the next worker too.
    RoundDeliversTwice,
    /// A merged transaction stores only the idempotency record of its first member.
    MergeForgetsMembers,
    /// A restore keeps only a shared group's committed offset.
    RestoreDropsDone,
    /// A new leader counts the attempts of jobs from zero.
    AttemptsInMemory,
    /// The return of a job also revives a finished job.
    ReturnRevivesFinished,
    /// A take prefers all due retries to the new jobs that have waited longer.
    RetriesFirst,
    /// A job that did not fit into a take's response loses an attempt.
    UndoUsesAttempt,
    /// A lease that ends uses up no attempt.
    ExpiryIsFree,
    /// A renewal revives an ended lease although another job has got its slot.
    RenewExceedsLimit,
    /// A restore forgets the keys of the running jobs.
    RestoreDropsLabels,
    /// Under order, a key's next job starts while an earlier job waits for its retry.
    RetryFreesKey,
    /// Labels that come twice make their finished jobs wait again.
    IndexAppliedTwice,
    /// A key whose last job is finished forgets its spent tokens.
    IdleKeyForgetsRate,
    /// An open breaker lets two jobs probe at a time.
    BreakerProbesTwice,
    /// The cancellation of a running job does not free its key's slot.
    CancelLeaksSlot,
    /// Among keys with equally many running jobs, the key with the lowest offset goes first.
    TiesFavourLowOffsets,
    /// A new leader appends the record of a schedule's last due time again.
    NewLeaderFiresAgain,
    /// A named record is appended although it was cancelled after the leader had found it due.
    CancelAfterDue,
    /// A unique job frees its name when it is appended, so a second job waits beside it.
    AppendFreesName,
    /// A job commits a step although another job owns the run.
    StepIgnoresOwner,
    /// A step's writes and its record are two transactions.
    WritesOutsideStep,
    /// A repeated commit of a run's owner is applied again.
    OwnerNotCounted,
    /// A second start with the same ID begins the run anew.
    SecondStartResets,
    /// A wait misses a signal or a child's end between its read and its write.
    WaitIgnoresInbox,
    /// A wakeup before a run's deadline leaves the run without a timer.
    TimerNotRenewed,
    /// A run whose worker was lost is never claimed again.
    LostOwnerBlocks,
    /// The timeout of a wait reaches the worker, but is not recorded.
    TimeoutNotStored,
}
