//! The conformance suite that every sink passes.
//!
//! Each [`Scenario`] runs the sink's program against a real node and router, injects one kind of
//! failure, and then requires that the destination equals the store or that the sink reports the
//! gap. The expected contents come from a model of the writes, not from the change stream.
//!
//! A sink implements [`Subject`] in `tests/it/conformance.rs` and invokes [`suite!`], which
//! defines one test per scenario.

mod proxy;
mod scenario;
mod store;
mod subject;
mod trial;
mod workload;

pub use proxy::{Proxy, ProxyMode};
pub use scenario::{Scenario, run};
pub use subject::{Fault, Kind, Launch, Setup, Subject, replace_dir};
pub use workload::{Expected, Home, ZIPS};

/// Defines one test per [`Scenario`] for a type that implements [`Subject`].
#[macro_export]
macro_rules! suite {
    ($subject:ty) => {
        $crate::suite!($subject:
            resumes_after_kills => Kill,
            follows_a_split => Split,
            recovers_from_a_trimmed_log => TrimmedLog,
            recovers_from_a_split_and_a_trimmed_log => SplitAndTrimmedLog,
            recovers_from_a_split_and_expired_delete_markers => SplitAndExpiredMarkers,
            follows_a_split_during_the_first_snapshot => SplitDuringSnapshot,
            detects_a_replaced_cluster => ReplacedCluster,
            survives_a_destination_that_stalls_throttles_and_rejects => FaultyDestination,
            recovers_from_a_rolled_back_destination => RolledBackDestination
        );
    };
    ($subject:ty: $($name:ident => $scenario:ident),*) => {
        $(#[test]
        fn $name() {
            $crate::run::<$subject>($crate::Scenario::$scenario);
        })*
    };
}
