//! Notices that a group is a linearizable shard (`replication-mode quorum` or `all`), which Sentinel does not manage.
//!
//! Such a shard elects its own primary (decision 0038). The sentinel learns the mode only from INFO, and an operator can
//! change it at any time. So the sentinel keeps watching the servers, but changes no roles while the mode lasts.

use super::Group;
use crate::ids::ServerId;
use crate::node::Node;
use crate::state::SentinelState;
use dovetail_seam::log_event;

/// The explanation for operators, in events and in error replies.
pub(crate) const UNSUPPORTED_MODE: &str = "Sentinel does not fail over a linearizable shard (replication-mode quorum \
    or all). Set quorum-members on its servers and remove it from the sentinels, or use replication-mode async";

impl Group {
    /// Whether the servers are a linearizable shard, as far as their INFO shows.
    pub(crate) const fn has_unsupported_mode(&self) -> bool {
        self.has_unsupported_mode
    }

    /// Checks the modes after a reply to INFO, and emits `+unsupported-mode` or `-unsupported-mode` if the result changes.
    pub(super) fn check_mode(&mut self, state: &mut SentinelState) {
        // A replica that is gone for good must not prevent failovers after the others have returned to `async`.
        let counts = |node: &Node| node.is_up() && node.server_info.is_linearizable;
        // Neither must a dead primary, whose last INFO never changes. But one asynchronous replica does not overrule it:
        // that may be an extra reader, which lacks acknowledged writes.
        let is_linearizable = self.nodes().any(counts)
            || (self.primary.server_info.is_linearizable && !self.are_all_replicas_async());
        if is_linearizable == self.has_unsupported_mode {
            return;
        }

        self.has_unsupported_mode = is_linearizable;
        if is_linearizable {
            let event = log_event::PLUS_UNSUPPORTED_MODE;
            let why = format!(" #{UNSUPPORTED_MODE}");
            self.emit_with(event, ServerId::Primary, &why, state);
        } else {
            self.emit(log_event::MINUS_UNSUPPORTED_MODE, ServerId::Primary, state);
        }
    }

    /// Whether there are replicas, and the last INFO of each has shown asynchronous replication.
    fn are_all_replicas_async(&self) -> bool {
        let mut nodes = self.replicas.values().map(|replica| &replica.node);
        !self.replicas.is_empty()
            && nodes
                .all(|node| node.info_received_at.is_some() && !node.server_info.is_linearizable)
    }
}
