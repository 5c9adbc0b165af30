//! Weeks that pass within seconds, since all clocks leap together. Jobs thus outlast the default retention, the default
//! backoff and the time for which an idle group is kept.

use std::rc::Rc;

use stream::{Answer, Query, consume::Streams};

use super::{GROUP, Queue, STREAMS};
use crate::{
    clients::shared::{Customer, consumer::Connection},
    world::plan::{MS, SECOND},
};

const DAY_US: u64 = 24 * 60 * 60 * SECOND;
pub(super) const WEEK_US: u64 = 7 * DAY_US;
/// Longest leap. It is below the default retention, so that records also reach every lesser age.
const LEAP_US_MAX: u64 = 5 * DAY_US;
/// Longest snooze or pause after a failure in a world with weeks: three times the default retention.
const LONG_DELAY_MS_MAX: u64 = 3 * WEEK_US / MS;
/// The same in other worlds, whose faults last for seconds.
const DELAY_MS_MAX: u64 = 1_000;

/// Spreads the weeks over the time of the faults.
pub(super) async fn run(client: Customer, queue: Rc<Queue>) {
    // Retention may remove the records of a stream that is no queue yet.
    while client.begin_round().await && !is_declared(&client).await {
        client.back_off().await;
    }
    let mut left_us = queue.weeks * WEEK_US;
    while left_us > 0 && client.begin_round().await {
        let by_us = left_us.min(1 + client.below(LEAP_US_MAX));
        let leaps_left = left_us.div_ceil(by_us);
        client.pause(client.healed_us().saturating_sub(client.now_us()) / (leaps_left + 1)).await;
        queue.leap(&client, by_us);
        left_us -= by_us;
    }
}

/// Whether a take has declared the group in the stream whose contract lacks it at first.
pub(super) async fn is_declared(client: &Customer) -> bool {
    let answer = Connection::new(client).query(Query::Stream { stream: STREAMS[0].into() }).await;
    matches!(answer, Ok(Answer::Stream { stream, .. }) if stream.contract.names_group(GROUP))
}

impl Queue {
    pub(super) fn leap(&self, client: &Customer, by_us: u64) {
        self.history.borrow_mut().leaps_us.push((client.now_us(), by_us));
        client.leap(by_us);
    }

    /// The time for which a worker snoozes a job, or puts it off after a failure.
    pub(super) fn draw_delay_ms(&self, client: &Customer) -> u64 {
        client.below(if self.weeks > 0 { LONG_DELAY_MS_MAX } else { DELAY_MS_MAX })
    }
}
