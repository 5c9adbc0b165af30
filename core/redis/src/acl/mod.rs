//! The command `ACL`, as a view of the cluster's users and their personal roles.

mod rules;
mod show;
#[cfg(test)]
mod tests;

pub use rules::Rules;
pub use show::{UserView, categories, help};
