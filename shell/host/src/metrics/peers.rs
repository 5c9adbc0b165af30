//! Metrics of the peer transport, copied from its counters when `/metrics` is read.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use crate::peer::{LinkMetrics, PeerMetrics, RefusalKind};

/// Reads the transport's counters when the metrics are requested.
#[derive(Debug)]
pub(super) struct PeerCollector(pub(super) Arc<PeerMetrics>);

type Count = fn(&LinkMetrics) -> u64;

/// Name, description and counter of each metric.
const COUNTS: [(&str, &str, Count); 13] = [
    ("peer_connects", "Connections from this node to the peer. Label: peer", |link| link.connects.get()),
    ("peer_dial_failures", "Failed attempts to connect to the peer. Label: peer", |link| {
        link.dial_failures.get()
    }),
    ("peer_frames_sent", "Frames sent. Label: peer", |link| link.frames_sent.get()),
    ("peer_messages_sent", "Messages sent. Label: peer", |link| link.messages_sent.get()),
    ("peer_payload_sent_bytes", "Bytes sent, before compression. Label: peer", |link| {
        link.payload_bytes_sent.get()
    }),
    ("peer_sent_bytes", "Bytes sent, after compression. Label: peer", |link| link.bytes_sent.get()),
    ("peer_messages_dropped", "Messages that were dropped instead of sent. Label: peer", |link| {
        link.messages_dropped.get()
    }),
    ("peer_accepts", "Connections from the peer to this node. Label: peer", |link| link.accepts.get()),
    ("peer_frames_received", "Frames received. Label: peer", |link| link.frames_received.get()),
    ("peer_messages_received", "Messages received. Label: peer", |link| link.messages_received.get()),
    ("peer_received_bytes", "Bytes received, compressed. Label: peer", |link| link.bytes_received.get()),
    ("peer_frame_errors", "Connections closed because of a damaged frame. Label: peer", |link| {
        link.frame_errors.get()
    }),
    ("peer_message_errors", "Connections closed because of an invalid message. Label: peer", |link| {
        link.message_errors.get()
    }),
];

impl Collector for PeerCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let links = self.0.links();
        for (name, help, count) in COUNTS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (peer, link) in &links {
                let labels = [("peer", peer.0)];
                ConstCounter::new(count(link)).encode(family.encode_family(&labels)?)?;
            }
        }
        let help = "1 if this node can send to the peer. Label: peer";
        let mut family = encoder.encode_descriptor("peer_connected", help, None, MetricType::Gauge)?;
        for (peer, link) in &links {
            let labels = [("peer", peer.0)];
            let connected = i64::from(link.connected.load(Ordering::Relaxed));
            ConstGauge::new(connected).encode(family.encode_family(&labels)?)?;
        }
        let (name, help) = (
            "peer_round_trip_milliseconds",
            "Shortest of the last three round trips; absent while the peer is silent. Label: peer",
        );
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (peer, link) in &links {
            let (labels, Some(took)) = ([("peer", peer.0)], link.round_trip.sustained()) else { continue };
            ConstGauge::new(took.as_micros() as f64 / 1_000.0).encode(family.encode_family(&labels)?)?;
        }
        let help = "Failed handshakes. Label: reason";
        let mut family = encoder.encode_descriptor("peer_refusals", help, None, MetricType::Counter)?;
        for kind in RefusalKind::ALL {
            let labels = [("reason", kind.name())];
            ConstCounter::new(self.0.refusals(kind)).encode(family.encode_family(&labels)?)?;
        }
        let (name, help) = ("peer_messages_misaddressed", "Messages to nodes that are not members");
        let family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(self.0.misaddressed.get()).encode(family)
    }
}
