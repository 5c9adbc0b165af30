//! Metrics of runs, in a bounded number of series.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex},
};

use host::metrics::Registry;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
};
use runs::{Counts, State};

use super::{FunctionName, lock};

/// Most functions with their own series on a node.
const FUNCTIONS_MAX: usize = 2_000;
/// The function of the series that a keyspace's other functions share. No function can have this name.
const OTHER: &str = "(other)";
const FINAL_STATES: [State; 3] = [State::Completed, State::Failed, State::Cancelled];

/// Metrics of runs. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct RunMetrics(Arc<Mutex<Series>>);

#[derive(Debug, Default)]
struct Series {
    counts: BTreeMap<FunctionName, Counts>,
    /// The ends in each of [`FINAL_STATES`].
    ends: BTreeMap<FunctionName, [u64; FINAL_STATES.len()]>,
}

impl RunMetrics {
    pub(super) fn register(registry: &mut Registry) -> RunMetrics {
        let metrics = RunMetrics::default();
        registry.register_collector(Box::new(metrics.clone()));
        metrics
    }

    /// Counts a run that has reached a state, if that is final.
    pub(super) fn count_end(&self, keyspace: &str, function: &str, state: State) {
        let Some(at) = FINAL_STATES.iter().position(|last| *last == state) else { return };
        let ends = &mut lock(&self.0).ends;
        let mut name = (keyspace.to_owned(), function.to_owned());
        if ends.len() >= FUNCTIONS_MAX && !ends.contains_key(&name) {
            name.1 = OTHER.to_owned();
        }
        ends.entry(name).or_default()[at] += 1;
    }

    /// Replaces all gauges at once, and forgets the ends in deleted keyspaces. Functions with overdue runs keep their own
    /// series.
    pub(super) fn set_counts(&self, mut all: Vec<(FunctionName, Counts)>, exists: impl Fn(&str) -> bool) {
        all.sort_by_key(|(_, counts)| Reverse(counts.overdue));
        let mut series = lock(&self.0);
        series.ends.retain(|(keyspace, _), _| exists(keyspace));
        series.counts.clear();
        for (rank, ((keyspace, function), counts)) in all.into_iter().enumerate() {
            let function = if rank < FUNCTIONS_MAX { function } else { OTHER.to_owned() };
            let sums = series.counts.entry((keyspace, function)).or_default();
            sums.by_state.iter_mut().zip(counts.by_state).for_each(|(sum, count)| *sum += count);
            sums.overdue += counts.overdue;
            sums.is_partial |= counts.is_partial;
        }
    }
}

impl Collector for RunMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let series = lock(&self.0);
        let help = "Runs that are `queued`, `running`, `waiting`, `completed`, `failed` or `cancelled`. Labels: \
             keyspace, function, state";
        let mut family = encoder.encode_descriptor("runs", help, None, MetricType::Gauge)?;
        for (name, counts) in &series.counts {
            for state in State::ALL {
                family.encode_family(&labels(name, Some(state)))?.encode_gauge(&(counts.of(state) as i64))?;
            }
        }
        let help = "Waiting runs whose time passed more than a minute ago. Labels: keyspace, function";
        let mut family = encoder.encode_descriptor("runs_overdue", help, None, MetricType::Gauge)?;
        for (name, counts) in &series.counts {
            family.encode_family(&labels(name, None))?.encode_gauge(&(counts.overdue as i64))?;
        }
        let help = "1 while the numbers of a function's runs are lower bounds. Labels: keyspace, function";
        let mut family = encoder.encode_descriptor("runs_count_partial", help, None, MetricType::Gauge)?;
        for (name, counts) in &series.counts {
            family.encode_family(&labels(name, None))?.encode_gauge(&i64::from(counts.is_partial))?;
        }
        let help = "Runs that have ended as `completed`, `failed` or `cancelled`. An end whose write had an unknown \
             outcome can be missing. Labels: keyspace, function, state";
        let mut family = encoder.encode_descriptor("runs_ended", help, None, MetricType::Counter)?;
        for (name, ends) in &series.ends {
            for (state, count) in FINAL_STATES.into_iter().zip(ends) {
                family
                    .encode_family(&labels(name, Some(state)))?
                    .encode_counter::<NoLabelSet, u64, u64>(count, None)?;
            }
        }
        Ok(())
    }
}

fn labels((keyspace, function): &FunctionName, state: Option<State>) -> Vec<(&str, &str)> {
    let mut labels = vec![("keyspace", keyspace.as_str()), ("function", function.as_str())];
    labels.extend(state.map(|state| ("state", state.name())));
    labels
}
