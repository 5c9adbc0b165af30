//! The leader's choice of the entries that carry a time mark (`core/node/src/raft/README.md`).
//!
//! Guarantee: an entry that may change keys is proposed less than [`MARK_SPAN_MS`] after a mark of its term, on both of
//! the leader's clocks. Marks travel in entries that are proposed anyway, so an idle shard writes none.

use keyspace::{Command, Terms, entry::encode_entry, history::MARK_SPAN_MS};
use types::{GroupId, Now};

use super::LocalReplica;
use crate::engine::EngineContext;

/// The term in which this node last proposed a mark, and its clocks at that moment.
#[derive(Debug, Default)]
pub(crate) struct LastMark(Option<(u64, Now)>);

impl LastMark {
    pub fn proposed(&mut self, term: u64, now: Now) {
        self.0 = Some((term, now));
    }
}

impl LocalReplica {
    /// The mark for an entry that this node proposes now, if the entry may change keys.
    pub fn due_mark_ms(&self, context: &EngineContext<'_>) -> Option<u64> {
        if self.id() == GroupId::META {
            return None;
        }
        let last = self.last_mark.0.filter(|(term, _)| *term == self.raft.term());
        next_mark_ms(last.map(|(_, at)| at), context.now)
    }

    /// Proposes commands of the leader itself, the first with a mark if one is due. Returns whether it did.
    pub fn propose_marked(
        &mut self,
        context: &EngineContext<'_>,
        commands: impl Iterator<Item = Command>,
    ) -> bool {
        let due_ms = self.due_mark_ms(context);
        let entries = commands.enumerate().map(|(number, command)| {
            let terms = Terms { mark_ms: due_ms.filter(|_| number == 0), ..Terms::default() };
            encode_entry(&terms, &command).into()
        });
        let Ok(proposed) = self.raft.propose(entries.collect()) else { return false };
        if due_ms.is_some() {
            self.last_mark.proposed(proposed.term, context.now);
        }
        true
    }
}

/// The time of a new mark; `None` while the last mark covers this moment. If the wall clock was set back since the last
/// mark, the new mark has the time that the clock would show otherwise. It is then later than every time that the clock
/// has shown in between.
fn next_mark_ms(last: Option<Now>, now: Now) -> Option<u64> {
    let Some(last) = last else { return Some(now.wall_ms) };
    let mark_ms = now.wall_ms.max(last.wall_ms.saturating_add(now.mono_ms.saturating_sub(last.mono_ms)));
    (mark_ms - last.wall_ms >= MARK_SPAN_MS).then_some(mark_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_due_by_either_clock_and_is_never_set_back() {
        let last = Some(Now { mono_ms: 100, wall_ms: 50_000 });
        let next = |mono_ms, wall_ms| next_mark_ms(last, Now { mono_ms, wall_ms });
        assert_eq!(next_mark_ms(None, Now { mono_ms: 1, wall_ms: 7 }), Some(7));
        assert_eq!([next(599, 50_499), next(600, 50_500)], [None, Some(50_500)]);
        assert_eq!(next(101, 90_000), Some(90_000), "the wall clock jumped ahead");
        assert_eq!([next(101, 9), next(4_100, 9)], [None, Some(54_000)], "the wall clock jumped back");
    }
}
