//! Responses to clients that waited for disks or copies, or whose deadline has passed.

use types::clock::VersionVector;

use super::Replica;
use crate::{
    record::Record,
    requests::{CopiesWait, PendingChange, ReplicatingChange, Reply, Request, RequestError},
};

impl Replica {
    /// Responds to clients that wait for copies of the changes they have seen, once there are enough copies or the
    /// deadline is reached.
    pub(super) fn count(&mut self, late_ms: Option<u64>) {
        let (outbox, mut counted) = (&self.outbox, Vec::new());
        self.requests.counting.retain(|CopiesWait { pending, after }| {
            let copies = outbox.copies_of(after);
            let done =
                copies >= pending.copies || late_ms.is_some_and(|now_ms| pending.deadline_ms <= now_ms);
            counted.extend(done.then_some((pending.id, copies)));
            !done
        });
        counted.into_iter().for_each(|(id, copies)| self.reply(id, Ok(Reply::Spread { copies })));
    }

    /// Answers changes that are on enough disks.
    pub(super) fn copies_came(&mut self) {
        self.count(None);
        for (copies, ReplicatingChange { pending, answers, context }) in self.requests.copied(&self.outbox) {
            self.reply(pending.id, Ok(Reply::Changed { answers, changed: true, copies, context }));
        }
    }

    /// Answers requests whose deadline is here.
    pub(super) fn end_late(&mut self, now_ms: u64) {
        self.count(Some(now_ms));
        for (id, request) in self.requests.without_causes(now_ms) {
            let refused = match request.age_ms_max() {
                Some(asked_ms) => RequestError::Old { asked_ms },
                None if self.has_seen(request.after()) => RequestError::Ahead,
                None => RequestError::Behind { seen: self.state.seen.clone() },
            };
            self.reply(id, Err(refused));
        }
        for (counter, PendingChange { id, copies: asked, .. }) in self.requests.without_copies(now_ms) {
            let copies = self.outbox.copies(counter);
            self.reply(id, Err(RequestError::FewCopies { copies, asked }));
        }
        self.end_reads(now_ms);
        let is_late = |pending: &mut PendingChange| pending.deadline_ms <= now_ms;
        let logging = self.unwritten.iter_mut().filter_map(|(_, pending)| pending.take_if(is_late));
        for PendingChange { id, .. } in logging.collect::<Vec<_>>() {
            self.requests.logging -= 1;
            self.reply(id, Err(RequestError::LogSlow));
        }
    }

    /// Postpones a change of a value that depends on unseen changes. The change is retried once this replica has seen
    /// `after`.
    pub(super) fn put_off(&mut self, pending: Option<PendingChange>, record: &Record, after: VersionVector) {
        if let (Some(PendingChange { id, copies, deadline_ms }), Record::Own { key, change, .. }) =
            (pending, record)
        {
            self.requests.logging -= 1;
            let request = Request::Change { key: key.clone(), change: change.clone(), copies, after };
            self.requests.causes.push((id, deadline_ms, request));
        }
    }
}
