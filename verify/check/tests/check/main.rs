//! Tests of the checkers: scripts, generated histories, and comparisons with other checkers.

mod brute;
mod causal_slow_checker;
mod delivery_families;
mod dice;
mod drawings;
mod drawn;
mod effect_families;
mod families;
mod ledger_scripts;
mod lock_families;
mod on_terms_families;
mod on_terms_large;
mod on_terms_scripts;
mod operation_families;
mod operation_todc;
mod properties;
mod recorded;
mod replicated;
mod runs;
mod scripts;
mod transaction_adya;
mod transaction_families;
mod transaction_properties;
mod transaction_scripts;
mod transaction_slow;
mod transactions;
