//! Deliberate bugs of streams, segments and pages; `verify/planted/README.md` describes them.
//!
//! The state machine and the compactor have no configuration, so a node plants its bug in its thread. A simulated
//! cluster runs on one thread.

use std::cell::Cell;

macro_rules! catalogue {
    ($($name:ident,)*) => {
        /// A bug to run with.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum StreamBug {
            $(#[doc = "The node's bug of this name."] $name,)*
        }

        /// Plants the bug with this name in the thread. Any other name removes the bug.
        pub fn plant(name: Option<&str>) {
            PLANTED.set(match name {
                $(Some(stringify!($name)) => Some(StreamBug::$name),)*
                _ => None,
            });
        }
    };
}

catalogue! {
    SegmentsUnsynced,
    DuplicateIsAGap,
    LastStableOffsetIncluded,
    LateEndEndsNext,
    LateBatchBegins,
    MarkersFirst,
    OffsetsFromIndexes,
    StagedOffsetWins,
    OffsetOutlivesData,
    OffsetUnloaded,
    AgeByProducer,
    DamageEndsSegment,
    CommittedAtDelivery,
    PutKeepsPages,
}

thread_local! {
    static PLANTED: Cell<Option<StreamBug>> = const { Cell::new(None) };
}

impl StreamBug {
    /// Whether this thread runs with the bug.
    pub fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }
}
