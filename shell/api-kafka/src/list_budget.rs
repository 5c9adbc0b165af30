//! The limit of the lists of groups and of transactions. Kafka's protocol has no pages for them.

use kafka::{Code, Failure};

const LIST_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Memory of an item beside its name.
const ITEM_BYTES: usize = 192;

/// The size of a list so far.
#[derive(Default)]
pub(super) struct ListBudget(usize);

impl ListBudget {
    /// Counts an item, and refuses the whole list once it is too large.
    pub(super) fn add(&mut self, name: &str) -> Result<(), Failure> {
        self.0 += name.len() + ITEM_BYTES;
        if self.0 > LIST_BYTES_MAX {
            let message = format!("the list exceeds {LIST_BYTES_MAX} bytes; filter it by state");
            // The responses have no field for a message.
            tracing::warn!("refused a Kafka list of groups or transactions: {message}");
            return Err(Code::POLICY_VIOLATION.because(message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_holds_a_million_names_of_64_bytes() {
        let (mut budget, name) = (ListBudget::default(), "g".repeat(64));
        assert!((0..1 << 20).all(|_| budget.add(&name).is_ok()));
        assert!(matches!(budget.add(&name), Err(Failure::Coded(Code::POLICY_VIOLATION, _))));
    }
}
