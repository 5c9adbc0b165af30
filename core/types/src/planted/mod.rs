//! Deliberate bugs in the core's code, which prove that the checkers catch them.
//!
//! Builds with the feature `planted` of a crate have that crate's bugs. In all other builds both macros compile to
//! nothing, so a bug takes one line beside the code that it breaks: `planted!(let acks = planted::acks(acks));`

/// Declares the bugs of the catalogue's parts, with the list of all of them.
#[cfg(feature = "planted")]
macro_rules! declare_bugs {
    ($({ $($(#[$about:meta])* $name:ident,)* })*) => {
        /// A planted bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Planted {
            $($($(#[$about])* $name,)*)*
        }

        impl Planted {
            /// All planted bugs.
            pub const ALL: &[Planted] = &[$($(Planted::$name,)*)*];
        }
    };
}

#[cfg(feature = "planted")]
pub(crate) mod catalogue;
#[cfg(feature = "planted")]
mod selection;
#[cfg(feature = "planted")]
mod streams;

/// Statement of a deliberate bug.
#[macro_export]
macro_rules! planted {
    ($statement:stmt) => {
        #[cfg(feature = "planted")]
        $statement;
    };
}

/// Condition under which a deliberate bug acts: `false` in builds without bugs.
#[macro_export]
macro_rules! has_bug {
    ($condition:expr) => {{
        #[cfg(feature = "planted")]
        {
            $condition
        }
        #[cfg(not(feature = "planted"))]
        {
            false
        }
    }};
}
