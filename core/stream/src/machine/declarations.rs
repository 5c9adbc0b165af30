//! The groups that a stream's contract names. A worker gets jobs only under such a name.
//!
//! Guarantee G-JOBS-ONCE: a finished job runs again only after an operator has reset its group, or has declared it anew.

use super::{
    Machine, Step, require,
    rows::Rows,
    schema::{Group, Progress, Timer, key},
};
use crate::{Cleanup, Contract, Delivery, HAD_GROUPS, Refusal, RuleSet, Stream};

/// Streams whose groups one timer declares.
const DECLARED_PER_STEP: usize = 32;

impl Contract {
    pub(super) fn has_named_groups(&self) -> bool {
        !self.groups.is_empty() || self.hints.contains_key(HAD_GROUPS)
    }

    /// Makes a new contract remember that the stream has named groups.
    pub(super) fn follow(&mut self, old: &Contract) {
        self.hints.remove(HAD_GROUPS);
        if self.groups.is_empty() && old.has_named_groups() && !has_bug!(DeletedGroupReturns) {
            self.hints.insert(HAD_GROUPS.to_owned(), true.to_string());
        }
    }
}

fn undeclared(group: &str, stream: &Stream) -> Refusal {
    let (group, declared) = (group.to_owned(), stream.contract.groups.clone());
    Refusal::Undeclared { group, stream: stream.name.clone(), declared }
}

impl Rows<'_> {
    /// The first stream whose contract names a group.
    pub fn declaring_stream(&self, group: &Group) -> Step<Option<Stream>> {
        for (id, _) in &group.streams {
            if let Some(stream) = self.stream_by_id(*id)?.filter(|it| it.contract.names_group(&group.name)) {
                return Ok(Some(stream));
            }
        }
        Ok(None)
    }

    /// Whether a declared group has no kind yet, because nobody has used it. Its records count as waiting jobs. An ordered
    /// read that has committed nothing, and has ended, is no use.
    pub fn awaits_first_use(&self, group: &Group) -> Step<bool> {
        let is_used =
            |own: &Progress| own.committed.is_some() || own.lease.is_some() || !own.staged.is_empty();
        Ok(!group.summary.is_shared()
            && group.summary.kind.is_empty()
            && self.find(key::progress(group.id, (0, 0)).onwards(1), is_used)?.is_none()
            && self.declaring_stream(group)?.is_some())
    }

    /// Refuses a group that neither is declared, nor has used the stream, nor could be its first group.
    pub fn check_known(&self, group: &str, stream: &Stream) -> Step {
        let contract = &stream.contract;
        if contract.names_group(group) || !contract.has_named_groups() || self.has_offsets(group, stream)? {
            return Ok(());
        }
        Err(undeclared(group, stream).into())
    }

    fn has_offsets(&self, group: &str, stream: &Stream) -> Step<bool> {
        let Some(group) = self.get(&key::group(group))? else { return Ok(false) };
        Ok(self.first(key::progress(group.id, (stream.id, 0)).onwards(2))?.is_some())
    }
}

impl Machine<'_> {
    /// Refuses a worker's take under a name that the contract lacks.
    pub(super) fn check_declared(&self, group: &str, stream: &Stream) -> Step {
        if self.rules < RuleSet::Sixth || stream.contract.names_group(group) {
            return Ok(());
        }
        Err(undeclared(group, stream).into())
    }

    /// Refuses to drop the state of a declared shared group, whose next take would repeat every job.
    pub(super) fn check_deletable(&self, group: &Group, stream: &Stream) -> Step {
        let is_kept = self.rules >= RuleSet::Sixth
            && group.summary.is_shared()
            && stream.contract.names_group(&group.name);
        require(!is_kept, Refusal::Declared { group: group.name.clone(), stream: stream.name.clone() })
    }

    /// Refuses a change to a setting under which the workers of a declared group would get no jobs, or lose jobs.
    pub(super) fn check_keeps_jobs(&self, old: &Contract, new: &Contract) -> Step {
        let begins = |has: fn(&Contract) -> bool| self.rules >= RuleSet::Sixth && has(new) && !has(old);
        let harm = if begins(|it| it.delivery == Delivery::AtMostOnce) {
            "delivery = at_most_once would stop the workers"
        } else if begins(|it| it.cleanup.contains(&Cleanup::Compact)) {
            "cleanup = compact would remove unfinished jobs"
        } else {
            return Ok(());
        };
        for name in &new.groups {
            if self.rows.get(&key::group(name))?.is_some_and(|group| group.summary.is_shared()) {
                let message = format!("{harm} of the shared group {name:?}; first remove it from groups");
                return Err(Refusal::Invalid(message).into());
            }
        }
        Ok(())
    }

    /// Names a group in all of these streams, or in none. A new group would repeat the jobs of a stream's other groups,
    /// so only the first group, and a group that has offsets there, declare themselves.
    pub(super) fn declare(&mut self, group: &str, streams: &[String]) -> Step {
        for name in streams {
            let stream = self.rows.stream(name)?;
            if stream.contract.names_group(group) {
                continue;
            }
            self.rows.check_known(group, &stream)?;
            types::mark!("group_declared");
            let mut contract = stream.contract.clone();
            contract.groups.push(group.to_owned());
            contract.validate()?;
            self.replace_contract(stream, contract)?;
        }
        Ok(())
    }

    /// Gives each of the contract's groups its row, so that its jobs are counted before the first worker.
    pub(super) fn enrol_groups(&mut self, stream: &Stream) -> Step {
        for name in stream.contract.groups.iter() {
            self.use_any_group(name, stream, (stream.id, 0))?;
        }
        self.release_group();
        Ok(())
    }

    /// Begins, once, to declare the groups from before the sixth set of rules.
    pub(super) fn begin_declarations(&mut self) -> Step {
        if self.rules >= RuleSet::Sixth
            && self.rows.shard() == 0
            && self.rows.get(&key::declared())?.is_none()
        {
            self.rows.put(key::declared(), &true);
            self.declare_earlier_groups();
        }
        Ok(())
    }

    /// Declares, in later entries, the groups whose workers took jobs when no take declared its group.
    pub(super) fn declare_earlier_groups(&mut self) {
        if self.rules >= RuleSet::Sixth && self.rows.shard() == 0 && self.head.streams > 0 {
            self.arm(0, Timer::Declare(String::new()));
        }
    }

    /// Declares such groups in some streams, from a name on. The groups of Kafka's share consumers keep Kafka's retention.
    pub(super) fn declare_from(&mut self, first: &str) -> Step {
        let mut streams = self.rows.take(key::stream(first).onwards(0), DECLARED_PER_STEP + 1)?;
        if streams.len() > DECLARED_PER_STEP {
            let (_, next) = streams.pop().expect("the page is full");
            self.arm(0, Timer::Declare(next.name));
        }
        let mut worked = Vec::new();
        for (_, stream) in &streams {
            self.rows.scan(key::queue(0, (stream.id, 0)).onwards(1), |_, queue| {
                worked.extend(queue.has_workers.then_some((stream.id, queue.group)));
                true
            })?;
        }
        let mut groups = Vec::new();
        if !worked.is_empty() {
            self.rows.scan(key::group("").onwards(0), |_, group| {
                let is_native = group.summary.is_shared() && group.summary.generation == 0;
                groups.extend(is_native.then_some((group.id, group.name)));
                true
            })?;
        }
        for (_, stream) in streams {
            let mut contract = stream.contract.clone();
            for (_, name) in groups.iter().filter(|(id, _)| worked.contains(&(stream.id, *id))) {
                // The takes of any further group fail, and name the limit.
                if !contract.names_group(name) && contract.groups.len() < crate::limits::GROUPS_MAX {
                    contract.groups.push(name.clone());
                }
            }
            if contract == stream.contract {
                self.enrol_groups(&stream)?;
            } else {
                self.replace_contract(stream, contract)?;
            }
        }
        Ok(())
    }
}
