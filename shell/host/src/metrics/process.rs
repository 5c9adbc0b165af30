//! Metrics of this process. Those of its usage have the names of Prometheus' client libraries.

use std::{fmt, process};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

/// Reads the count of dropped lines of the log when the metrics are requested.
#[derive(Debug)]
pub(super) struct StderrCollector;

impl Collector for StderrCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let help = "Lines of the log that were dropped because standard error did not accept them";
        let dropped = encoder.encode_descriptor("stderr_lines_dropped", help, None, MetricType::Counter)?;
        ConstCounter::new(crate::stderr::dropped_lines()).encode(dropped)
    }
}

/// Reads the process's usage when the metrics are requested.
#[derive(Debug)]
pub(super) struct ProcessCollector;

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let own = Pid::from_u32(process::id());
        let Ok(mut system) = System::new() else { return Ok(()) };
        let wanted = ProcessRefreshKind::nothing().without_tasks().with_cpu().with_memory();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[own]), true, wanted);
        let Some(process) = system.process(own) else { return Ok(()) };

        let cpu_seconds = process.accumulated_cpu_time() as f64 / 1_000.0;
        let help = "Processor time used";
        let cpu = encoder.encode_descriptor("process_cpu_seconds", help, None, MetricType::Counter)?;
        ConstCounter::new(cpu_seconds).encode(cpu)?;
        let gauges = [
            ("process_resident_memory_bytes", "Resident memory", Some(process.memory())),
            ("process_virtual_memory_bytes", "Virtual memory", Some(process.virtual_memory())),
            (
                "process_start_time_seconds",
                "Unix time at which the process started",
                Some(process.start_time()),
            ),
            ("process_open_fds", "Open file descriptors", process.open_files().map(|files| files as u64)),
            (
                "process_max_fds",
                "Limit of open file descriptors",
                process.open_files_limit().map(|files| files as u64),
            ),
        ];
        for (name, help, value) in gauges {
            let Some(value) = value else { continue };
            let gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(value as i64).encode(gauge)?;
        }
        Ok(())
    }
}
