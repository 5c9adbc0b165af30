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
    /// Changes are acknowledged and sent before they are on disk, so after a crash their dots are reused.
    DotReused,
    /// An incoming change replaces the existing value instead of being merged with it.
    LastWriteWins,
    /// An exchange claims the changes that the other replica had seen at its end, instead of at its beginning.
    ClaimedTooMuch,
    /// Changes are applied as they arrive, without waiting for their dependencies.
    CausesIgnored,
    /// Writes that a merge supersedes are not listed.
    SupersededInSilence,
    /// A read of several copies counts the copies, but returns only this replica's copy.
    CopiesNotMerged,
    /// A write replaces all siblings that its replica has, instead of the siblings that its client has read.
    ContextIgnored,
    /// An expired key is removed from a replica's rows without a change that records the deletion.
    ExpiredInSilence,
    /// A peer's report is dated by its arrival, instead of by the time at which it was requested.
    AgeByArrival,
    /// Any replica drops the total that a deletion removed, although a concurrent increment can still arrive.
    FloorDroppedEarly,
    /// An increment does not record the expiry under which it is made.
    ExpiryNotInherited,
    /// An increment of a score assigns the sum.
    ScoreIncrementAssigns,
    /// An anti-entropy response that is too long for a message is dropped.
    LongValueDropped,
}
