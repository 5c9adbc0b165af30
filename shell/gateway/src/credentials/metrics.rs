//! Expiry times of certificates, for `/metrics`.

use std::{fmt, sync::Arc};

use host::metrics::label_value;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
};

use super::Credentials;

/// Reads the expiry times when the metrics are requested.
#[derive(Debug)]
pub(crate) struct ExpiryCollector(pub(crate) Arc<Credentials>);

impl Collector for ExpiryCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let (name, help) =
            ("certificate_expiry_timestamp_seconds", "Unix time at which the certificate file expires");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (file, expiry) in self.0.expiries() {
            let labels = [("file", label_value(&file.to_string_lossy()))];
            ConstGauge::new(i64::try_from(expiry).unwrap_or(i64::MAX))
                .encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
