//! Deliberate bugs, to prove that the properties of this crate catch each. `verify/planted/README.md` lists their
//! origins and the tests that caught them.

macro_rules! catalogue {
    ($($(#[$about:meta])* $name:ident,)*) => {
        /// A bug to run with.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Planted {
            $($(#[$about])* $name,)*
        }

        impl Planted {
            /// All planted bugs.
            pub const ALL: &[Planted] = &[$(Planted::$name),*];
        }
    };
}

catalogue! {
    /// A deleted value comes back with a copy that has not seen the deletion.
    DeletionForgotten,
    /// Changes are answered and sent before they are on disk: after a crash others get their dots.
    DotReused,
    /// An incoming change replaces the existing value instead of being merged with it.
    LastWriteWins,
    /// A comparison of values claims all that the other replica had seen in the end, not in the beginning.
    ClaimedTooMuch,
    /// Changes are applied as they arrive, without waiting for their dependencies.
    CausesIgnored,
    /// Writes that a merge leaves unread are not listed.
    SupersededInSilence,
    /// A read of several copies counts them, and shows this replica's.
    CopiesNotMerged,
    /// A write replaces all siblings that its replica has, instead of the siblings that its client has read.
    ContextIgnored,
    /// A key whose time is up is taken out of a replica's rows, and no change says so.
    ExpiredInSilence,
    /// A report of another replica counts as new when it comes, not when it was requested.
    AgeByArrival,
}
