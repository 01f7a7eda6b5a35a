//! The side of a link that servers follow.

use super::LinkConnection;

/// A link that a server can follow as its primary, with `replicaof replication-log 0`.
///
/// # Contract
///
/// 1. It answers each request of the engine's handshake, as [`handshake::answer`](super::handshake::answer) does. The
///    engine sends `PSYNC` only then.
/// 2. It continues after the position in that `PSYNC` if its log has the changes from there. Otherwise it sends its last
///    snapshot.
/// 3. It passes on each byte of the primary's stream once and in order, also the heartbeats, so that a follower has the
///    primary's offset.
/// 4. Where the log goes on with another replication ID or from another snapshot, it closes the connection. The engine
///    then asks again.
/// 5. A follower that has read the whole log continues it after a promotion. A primary that lacks some of the log's
///    changes, because it was replaced, has restarted or was promoted too early, does not write to it.
///
/// [`Feed::with_followers`](super::Feed::with_followers) implements this trait and keeps these rules for you.
pub trait Upstream {
    /// Opens a connection on which the link answers the handshake and the `PSYNC` of the engine. It reports a failure
    /// with [`LinkEvent::Closed`](super::LinkEvent::Closed), and the engine tries again later.
    fn connect(&mut self) -> Box<dyn LinkConnection>;
}
