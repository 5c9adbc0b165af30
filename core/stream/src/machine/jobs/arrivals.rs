//! The turns of new jobs. A take that leaves new offsets notes an arrival: their end, and the present time. They then
//! precede the jobs that become ready later. The offsets stay above the queue's `next`, so only the order depends on
//! arrivals, and a backup can omit them.

use crate::machine::{
    Machine, Step,
    schema::{Queue, Turn, key},
};

/// Time for which an arrival takes in further offsets, in milliseconds. It bounds the number of rows, and the time by
/// which a new job can be ahead of its turn.
const ARRIVAL_MS: u64 = 1_000;

impl Machine<'_> {
    /// Forgets the arrivals that the queue has passed, and returns that of its next new job.
    pub(super) fn first_arrival(&mut self, queue: &mut Queue) -> Step<Option<Turn>> {
        let arrivals = &mut queue.tail.arrivals;
        if let [oldest, _] = arrivals[..]
            && oldest.end <= queue.next
        {
            let ahead = || key::arrival(queue.id, queue.next + 1);
            self.purge(key::arrival(queue.id, oldest.end + 1).until(ahead()))?;
            if let Some(following) = self.rows.first(ahead().onwards(2))? {
                self.rows.delete(key::arrival(queue.id, following.end));
                arrivals[0] = following;
            }
        }
        arrivals.retain(|arrival| arrival.end > queue.next);
        Ok(arrivals.first().copied())
    }

    /// Gives a turn to the new offsets below `end` that have none yet.
    pub(super) fn note_arrival(&mut self, queue: &mut Queue, end: u64) -> Step {
        self.first_arrival(queue)?;
        let (arrivals, now_ms) = (&mut queue.tail.arrivals, self.head.clock_ms);
        let arrival = Turn { due_ms: now_ms, end, take_id: None };
        match &mut arrivals[..] {
            _ if end <= queue.next => {}
            [.., newest] if end <= newest.end => {}
            [.., newest] if now_ms < newest.due_ms + ARRIVAL_MS => newest.end = end,
            [_, newest] => {
                self.rows.put(key::arrival(queue.id, newest.end), newest);
                *newest = arrival;
            }
            _ => arrivals.push(arrival),
        }
        Ok(())
    }
}
