//! Runs the same operations on both systems, finds the first difference, and reduces the operations that cause it.

use tonic::Status;

use crate::{operation::Operation, side::Side};

/// Largest number of runs that narrowing one difference may take.
const NARROWING_RUNS_MAX: usize = 400;

/// The first difference between two systems, with both responses.
#[derive(Clone, Debug)]
pub struct Difference {
    /// Index of the operation. It is the number of operations if only the state at the end differs.
    pub at: usize,
    /// Response of the first system.
    pub first: String,
    /// Response of the second system.
    pub second: String,
}

/// Runs the operations on empty stores until the responses differ.
///
/// # Errors
/// If a system cannot be reset to an empty store.
pub async fn run(
    first: &mut Side,
    second: &mut Side,
    operations: &[Operation],
) -> Result<Option<Difference>, Status> {
    let (one, other) = tokio::join!(first.reset(), second.reset());
    one?;
    other?;
    for (at, operation) in operations.iter().enumerate() {
        let (one, other) = tokio::join!(first.run(operation), second.run(operation));
        if one != other {
            return Ok(Some(Difference { at, first: one, second: other }));
        }
    }
    let (one, other) = tokio::join!(first.final_events(), second.final_events());
    Ok((one != other).then_some(Difference { at: operations.len(), first: one, second: other }))
}

/// Searches for a small set of operations that still leads to a difference, and returns both (Zeller's ddmin,
/// without its complements of halves).
///
/// # Errors
/// If a system cannot be reset to an empty store.
pub async fn narrow(
    first: &mut Side,
    second: &mut Side,
    mut operations: Vec<Operation>,
    mut difference: Difference,
) -> Result<(Vec<Operation>, Difference), Status> {
    let mut runs = 0;
    operations.truncate(difference.at + 1);
    let mut size = operations.len().div_ceil(2);
    while size > 0 {
        let mut from = 0;
        while from < operations.len() && runs < NARROWING_RUNS_MAX {
            let to = (from + size).min(operations.len());
            let fewer: Vec<_> = [&operations[..from], &operations[to..]].concat();
            runs += 1;
            match run(first, second, &fewer).await? {
                Some(found) => {
                    operations = fewer;
                    operations.truncate(found.at + 1);
                    difference = found;
                }
                None => from = to,
            }
        }
        size = if size == 1 || runs >= NARROWING_RUNS_MAX { 0 } else { size.div_ceil(2) };
    }
    Ok((operations, difference))
}
