//! Takes the vote from a member whose files were rolled back or restored, which no file on its own disk could reveal.
//!
//! Shape: each heartbeat says how far the sender's data will reach if it restarts and keeps its vote. The receiver repeats that
//! in its next heartbeat to the sender. After a restart, a member thus learns how far it once was, and it does so before the
//! two count as connected and can elect anybody.

use crate::ctx::ServerCtx;
use crate::replication::quorum::acknowledges_from_disk;
use crate::replication::replica::disconnect::reconnect_to_primary;
use crate::server_state::ServerState;
use dovetail_quorum::{Position, ServerId, ShardId};
use dovetail_seam::log_event;
use std::fmt;

/// A position that the data of a member have reached for good.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kept {
    id: ServerId,
    shard: ShardId,
    position: Position,
}

impl Kept {
    /// The word in a heartbeat for the sender's position.
    pub(super) const OWN: &str = "kept=";
    /// The word for the position that the receiver has sent last.
    pub(super) const REPEATED: &str = "yours=";

    pub(super) fn of(server: &ServerState) -> Option<Self> {
        let quorum = server.replication.quorum.as_deref()?;
        let marker = quorum.voter.marker()?;
        // Any other server keeps its vote only after a clean shutdown, which syncs all its data.
        let position = if acknowledges_from_disk(server) {
            quorum.synced.position_in(marker.shard)?
        } else {
            marker.position
        };

        Some(Self {
            id: quorum.voter.id(),
            shard: marker.shard,
            position,
        })
    }

    /// Parses the word of `heartbeat` that begins with `name`.
    pub(super) fn find_in(heartbeat: &[u8], name: &str) -> Option<Self> {
        let mut words = str::from_utf8(heartbeat).ok()?.split(' ');
        let mut fields = words.find_map(|word| word.strip_prefix(name))?.split(':');
        Some(Self {
            id: ServerId::parse(fields.next()?)?,
            shard: ShardId::parse(fields.next()?)?,
            position: Position::parse(fields.next()?)?,
        })
    }
}

impl fmt::Display for Kept {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}:{}", self.id, self.shard, self.position)
    }
}

/// Gives up the vote of this server if `heartbeat` shows that its data once reached further.
pub(super) fn check(ctx: &mut ServerCtx<'_>, heartbeat: &[u8]) {
    let kept = Kept::find_in(heartbeat, Kept::REPEATED);
    let (Some(kept), Some(quorum)) = (kept, ctx.server.replication.quorum.as_deref_mut()) else {
        return;
    };
    let voter = &quorum.voter;
    let is_own = kept.id == voter.id() && Some(kept.shard) == voter.shard();
    let is_behind = voter.position() < Some(kept.position);
    if !is_own || !is_behind || !voter.is_complete() || quorum.term().is_some() {
        return;
    }

    quorum.voter.forget();
    let line = format!(
        "The files of this server are older than position {}, which it had reached before its restart. It has no vote \
         until it is in sync again",
        kept.position
    );
    ctx.host.log(log_event::QUORUM_PROBLEM, &line);
    // Only a handshake tells a replica at which position it gets its vote back.
    reconnect_to_primary(ctx);
}
