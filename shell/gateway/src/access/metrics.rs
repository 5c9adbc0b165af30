//! Metrics of denials, failed logins and proofs.

use std::{
    fmt,
    sync::{
        Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use access::Api;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use super::{
    AccessState,
    audit::{Event, Outcome},
};
use crate::caller::Caller;

/// Counters for each API.
#[derive(Debug, Default)]
pub(super) struct AccessCounters {
    denials: [AtomicU64; Api::ALL.len()],
    pub(super) failed_logins: [AtomicU64; Api::ALL.len()],
}

impl AccessState {
    /// Counts and audits a denied request.
    pub(crate) fn note_denial(&self, caller: &Caller, action: &str, resource: String) {
        self.audit.note(Event::new(caller, action, resource, Outcome::Denied));
        if let Some(api) = caller.api() {
            self.counters.denials[api as usize].fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Reads the state when the metrics are requested. The reference is weak, since the state has the metrics.
#[derive(Debug)]
pub(crate) struct AccessCollector(pub(crate) Weak<AccessState>);

impl Collector for AccessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let Some(access) = self.0.upgrade() else { return Ok(()) };
        for (name, help, counters) in [
            (
                "access_denials",
                "Requests rejected because they lacked a permission. Label: api",
                &access.counters.denials,
            ),
            (
                "access_failed_logins",
                "Logins with a wrong password, token or session. Label: api",
                &access.counters.failed_logins,
            ),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for api in Api::ALL {
                let labels = [("api", api.name())];
                let count = counters[api as usize].load(Ordering::Relaxed);
                ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
            }
        }
        let (name, help) = (
            "access_issuer_keys_age_seconds",
            "Time since this node fetched the keys, or started. Label: issuer",
        );
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (issuer, status) in access.key_fetches.statuses() {
            ConstGauge::new(status.age.as_secs_f64())
                .encode(family.encode_family(&[("issuer", issuer.as_str())])?)?;
        }
        let age_s = access.proof_age_ms() as f64 / 1e3;
        for (name, help, value) in [
            (
                "access_proof_age_seconds",
                "Time since a majority confirmed this node's copy of the users; normally below 1",
                age_s,
            ),
            ("access_enforced", "1 after `quorate access enable`", f64::from(access.is_enforced())),
        ] {
            ConstGauge::new(value).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)?;
        }
        Ok(())
    }
}
