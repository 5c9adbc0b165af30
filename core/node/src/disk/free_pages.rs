//! An estimate of the free pages in the state file, for the warning about a full disk. An exact count reads the whole
//! file, so the estimate follows the size of the rows between two counts.

/// The estimate, and the sizes that it has followed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FreePages {
    bytes: u64,
    rows_bytes: u64,
    occupied_bytes: u64,
}

impl FreePages {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Follows the size of the rows, and the disk space of the file. A file that has shrunk has returned free pages.
    pub fn follow(&mut self, rows_bytes: u64, occupied_bytes: u64) {
        let used_bytes = rows_bytes + occupied_bytes.abs_diff(self.occupied_bytes);
        let bytes = (self.bytes + self.rows_bytes).saturating_sub(used_bytes).min(occupied_bytes);
        *self = FreePages { bytes, rows_bytes, occupied_bytes };
    }

    /// Takes a count of the used pages. It includes freed pages that a reader still sees, so it lowers no estimate.
    pub fn on_counted(&mut self, live_bytes: u64) {
        self.bytes = self.bytes.max(self.occupied_bytes.saturating_sub(live_bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_rows_are_free_until_they_are_reused_or_returned() {
        let mut pages = FreePages::default();
        let estimates =
            [(900, 1_000), (400, 1_000), (500, 1_000), (500, 1_050), (500, 600)].map(|(rows, file)| {
                pages.follow(rows, file);
                pages.bytes()
            });
        assert_eq!(estimates, [0, 500, 400, 350, 0]);
        [550, 600].into_iter().for_each(|live_bytes| pages.on_counted(live_bytes));
        assert_eq!(pages.bytes(), 50);
    }
}
