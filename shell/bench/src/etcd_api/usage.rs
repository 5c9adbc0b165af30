//! Processor time, memory and disk writes of processes on this machine, from `/proc`.

use std::{fs, ops::Sub};

use cli_support::failure::Failure;

/// Resources that several processes have used together since their start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// Processor time, in user mode and in the kernel.
    pub cpu_seconds: f64,
    /// Peak of resident memory, summed over the processes even if the peaks were at different times.
    pub rss_peak_bytes: u64,
    /// Current resident memory.
    pub rss_bytes: u64,
    /// Bytes written to disks, as attributed by the kernel.
    pub written_bytes: u64,
}

impl Usage {
    /// Usage of these processes.
    ///
    /// # Errors
    /// If one does not exist, or belongs to another user.
    pub fn of(pids: &[u32]) -> Result<Usage, Failure> {
        let mut sum = Usage::default();
        for pid in pids {
            let read = |file: &str| {
                let path = format!("/proc/{pid}/{file}");
                fs::read_to_string(&path).map_err(|error| {
                    Failure::error(format!("{path}: {error}"))
                        .next("--server-pid needs processes of this user on this machine")
                })
            };
            let (stat, status, io) = (read("stat")?, read("status")?, read("io")?);
            let malformed = || Failure::error(format!("/proc/{pid} has another form than proc(5) says"));
            sum.cpu_seconds += cpu_ticks(&stat).ok_or_else(malformed)? as f64 / ticks_per_second();
            sum.rss_peak_bytes += field(&status, "VmHWM:").ok_or_else(malformed)? * 1_024;
            sum.rss_bytes += field(&status, "VmRSS:").ok_or_else(malformed)? * 1_024;
            sum.written_bytes += field(&io, "write_bytes:").ok_or_else(malformed)?;
        }
        Ok(sum)
    }

    /// Usage of this process.
    ///
    /// # Errors
    /// If there is no `/proc`.
    pub fn own() -> Result<Usage, Failure> {
        Usage::of(&[std::process::id()])
    }
}

impl Sub for Usage {
    type Output = Usage;

    /// Returns the difference of two readings. The memory figures are those of the later reading.
    fn sub(self, earlier: Usage) -> Usage {
        Usage {
            cpu_seconds: self.cpu_seconds - earlier.cpu_seconds,
            written_bytes: self.written_bytes.saturating_sub(earlier.written_bytes),
            ..self
        }
    }
}

fn ticks_per_second() -> f64 {
    rustix::param::clock_ticks_per_second() as f64
}

/// Fields 14 and 15 of proc_pid_stat(5). The name in field 2 may contain any characters, and ends at the last
/// parenthesis.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
    let (user, system): (u64, u64) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    Some(user + system)
}

fn field(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_ascii_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_parentheses_does_not_move_the_fields() {
        let stat = "17 (a) b (c) S 1 17 17 0 -1 4194560 500 0 0 0 120 30 0 0 20 0 9 0 100 0 0";
        assert_eq!(cpu_ticks(stat), Some(150));
        assert_eq!(cpu_ticks("17 (a"), None);
    }

    #[test]
    fn this_process_has_memory_and_uses_it() {
        let usage = Usage::own().expect("there is /proc");
        assert!(usage.rss_bytes > 0 && usage.rss_peak_bytes >= usage.rss_bytes);
        assert!(Usage::of(&[u32::MAX]).is_err());
    }
}
