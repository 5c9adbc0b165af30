//! Estimated times of the steps of commands on collections, which count towards the work limit of a program.

use crate::{Failure, view::View};

/// A step whose time the view does not count by itself.
#[derive(Clone, Copy)]
pub(crate) enum Step {
    /// Finding the end of a member in a whole value, or cloning an edit of that value.
    SkipMember,
    /// Taking a member from a whole value or a list in memory.
    TakeMember,
    /// Reading a member from a page, encoding it, or finding it in a whole value.
    CopyMember,
    /// Placing a member among others in memory.
    SortMember,
    SearchPage,
    RewritePage,
}

impl Step {
    /// Counts this step `count` times.
    pub fn charge(self, view: &mut View<'_>, count: u64) -> Result<(), Failure> {
        let step_ns: u64 = match self {
            Step::SkipMember => 20,
            Step::TakeMember => 100,
            Step::CopyMember => 350,
            Step::SortMember | Step::SearchPage => 650,
            Step::RewritePage => 900,
        };
        view.spend(step_ns.saturating_mul(count));
        view.check()
    }
}
