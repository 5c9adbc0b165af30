//! The code of a run, which is drawn at its start, and its replay as a client library does it.

use std::collections::BTreeMap;

use keyspace::{Compare, Keys, Relation, Target, Txn, TxnOp};
use runs::{Commit, NewStep, Step, StepKind, StepState, limits::UNDO_PREFIX};
use scenario::swarm::Feature;
use stream::TxnPart;

use super::{CHILD_FUNCTION, COUNTERS, FUNCTION};
use crate::clients::shared::Customer;

/// Attempts after which a step fails.
const ATTEMPTS_MAX: u32 = 2;
/// The first backoff of a step.
const BACKOFF_MS: u64 = 100;
/// The longest sleep or timeout. A run with several of them still ends during the faults.
const DELAY_MS_MAX: u64 = 800;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Instruction {
    /// A step whose first attempts fail.
    Step {
        failures: u32,
    },
    /// A step that increments a key of its own. So does its undo.
    Transaction {
        has_undo: bool,
    },
    Sleep {
        delay_ms: u64,
    },
    /// The function continues after a timeout.
    Wait {
        timeout_ms: Option<u64>,
    },
    Child,
    Gather {
        children: Vec<String>,
    },
}

/// The function of one run.
#[derive(Debug)]
pub(super) struct Program {
    pub function: &'static str,
    /// By the names of their steps.
    instructions: Vec<(String, Instruction)>,
    /// The beginning of the keys that the transactions increment.
    prefix: String,
}

impl Program {
    /// Draws the programs of a run and of its children, by their IDs.
    pub fn draw(client: &Customer, id: &str) -> Vec<(String, Program)> {
        let (mut instructions, mut programs) = (Vec::new(), Vec::new());
        for number in 0..2 + client.below(3) {
            let name = format!("s{number}");
            let instruction = match client.below(100) {
                0..15 => Instruction::Wait { timeout_ms: Some(1 + client.below(DELAY_MS_MAX)) },
                15..27 => Instruction::Wait { timeout_ms: None },
                27..39 => {
                    let children =
                        Vec::from_iter((0..=client.below(3)).map(|child| format!("{name}c{child}")));
                    for child in &children {
                        let child_id = format!("{id}~{FUNCTION}~{child}");
                        let own = vec![("s0".to_owned(), draw_simple(client))];
                        programs.push(Program::of(client, CHILD_FUNCTION, child_id, own));
                        instructions.push((child.clone(), Instruction::Child));
                    }
                    Instruction::Gather { children }
                }
                _ => draw_simple(client),
            };
            instructions.push((name, instruction));
        }
        programs.push(Program::of(client, FUNCTION, id.to_owned(), instructions));
        programs
    }

    fn of(
        client: &Customer,
        function: &'static str,
        id: String,
        instructions: Vec<(String, Instruction)>,
    ) -> (String, Program) {
        // These may keep half a transaction across shards, so the keys must lie in the run's shard.
        let may_split = client.plan.has(Feature::Recovery) || client.plan.has(Feature::Promotion);
        let tag = if may_split || client.chance(500) { runs::tag_of(&id) } else { String::new() };
        let prefix = format!("{COUNTERS}{tag}{id}/");
        (id, Program { function, instructions, prefix })
    }

    /// The names of the signals that the run waits for.
    pub fn signals(&self) -> Vec<String> {
        let waits = self.instructions.iter().filter(|(_, it)| matches!(it, Instruction::Wait { .. }));
        waits.map(|(name, _)| name.clone()).collect()
    }

    /// The names of the steps that may write, each with its key.
    pub fn counters(&self) -> impl Iterator<Item = (String, Vec<u8>)> {
        let writers =
            self.instructions.iter().filter(|(_, it)| matches!(it, Instruction::Transaction { .. }));
        let names = writers.flat_map(|(name, _)| [name.clone(), format!("{UNDO_PREFIX}{name}")]);
        names.map(|name| (name.clone(), self.counter(&name)))
    }

    fn counter(&self, step: &str) -> Vec<u8> {
        format!("{}{step}", self.prefix).into_bytes()
    }

    /// Replays the function from the top. Returns its next commit, without the numbers.
    pub fn replay(&self, client: &Customer, records: &BTreeMap<String, Step>, is_stopping: bool) -> Commit {
        let (mut commit, mut undos) = (Commit::default(), Vec::new());
        for (name, instruction) in &self.instructions {
            let record = records.get(name);
            match record.map(|record| record.state) {
                Some(_) if *instruction == Instruction::Child => continue,
                Some(StepState::Failed) => return self.unwind(client, records, &undos, Some(name)),
                Some(StepState::Completed | StepState::TimedOut) => {
                    if matches!(instruction, Instruction::Transaction { has_undo: true }) {
                        undos.push(format!("{UNDO_PREFIX}{name}"));
                    }
                    continue;
                }
                _ if is_stopping => break,
                _ => {}
            }
            // No other attempt has this value, so a replay shows which attempt was recorded.
            let value = Some(client.unique().to_string());
            let mut step = NewStep { name: name.clone(), ..NewStep::default() };
            match instruction {
                // No step runs before the earlier steps are durable.
                Instruction::Step { .. } | Instruction::Transaction { .. } if !commit.steps.is_empty() => {
                    return commit;
                }
                Instruction::Step { failures } if record.map_or(0, |it| it.attempts) < *failures => {
                    step.error = Some("the attempt has failed".to_owned());
                    (step.attempts_max, step.delay_ms) = (Some(ATTEMPTS_MAX), Some(BACKOFF_MS));
                }
                Instruction::Step { .. } => step.value = value,
                Instruction::Transaction { .. } => {
                    (step.kind, step.value) = (StepKind::Transaction, value);
                    commit.txn = Some(self.increment(client, name));
                }
                Instruction::Sleep { delay_ms } => {
                    (step.kind, step.delay_ms) = (StepKind::Sleep, Some(*delay_ms))
                }
                Instruction::Wait { timeout_ms } => {
                    (step.kind, step.delay_ms) = (StepKind::Wait, *timeout_ms)
                }
                Instruction::Child => {
                    (step.kind, step.value) = (StepKind::Child, value);
                    step.function = Some(CHILD_FUNCTION.to_owned());
                }
                Instruction::Gather { children } => {
                    (step.kind, step.children) = (StepKind::Gather, children.clone())
                }
            }
            let needs_answer = step.error.is_some() || step.kind.waits() || commit.txn.is_some();
            commit.steps.push(step);
            if needs_answer {
                return commit;
            }
        }
        if is_stopping {
            return self.unwind(client, records, &undos, None);
        }
        Commit { end: true, result: Some(client.unique().to_string()), ..commit }
    }

    /// The commit of the next undo after an error, or else of the run's end.
    fn unwind(
        &self,
        client: &Customer,
        records: &BTreeMap<String, Step>,
        undos: &[String],
        failed_step: Option<&String>,
    ) -> Commit {
        let error = Some("the function has raised an error".to_owned());
        let commit = Commit { error, failed_step: failed_step.cloned(), ..Commit::default() };
        let Some(name) = undos.iter().rfind(|name| !records.contains_key(*name)) else {
            return Commit { end: true, ..commit };
        };
        let steps = vec![NewStep { name: name.clone(), kind: StepKind::Undo, ..NewStep::default() }];
        Commit { steps, txn: Some(self.increment(client, name)), ..commit }
    }

    /// The transaction of a step. Some have a compare that never holds, as after a concurrent write.
    fn increment(&self, client: &Customer, step: &str) -> (Txn, TxnPart) {
        let key = self.counter(step);
        let outdated =
            Compare { keys: Keys::One(key.clone()), target: Target::Number(-1), relation: Relation::Equal };
        let compares = Vec::from_iter(client.chance(100).then_some(outdated));
        (Txn { compares, then: vec![TxnOp::Increment { key, by: 1 }], ..Txn::default() }, TxnPart::default())
    }
}

/// Draws an instruction that needs no other run, and no signal.
fn draw_simple(client: &Customer) -> Instruction {
    match client.below(100) {
        0..50 => Instruction::Transaction { has_undo: client.chance(500) },
        50..70 => Instruction::Sleep { delay_ms: 1 + client.below(DELAY_MS_MAX) },
        _ => Instruction::Step { failures: client.pick(&[0, 0, 0, 1, ATTEMPTS_MAX]) },
    }
}
