//! `cargo test` checks that the backends of this crate keep the contracts of their seams: one line for each.
//!
//! `hasty_link` is left out, because it breaks its contract on purpose. So is the index, because it does only what the benchmark asks for. An index for a server gets a line with `index!`.

use crate::{ack, cold, compressor, disk, group_commit, link, persistence, policy, poller};
use dovetail_bench::backends::poller::readiness::Readiness;

dovetail_conformance::eviction_policy!(two_choices: policy::ENTRY);
dovetail_conformance::ack_policy!(first_replica: ack::FIRST_REPLICA => |_copies| 2);
dovetail_conformance::ack_policy!(after_link: ack::LINK => |_copies| 2);
dovetail_conformance::followed_link!(to_file: link::ENTRY);
dovetail_conformance::persistence!(one_file: persistence::ENTRY => snapshots, log);
dovetail_conformance::persistence!(grouped: group_commit::ENTRY => snapshots, log);
dovetail_conformance::cold_store!(slots: cold::STORE => values, scans, files, no_child, no_checkpoints);
dovetail_conformance::compressor!(prefix: compressor::ENTRY);
dovetail_conformance::poller!(spinning: Readiness<poller::Spinning>);
#[cfg(target_os = "linux")]
dovetail_conformance::poller!(edge: Readiness<crate::edge::Edge> => layers);
#[cfg(target_os = "linux")]
dovetail_conformance::poller!(one_shot: Readiness<crate::one_shot::OneShot> => layers);
dovetail_conformance::disk!(remote: disk::ENTRY);

#[cfg(target_os = "linux")]
mod rings {
    use crate::ring::{SqPoll, ZeroCopy};
    use dovetail_bench::backends::poller::io_uring::Uring;

    dovetail_conformance::poller! {
        #[ignore = "needs io_uring"]
        sqpoll: Uring<SqPoll> => layers;
        #[ignore = "needs io_uring"]
        zero_copy: Uring<ZeroCopy> => layers;
    }
}
