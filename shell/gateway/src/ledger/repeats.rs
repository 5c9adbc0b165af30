//! Counts reads that a client repeats although nothing changed, in a sketch of fixed size.

/// Reads that are remembered for one client.
const PLACES: usize = 64;
/// Length of the periods in which repetitions are counted.
pub(super) const WINDOW_MS: u64 = 10_000;
/// A read that was not repeated for this long loses its place to another one.
const KEPT_MS: u64 = 1_000;
/// Longest displayed name of a read, in bytes.
const NAME_BYTES_MAX: usize = 128;

/// A read, reduced to hashes that detect repetitions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Read<'a> {
    /// Keyspace and key, or range.
    pub(crate) name: &'a str,
    /// Hash of the request.
    pub(crate) question: u64,
    /// Hash of the response.
    pub(crate) answer: u64,
}

/// Fixed table of reads. Several reads share a place, and the frequent ones keep it.
#[derive(Debug, Default)]
pub(super) struct Repeats(Vec<Option<Repeated>>);

/// A read whose response did not change.
#[derive(Clone, Debug)]
pub(super) struct Repeated {
    pub(super) name: String,
    question: u64,
    answer: u64,
    pub(super) since_ms: u64,
    last_ms: u64,
    pub(super) times: u64,
}

impl Repeats {
    /// Records a read. Returns how often it had this response in the current period, or 0 if another read has its
    /// place.
    pub(super) fn read(&mut self, now_ms: u64, read: Read<'_>) -> u64 {
        self.0.resize(PLACES, None);
        let place = &mut self.0[read.question as usize % PLACES];
        match place {
            Some(known) if known.question == read.question => {
                let continues = known.answer == read.answer && now_ms < known.since_ms + WINDOW_MS;
                if !continues {
                    (known.answer, known.since_ms, known.times) = (read.answer, now_ms, 0);
                }
                known.last_ms = now_ms;
                known.times += 1;
                known.times
            }
            Some(known) if now_ms < known.last_ms + KEPT_MS && known.times > 1 => 0,
            _ => {
                let mut length = read.name.len().min(NAME_BYTES_MAX);
                while !read.name.is_char_boundary(length) {
                    length -= 1;
                }
                let Read { question, answer, .. } = read;
                let name = read.name[..length].to_owned();
                *place =
                    Some(Repeated { name, question, answer, since_ms: now_ms, last_ms: now_ms, times: 1 });
                1
            }
        }
    }

    /// The reads with the most repetitions in the current periods, in descending order.
    pub(super) fn most(&self, now_ms: u64, count: usize) -> Vec<&Repeated> {
        let recent = |read: &&Repeated| read.times > 1 && now_ms < read.since_ms + WINDOW_MS;
        let mut found: Vec<&Repeated> = self.0.iter().flatten().filter(recent).collect();
        found.sort_by(|one, other| other.times.cmp(&one.times).then_with(|| one.name.cmp(&other.name)));
        found.truncate(count);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(question: u64, answer: u64) -> Read<'static> {
        Read { name: "default/a", question, answer }
    }

    #[test]
    fn repetitions_are_counted_until_the_answer_changes_or_the_window_ends() {
        let mut repeats = Repeats::default();
        let mut times = |now_ms, answer| repeats.read(now_ms, read(7, answer));
        assert_eq!([times(0, 1), times(1, 1), times(2, 1), times(3, 2), times(4, 2)], [1, 2, 3, 1, 2]);
        assert_eq!([times(2 + WINDOW_MS, 2), times(3 + WINDOW_MS, 2), times(4 + WINDOW_MS, 2)], [3, 1, 2]);
        assert_eq!(repeats.most(5 + WINDOW_MS, 8).len(), 1);
        assert!(repeats.most(3 + 2 * WINDOW_MS, 8).is_empty());
    }

    #[test]
    fn a_frequent_read_keeps_its_slot() {
        let mut repeats = Repeats::default();
        let other = 7 + PLACES as u64;
        assert_eq!(repeats.read(0, read(7, 1)), 1);
        assert_eq!(repeats.read(1, read(other, 1)), 1, "once is no repetition");
        assert_eq!(repeats.read(2, read(other, 1)), 2);
        assert_eq!(repeats.read(3, read(7, 1)), 0);
        assert_eq!(repeats.read(2 + KEPT_MS, read(7, 1)), 1, "it was not read for a while");
    }
}
