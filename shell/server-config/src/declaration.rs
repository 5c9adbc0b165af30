//! The declaration of a table of the configuration: each key once, with its description, its default and its check.
//!
//! The reader of the file, the errors for unknown keys and the reference page all follow from that declaration. The
//! numbers that the core reads are declared in the same way in [`types::machine_limits`] and [`types::timing`].

use std::{fmt::Display, ops::RangeBounds};

use super::{ConfigError, value};

/// Declares a table. The first block has its required keys. The block `without keys` has fields that only flags set.
/// A check is a function from a reference to the value to `Result<(), String>`.
macro_rules! settings {
    (
        $(#[$about:meta])*
        pub struct $name:ident in $prefix:literal {
            $($(#[$required_doc:meta])* pub $required:ident: $required_type:ty;)*
        } with defaults {
            $($(#[$doc:meta])* pub $field:ident: $type:ty = $default:expr $(, check $check:expr)?;)*
        } $(without keys {
            $($(#[$flag_doc:meta])* pub $flag:ident: $flag_type:ty;)*
        })?
    ) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
        pub struct $name {
            $($(#[$required_doc])* pub $required: $required_type,)*
            $($(#[$doc])* pub $field: $type,)*
            $($($(#[$flag_doc])* #[serde(skip)] pub $flag: $flag_type,)*)?
        }

        impl $name {
            /// The table with these required values, and the defaults of all other keys.
            pub fn with_defaults($($required: $required_type),*) -> $name {
                $name { $($required,)* $($field: $default,)* $($($flag: Default::default(),)*)? }
            }

            /// Checks each key alone.
            pub(crate) fn check_keys(&self) -> Result<(), $crate::ConfigError> {
                $($($crate::declaration::check_key(concat!($prefix, stringify!($field)), &self.$field, $check)?;)?)*
                Ok(())
            }

            /// The keys that have a default, with that default.
            #[cfg(test)]
            pub(crate) fn defaults() -> toml::Table {
                let values = [$((stringify!($field), toml::Value::try_from::<$type>($default)),)*];
                values.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value.ok()?))).collect()
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<$name, D::Error> {
                #[derive(serde::Deserialize)]
                #[serde(deny_unknown_fields, expecting = "a table")]
                struct Written {
                    $($required: $required_type,)*
                    $($field: Option<$type>,)*
                }
                let written = Written::deserialize(deserializer)?;
                let mut table = $name::with_defaults($(written.$required),*);
                $(table.$field = written.$field.unwrap_or(table.$field);)*
                Ok(table)
            }
        }
    };
}
pub(crate) use settings;

/// Runs a key's check.
pub(crate) fn check_key<T>(
    key: &'static str,
    given: &T,
    check: impl FnOnce(&T) -> Result<(), String>,
) -> Result<(), ConfigError> {
    check(given).map_err(|reason| value(key, reason))
}

/// The check of a number.
pub(crate) fn within<T: PartialOrd + Display>(
    allowed: impl RangeBounds<T>,
) -> impl FnOnce(&T) -> Result<(), String> {
    move |given| types::tunables::check_range(given, allowed)
}
