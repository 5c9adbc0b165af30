//! A slow disk at the leader makes writes slow until it has transferred leadership. Slow disks at all nodes cause
//! no transfer.

use node::{Op, Options as Terms, slow_log::SETTLED_MS};
use sim::{
    Options,
    lab::{Lab, put},
};
use types::NodeId;

/// Factor by which the disk is slower than usual: a sync takes about 30 ms.
const SLOW: u64 = 200;

struct Writer {
    lab: Lab,
    written: u64,
}

impl Writer {
    fn new(seed: u64) -> Writer {
        let lab =
            Lab::new(seed, 3, &Options::default()).unwrap_or_else(|message| panic!("seed {seed}: {message}"));
        Writer { lab, written: 0 }
    }

    /// Writes to all nodes in turn, five times a second. Returns the median time of a write in microseconds.
    fn write_for(&mut self, seconds: u64) -> u64 {
        let mut took_us = Vec::new();
        for _ in 0..5 * seconds {
            self.written += 1;
            let node = NodeId(self.written % 3);
            let write = Op::Command(put(&format!("key{}", self.written)));
            let response =
                self.lab.call(node, write, Terms::default()).unwrap_or_else(|message| panic!("{message}"));
            response.result.expect("there is a majority");
            took_us.push(response.after_us);
            self.lab.run_ms(200).unwrap_or_else(|message| panic!("{message}"));
        }
        took_us.sort_unstable();
        took_us[took_us.len() / 2]
    }
}

#[test]
fn writes_are_fast_again_once_the_leader_with_the_slow_disk_has_handed_over() {
    for seed in 0..5 {
        let mut writer = Writer::new(seed);
        let usual_us = writer.write_for(SETTLED_MS / 1_000);
        let slow = writer.lab.leader().expect("there is one");
        writer.lab.slow_disk(slow, SLOW);
        let slow_us = writer.write_for(3);
        assert!(slow_us > 5 * usual_us, "seed {seed}: {slow_us} µs after {usual_us}");
        writer.write_for(12);
        assert_ne!(writer.lab.leader(), Some(slow), "seed {seed}");
        let again_us = writer.write_for(5);
        assert!(again_us < 3 * usual_us, "seed {seed}: {again_us} µs after {usual_us}");
    }
}

#[test]
fn nobody_hands_over_when_all_disks_are_slow() {
    for seed in 0..3 {
        let mut writer = Writer::new(seed);
        let leader = writer.lab.leader();
        for node in writer.lab.nodes().clone() {
            writer.lab.slow_disk(node, SLOW);
        }
        writer.write_for(2 * SETTLED_MS / 1_000);
        assert_eq!(writer.lab.leader(), leader, "seed {seed}");
    }
}
