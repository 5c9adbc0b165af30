//! Responses to clients with sessions, with their receipts, as histories of single operations on terms.
//!
//! Every request is an operation of its own, even if it is sent again under its idempotency key. Keys that are only
//! written together are checked by the checkers of transactions, and early writes by those of lost writes: no
//! session reads these keys. A world in which no client has a session has no such histories.

use check::{Action, Completion, History, Level, Receipt, Terms};
use keyspace::IdempotencyKey;
use node::{Op, Reply};
use scenario::{Fault, Kind};
use types::{Applied, contract::Read};

use crate::{
    checks::histories::short,
    clients::{ClientOp, PendingOp, completion, transactions::TOGETHER},
    world::plan::{CLOCK_DRIFT_PPM, KEYSPACES, Plan},
};

/// Faults that make wall clocks differ by more than timestamps can bridge.
const OF_WALL_CLOCKS: [Fault; 4] = [Fault::WallJump, Fault::ClockSkew, Fault::ClockStrobe, Fault::ClockDrift];

/// Histories of the sessions, with receipts.
#[derive(Debug)]
pub struct SessionHistories {
    /// History of each keyspace; empty if the clients have no sessions.
    pub(crate) histories: Vec<History>,
    /// Whether later timestamps must be greater on any node.
    keeps_hlc: bool,
    /// Part by which the true age may exceed the age in a receipt, in parts per million. It is above 0 if the
    /// clocks' errors are larger than receipts allow for.
    slow_clocks_ppm: u64,
}

impl SessionHistories {
    /// Creates empty histories for a world with this plan.
    pub fn new(plan: &Plan) -> SessionHistories {
        let kept = !plan.idle.contains(&Kind::Sessions);
        let wide = plan.clock_drift_ppm > CLOCK_DRIFT_PPM;
        SessionHistories {
            histories: KEYSPACES.iter().filter(|_| kept).map(|_| History::new()).collect(),
            keeps_hlc: !plan.faults.iter().any(|kind| OF_WALL_CLOCKS.contains(kind)),
            slow_clocks_ppm: if wide { 2 * plan.clock_drift_ppm } else { 0 },
        }
    }

    /// Records a request before it is sent.
    pub fn asks(&mut self, now_us: u64, waiting: &PendingOp) {
        let Some(action) = action(&waiting.client_op) else { return };
        let (level, bound_ms) = match &waiting.client_op {
            ClientOp::Stale { read, .. } => match read {
                Read::Strong => (Some(Level::Strong), None),
                Read::Causal => (Some(Level::Causal), None),
                Read::Bounded(bound_ms) => (Some(Level::Bounded), Some(self.age_ms(*bound_ms))),
                Read::Eventual => (Some(Level::Eventual), None),
            },
            _ => (None, None),
        };
        let idempotency_key = match &waiting.request.op {
            Op::Once(key, _) => Some(name(key)),
            _ => None,
        };
        let session = Some(format!("{}.{}", waiting.client, waiting.session.life));
        let terms = Terms { session, level, bound_ms, idempotency_key };
        if let Some(history) = self.histories.get_mut(waiting.keyspace) {
            let asked = history.invoke_with(waiting.client as u64, now_us, action, terms);
            asked.expect("a client does one thing at a time");
        }
    }

    /// Records a response. Another check reports a response that does not match its request.
    pub fn record_reply(&mut self, now_us: u64, waiting: &PendingOp, reply: &Reply) {
        let process = waiting.client as u64;
        let receipt = self.receipt(&reply.receipt);
        let Some(history) = self.histories.get_mut(waiting.keyspace) else { return };
        let Some(open) = history.open_op(process) else { return };
        let reported = match completion(&open.action, &reply.body).map(shorter) {
            // The rejected comparison refers to the state at the first try, which the response does not contain.
            Some(Completion::Fail { .. }) if reply.receipt.deduplicated => Completion::Fail { current: None },
            Some(reported) => reported,
            None => return,
        };
        let receipt = matches!(reported, Completion::Ok(_)).then_some(receipt);
        history
            .complete_with(process, now_us, reported, receipt)
            .expect("the answer is to the open operation");
    }

    /// Records a request without effect, or with an unknown effect.
    pub fn lost(&mut self, now_us: u64, waiting: &PendingOp, applied: Applied) {
        let process = waiting.client as u64;
        let Some(history) = self.histories.get_mut(waiting.keyspace) else { return };
        if history.open_op(process).is_none() {
            return;
        }
        let completion = match applied {
            Applied::NotApplied => Completion::Fail { current: None },
            Applied::Applied | Applied::Unknown => Completion::Unknown,
        };
        history.complete(process, now_us, completion).expect("it is open");
    }

    fn age_ms(&self, reported_ms: u64) -> u64 {
        reported_ms + reported_ms * self.slow_clocks_ppm / 1_000_000
    }

    /// Converts a receipt to the form that histories have, which is also the form of the HTTP header.
    fn receipt(&self, receipt: &types::Receipt) -> Receipt {
        let json = serde_json::to_value(receipt).expect("a receipt is plain data");
        let mut receipt: Receipt =
            serde_json::from_value(json).expect("histories have receipts as headers do");
        receipt.hlc = receipt.hlc.filter(|_| self.keeps_hlc);
        receipt.staleness_ms = receipt.staleness_ms.map(|reported_ms| self.age_ms(reported_ms));
        receipt
    }
}

/// Returns the action of a request on one key; `None` for other requests.
fn action(client_op: &ClientOp) -> Option<Action> {
    match client_op {
        ClientOp::One(action) if action.key() != TOGETHER => Some(match action.clone() {
            Action::Write { key, value } => Action::Write { key, value: short(&value) },
            Action::Cas { key, expected_revision, value } => {
                Action::Cas { key, expected_revision, value: short(&value) }
            }
            other => other,
        }),
        ClientOp::Stale { key, .. } => Some(Action::Read { key: key.clone() }),
        _ => None,
    }
}

fn name(key: &IdempotencyKey) -> String {
    String::from_utf8_lossy(key.as_bytes()).into_owned()
}

/// Shortens the value of a completion by the filler at its end.
fn shorter(completion: Completion) -> Completion {
    match completion {
        Completion::Ok(check::Answer::Read { value: Some(value), revision }) => {
            Completion::Ok(check::Answer::Read { value: Some(short(&value)), revision })
        }
        other => other,
    }
}
