//! The constants that the effect of a stored entry reads, each with its released value.
//!
//! Every release must apply a stored entry alike, so a change of one of them does not compile. A new value moves into
//! [`RuleLimits`](crate::RuleLimits), under a new set of rules. A constant that a new effect reads belongs here too. The
//! crate `keyspace` pins the limits that both machines share.

use super::workflows::{declarations, passes, restore, streams};
use super::{base, catalog, delayed, groups, jobs, partitions, producers};
use crate::limits;

const _: () = {
    assert!(limits::STREAM_NAME_BYTES_MAX == 249);
    assert!(limits::STREAM_PARTITIONS_MAX == 1_024);
    assert!(limits::NAME_BYTES_MAX == 1_024);
    assert!(limits::GROUPS_MAX == 64);
    assert!(limits::METADATA_BYTES_MAX == 4_096);
    assert!(limits::JOB_DELAY_MS_MAX == 2_592_000_000);
    assert!(limits::JOB_ERROR_BYTES_MAX == 512);
    assert!(limits::JOB_KEY_BYTES_MAX == 256);
    assert!(limits::KEY_OVERRIDES_MAX == 10_000);
    assert!(limits::LABELLED_SPANS_MAX == 4_000_000);
    assert!(limits::FLOW_LIMIT_MAX == 1_000_000);
    assert!(limits::RATE_PERIOD_S_MAX == 86_400);
    assert!(limits::CRON_BYTES_MAX == 512);
    assert!(limits::SCHEDULE_EVERY_MS_MIN == 1_000);
    assert!(base::SHARD_CLOCK == 1 << 62);
    assert!(base::IDS_SKIPPED == 1_000_000_000);
    assert!(base::NUMBER_MAX == 1 << 60);
    assert!(base::LAST_USE_MS == 60_000);
    assert!(base::TICK_ROWS == 1_024);
    assert!(base::PURGED_PER_STEP == 512);
    assert!(catalog::STRAY_IDS_FROM == 1 << 62);
    assert!(catalog::LETTER_HOPS_MAX == 256);
    assert!(catalog::ROUTES_KEPT_MS == 2_592_000_000);
    assert!(catalog::EARLIER_ROUTES_MAX == 64);
    assert!(catalog::LAST_SHARDS_MAX == 8);
    assert!(catalog::JOURNAL_ROWS == 1_024);
    assert!(partitions::BLOCK_MS == 10_000);
    assert!(partitions::SEGMENT_BLOCKS_MAX == 8_192);
    assert!(partitions::RESTORED_EPOCH == 0);
    assert!(partitions::REMOVED_PER_REVIEW == 64);
    assert!(partitions::REVIEW_PAUSE_MS == 1_000);
    assert!(partitions::BLOCK_BYTES == 131_072);
    assert!(partitions::LAST_BLOCK == u64::MAX);
    assert!(groups::EMPTIED_MEMBERSHIP == 3);
    assert!(groups::GENERATION_MAX == 1 << 30);
    assert!(groups::OFFSETS_PER_GENERATION == 10_000);
    assert!(groups::STAGED_MAX == 64);
    assert!(groups::DELIVERY_RANGES_MAX == 64);
    assert!(producers::EVICTED_MS == 900_000);
    assert!(producers::EXAMINED_MAX == 256);
    assert!(producers::RECENT_BATCHES == 5);
    assert!(jobs::ARRIVAL_MS == 1_000);
    assert!(jobs::PASSED_PER_STEP == 256);
    assert!(jobs::LETTERS_PER_REQUEST == 128);
    assert!(jobs::LETTER_RETRY_MS == 5_000);
    assert!(matches!(
        jobs::NO_LETTER.as_bytes(),
        b"the job has failed, but its record is too large for a dead letter; finish or cancel it"
    ));
    assert!(jobs::RESET_SPANS_MAX == 4_096);
    assert!(jobs::EXPIRED_PER_STEP == 256);
    assert!(jobs::HIDDEN_PAUSE_MS == 1_000);
    assert!(matches!(jobs::LEASE_ENDED.as_bytes(), b"the lease ended without a result from the worker"));
    assert!(jobs::ISOLATION_PAUSE_MS == 1_000);
    assert!(jobs::POSTPONED_PER_TAKE == 128);
    assert!(jobs::REMOVED_PER_STEP == 512);
    assert!(jobs::TOKEN_PARTS == 1_000_000);
    assert!(jobs::CANCELLED_PER_STEP == 512);
    assert!(jobs::IDLE_KEYS_MS == 1_000);
    assert!(jobs::OPEN_JOBS_PAUSE_MS == 60_000);
    assert!(jobs::KEYS_PER_STEP == 256);
    assert!(jobs::LABELLED_PER_STEP == 1_024);
    assert!(jobs::LABELS_RETRY_MS == 1_000);
    assert!(delayed::NAMED_NUMBERS_FROM == 1 << 63);
    assert!(delayed::ADOPTED_BYTES == 2_097_152);
    assert!(delayed::UNIQUE_JOB == 2);
    assert!(delayed::TAKEN_UNTIL == 3);
    assert!(delayed::RECORDS_PER_TICK == 1_024);
    assert!(delayed::BYTES_PER_TICK == 2_097_152);
    assert!(delayed::HELD_PAUSE_MS == 1_000);
    assert!(delayed::CORRECTION_MS == 10_800_000);
    assert!(delayed::SETBACK_MS == 60_000);
    assert!(delayed::CORRECTED_PER_TICK == 64);
    assert!(delayed::SWEPT_PER_STEP == 256);
    assert!(delayed::STEP_PAUSE_MS == 100);
    assert!(delayed::SWEEP_PAUSE_MS == 60_000);
    assert!(declarations::DECLARED_PER_STEP == 32);
    assert!(restore::FINISH_ROWS == 2_048);
    assert!(streams::REMOVED_PER_STEP == 256);
    assert!(passes::ABANDONED_ROWS_MAX == 4_096);
};
