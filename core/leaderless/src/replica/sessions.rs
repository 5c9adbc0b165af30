//! Sessions that name changes which no replica has: the token is from another cluster, or the changes were only on a
//! lost disk.
//!
//! A change is on its writer's disk before any session knows of it. If that disk is lost, the change can still be
//! pending at another replica, for instance until its causes arrive there. So once this replica has all changes that
//! every peer had after a request arrived, the rest of the request's causes do not exist, unless they are pending
//! somewhere. The request then continues without them, and its reply's context lacks them. While a peer is
//! unreachable, nothing is dropped.

use types::{Now, clock::Dot};

use super::Replica;
use crate::rows::{ReplicaFailure, Rows};

/// Time for which a waiting request causes extra progress reports, in milliseconds. The regular reports follow.
const URGENT_MS: u64 = 150;

impl Replica {
    /// Carries out the requests that wait for changes which do not exist.
    pub(super) fn drop_impossible_causes<R: Rows>(
        &mut self,
        now: Now,
        rows: &R,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        let before = std::mem::take(&mut self.requests.doubted);
        if self.requests.causes.is_empty() {
            return Ok(());
        }
        let (known, age_ms) = (self.state.context(), self.age_ms(now.mono_ms));
        let own_pending = self.pending();
        let may_come = |dot: Dot| {
            let mut everywhere = self.fresh.pending().chain([&own_pending]);
            !known.contains(dot) && everywhere.any(|pending| pending.get(dot.actor) > known.get(dot.actor))
        };
        let (mut has_dropped, mut is_urgent) = (false, false);
        for (id, _, request) in &mut self.requests.causes {
            if request.after().dots().all(|dot| known.contains(dot)) {
                continue;
            }
            let since_ms = before.get(id).copied().unwrap_or(now.mono_ms);
            let waited_ms = now.mono_ms - since_ms;
            if age_ms.is_some_and(|age_ms| age_ms < waited_ms) && !request.after().dots().any(may_come) {
                request.keep_causes(&known);
                has_dropped = true;
            } else {
                self.requests.doubted.insert(*id, since_ms);
                is_urgent |= (1..=URGENT_MS).contains(&waited_ms);
            }
        }
        if is_urgent {
            self.ask_for_news(now);
        }
        if has_dropped { self.causes_came(now, rows) } else { Ok(()) }
    }
}
