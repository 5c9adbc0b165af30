//! Reads that merge what several replicas have on their disks.
//!
//! Guarantee G-OVERLAP: a read of R copies finds every change that was acknowledged before it with W copies, if R + W
//! exceeds the number of replicas. One of the replicas that the read queries has seen the change, and anything that
//! this replica has seen but lacks was deleted.

use std::collections::{BTreeSet, btree_map::Entry};

use types::{
    NodeId, Now,
    clock::{VersionVector, VersionVectorError},
};
use values::Value;

use super::Replica;
use crate::{
    message::{KnownChanges, Message},
    placement::Placement,
    requests::{Reply, Request, RequestError},
    rows::{ReplicaFailure, Rows},
};

/// Time after which a read is sent again to a replica that has not responded, in milliseconds.
const ASK_AGAIN_MS: u64 = 300;
/// Time after which a read is refused if too few replicas are reachable, in milliseconds. The wait covers brief
/// outages.
const REFUSE_AFTER_MS: u64 = 1_000;

/// A read that waits for copies.
#[derive(Clone, Debug)]
pub(crate) struct PendingRead {
    pub id: u64,
    pub key: Vec<u8>,
    /// Number of copies to merge, this replica's included.
    pub asked: u32,
    age_ms_max: Option<u64>,
    pub deadline_ms: u64,
    begun_ms: u64,
    /// Time at which the others were last asked.
    asked_ms: Option<u64>,
    /// The copies so far, merged, and what those replicas have seen.
    value: Value,
    seen: VersionVector,
    after: VersionVector,
    heard: BTreeSet<NodeId>,
}

impl PendingRead {
    /// Begins with this replica's copy.
    pub fn new(
        (id, key, asked, age_ms_max): (u64, Vec<u8>, u32, Option<u64>),
        (begun_ms, deadline_ms): (u64, u64),
        KnownChanges { seen, after }: KnownChanges,
        value: Value,
    ) -> PendingRead {
        let heard = BTreeSet::new();
        PendingRead {
            id,
            key,
            asked,
            age_ms_max,
            deadline_ms,
            begun_ms,
            asked_ms: None,
            value,
            seen,
            after,
            heard,
        }
    }

    /// The request that begins this read again. The replica has the session's changes already.
    pub fn into_request(self) -> Request {
        Request::Read {
            key: self.key,
            copies: self.asked,
            age_ms_max: self.age_ms_max,
            after: VersionVector::default(),
        }
    }

    /// Number of holders whose copies were merged.
    pub fn copies(&self, placement: &Placement) -> u32 {
        placement.copies(|node| self.heard.contains(&node))
    }

    /// Peers to ask now.
    pub fn whom_to_ask(&mut self, now_ms: u64, peers: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        if self.asked_ms.is_some_and(|asked_ms| now_ms - asked_ms < ASK_AGAIN_MS) {
            return Vec::new();
        }
        self.asked_ms = Some(now_ms);
        peers.filter(|peer| !self.heard.contains(peer)).collect()
    }

    /// Merges a copy: another replica's, or a newer copy of this replica.
    ///
    /// # Errors
    /// When too many replicas changed it.
    pub fn merge(&mut self, known: &KnownChanges, theirs: Option<&Value>) -> Result<(), VersionVectorError> {
        let nothing = Value::new(self.value.kind());
        self.value.merge_of(&self.seen, theirs.unwrap_or(&nothing), &known.seen)?;
        self.seen.join(&known.seen)?;
        self.after.join(&known.after)
    }

    /// Whether the read is abandoned: its deadline has passed, or too few replicas can respond.
    pub fn is_over(&self, now_ms: u64, can_complete: bool) -> bool {
        now_ms >= self.deadline_ms || (!can_complete && now_ms - self.begun_ms >= REFUSE_AFTER_MS)
    }

    /// Builds the reply. `age_ms` is the maximum age of this replica's copy.
    pub fn answer(self, age_ms: Option<u64>, placement: &Placement) -> Reply {
        let copies = self.copies(placement);
        let mut context = self.seen;
        context.join(&self.after).expect("this replica has met all of it");
        Reply::Value { value: Some(self.value).filter(|value| !value.is_empty()), copies, age_ms, context }
    }
}

impl Replica {
    /// Begins a read of a key that merges `copies` copies.
    pub(super) fn read_copies<R: Rows>(
        &mut self,
        now: Now,
        (id, key, copies, age_ms_max): (u64, Vec<u8>, u32, Option<u64>),
        deadline_ms: u64,
        rows: &R,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        let value = self.state.copy(rows, &key)?.unwrap_or_else(|| Value::new(self.kind));
        let times = (now.mono_ms, deadline_ms);
        let reading = PendingRead::new((id, key, copies, age_ms_max), times, self.state.known(), value);
        let question = self.next_question();
        self.requests.reading.insert(question, reading);
        self.ask_for_copies(now.mono_ms);
        Ok(())
    }

    /// Requests from the other replicas the copies that reads must merge.
    pub(super) fn ask_for_copies(&mut self, now_ms: u64) {
        let (mut questions, holders) = (Vec::new(), &self.outbox.placement.holders);
        for (question, reading) in &mut self.requests.reading {
            let peers = self.outbox.peers.keys().copied().filter(|peer| holders.contains(*peer));
            for to in reading.whom_to_ask(now_ms, peers) {
                let (key, generation) = (reading.key.clone(), holders.generation);
                questions.push((to, Message::Read { question: *question, key, generation }));
            }
        }
        questions.into_iter().for_each(|(to, message)| self.send(to, &message));
    }

    /// This replica's current copy of a read's key.
    pub(super) fn own_copy<R: Rows>(
        &self,
        question: u64,
        rows: &R,
    ) -> Result<Option<Value>, ReplicaFailure<R::Error>> {
        let reading = self.requests.reading.get(&question);
        reading.map_or(Ok(None), |reading| self.state.copy(rows, &reading.key))
    }

    /// Merges another replica's copy into a read, and responds once there are enough copies. The response also merges
    /// this replica's copy as of that moment, which is the copy that the reported age describes.
    pub(super) fn copy_came(
        &mut self,
        now_ms: u64,
        (from, question): (NodeId, u64),
        own: Option<&Value>,
        known: &KnownChanges,
        value: Option<&Value>,
    ) -> Result<(), VersionVectorError> {
        let (age_ms, own_known) = (self.age_ms(now_ms), self.state.known());
        let Entry::Occupied(mut reading) = self.requests.reading.entry(question) else { return Ok(()) };
        types::planted!(let nothing = KnownChanges::default());
        types::planted!(let (known, value) = match self.state.planted {
            Some(types::Planted::CopiesNotMerged) => (&nothing, None),
            _ => (known, value),
        });
        reading.get_mut().merge(known, value)?;
        reading.get_mut().heard.insert(from);
        if self.outbox.placement.suffices(reading.get().asked, |node| reading.get().heard.contains(&node)) {
            let mut reading = reading.remove();
            reading.merge(&own_known, own)?;
            let (id, reply) = (reading.id, reading.answer(age_ms, &self.outbox.placement));
            self.reply(id, Ok(reply));
        }
        Ok(())
    }

    /// Refuses reads that cannot get enough copies.
    pub(super) fn end_reads(&mut self, now_ms: u64) {
        let outbox = &self.outbox;
        let is_there = |node: NodeId| outbox.peers.get(&node).is_some_and(|peer| peer.is_there(now_ms));
        let over = self.requests.reading.extract_if(.., |_, reading| {
            reading.is_over(now_ms, outbox.placement.suffices(reading.asked, is_there))
        });
        for (_, reading) in over.collect::<Vec<_>>() {
            let refused = RequestError::FewAnswers {
                copies: reading.copies(&self.outbox.placement),
                asked: reading.asked,
            };
            self.reply(reading.id, Err(refused));
        }
    }
}
