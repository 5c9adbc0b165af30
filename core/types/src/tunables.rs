//! The declaration of numbers that an operator can set, and that the core reads.

use std::{
    fmt::Display,
    ops::{Bound, RangeBounds},
};

/// A key of the configuration whose value is not allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidSetting {
    /// The key, with its table.
    pub key: &'static str,
    /// The allowed values, as the rest of a sentence.
    pub reason: String,
}

/// Checks a setting against a range whose bounds are included.
///
/// # Errors
/// The allowed values in words.
pub fn check_range<T: PartialOrd + Display>(value: &T, allowed: impl RangeBounds<T>) -> Result<(), String> {
    Err(match (allowed.start_bound(), allowed.end_bound()) {
        _ if allowed.contains(value) => return Ok(()),
        (Bound::Included(least), Bound::Included(most)) => format!("must be from {least} to {most}"),
        (Bound::Included(least), Bound::Unbounded) => format!("must be at least {least}"),
        (Bound::Unbounded, Bound::Included(most)) => format!("must be at most {most}"),
        _ => unreachable!("a setting's range includes its bounds"),
    })
}

/// Declares a struct of numbers with their defaults, and the table of the configuration that overrides them. The table
/// has a key for each field of the first block, and the keys of its own block.
macro_rules! tunables {
    (
        $(#[$about:meta])*
        pub struct $name:ident {
            $($(#[$doc:meta])* pub $field:ident: $type:ty = $default:expr $(, in $range:expr)?;)*
        } without keys {
            $($(#[$fixed_doc:meta])* pub $fixed:ident: $fixed_type:ty = $fixed_default:expr;)*
        }

        $(#[$table_about:meta])*
        pub struct $table:ident in $title:literal {
            $($(#[$own_doc:meta])* pub $own:ident: $own_type:ty $(= $own_default:expr)? $(, in $own_range:expr)?;)*
        }
    ) => {
        $(#[$about])*
        pub struct $name {
            $($(#[$doc])* pub $field: $type,)*
            $($(#[$fixed_doc])* pub $fixed: $fixed_type,)*
        }

        impl Default for $name {
            fn default() -> $name {
                $name { $($field: $default,)* $($fixed: $fixed_default,)* }
            }
        }

        $(#[$table_about])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        pub struct $table {
            $($(#[$doc])* pub $field: Option<$type>,)*
            $($(#[$own_doc])* pub $own: Option<$own_type>,)*
        }

        impl $table {
            /// The table in which each key with a default has that default.
            pub fn with_defaults() -> $table {
                $table { $($field: Some($default),)* $($own: None$(.or(Some($own_default)))?,)* }
            }

            /// The defaults, with the values of this table.
            pub fn over_defaults(&self) -> $name {
                $name { $($field: self.$field.unwrap_or($default),)* $($fixed: $fixed_default,)* }
            }

            $($(
                /// The key's value, or its default.
                pub fn $own(&self) -> $own_type {
                    self.$own.unwrap_or($own_default)
                }
            )?)*

            /// Checks each key against its range.
            ///
            /// # Errors
            /// The first key whose value is not allowed.
            pub fn check_ranges(&self) -> Result<(), $crate::tunables::InvalidSetting> {
                $($($crate::tunables::tunables!(@check self.$field, $title, $range);)?)*
                $($($crate::tunables::tunables!(@check self.$own, $title, $own_range);)?)*
                Ok(())
            }
        }
    };
    (@check $table:ident.$field:ident, $title:literal, $range:expr) => {
        if let Some(Err(reason)) = $table.$field.map(|value| $crate::tunables::check_range(&value, $range)) {
            return Err($crate::tunables::InvalidSetting { key: concat!($title, ".", stringify!($field)), reason });
        }
    };
}
pub(crate) use tunables;
