//! Expiry times of certificates and failed reloads, for `/metrics`.

use std::{fmt, sync::Arc};

use host::metrics::label_value;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
};

use super::Credentials;

/// Reads the results of the last check when the metrics are requested.
#[derive(Debug)]
pub(crate) struct CredentialsCollector(pub(crate) Arc<Credentials>);

impl Collector for CredentialsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let (name, help) = (
            "certificate_expiry_timestamp_seconds",
            "Unix time at which the certificate expires. Label: file",
        );
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (file, expiry) in self.0.expiries() {
            let labels = [("file", label_value(&file.to_string_lossy()))];
            ConstGauge::new(i64::try_from(expiry).unwrap_or(i64::MAX))
                .encode(family.encode_family(&labels)?)?;
        }
        let (name, help) = (
            "credential_reload_failing",
            "1 while a changed certificate or secret cannot be reloaded. Label: file",
        );
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (file, is_failing) in &self.0.known().failing {
            let labels = [("file", label_value(&file.to_string_lossy()))];
            ConstGauge::new(i64::from(*is_failing)).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
