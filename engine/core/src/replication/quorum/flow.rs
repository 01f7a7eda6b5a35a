//! Flow control: the primary slows down its writers to the pace of its replicas, and waits for replicas that make progress.
//!
//! Shape: while too many bytes are unconfirmed, writes are postponed as in a pause (decision 0038). A round can still take
//! long, because one value can be huge. So a replica also reports how much it has received.

use crate::client::Throttle;
use crate::replication::replica::primary_state::PrimaryConn;
use crate::replication::state::Replication;
use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_base::number::Digits;
use dovetail_base::{ConnId, Micros};

/// Writes wait while more bytes than this are unconfirmed. Every read waits for these bytes too.
const WINDOW_BYTES: u64 = 4 << 20;
/// A replica that receives changes reports that if it has not acknowledged anything for this long.
const RECEIPT_PERIOD: Micros = Micros::from_millis(100);

/// How a replica advances towards the oldest round that waits.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::replication) struct Progress {
    /// The offsets up to which it has received the stream, executed it, and voted for it.
    offsets: [u64; 3],
    /// When one of them last came closer to the end of that round.
    pub(super) advanced_at: Micros,
}

impl Replication {
    /// Notes the `offsets` in an acknowledgement of the replica `conn`, in the order of [`Progress::offsets`].
    pub(in crate::replication) fn note_progress(
        &mut self,
        conn: ConnId,
        now: Micros,
        offsets: [Option<u64>; 3],
    ) {
        let Some(term) = self.term() else {
            return;
        };
        let goal = term
            .oldest_round_end()
            .map_or(0, |end| self.stream_offset(end));
        let Some(row) = self.replicas.get_mut(conn) else {
            return;
        };

        for (known, offset) in row.progress.offsets.iter_mut().zip(offsets) {
            let offset = offset.unwrap_or(0).min(row.sent_offset);
            // A replica that receives ever more but executes nothing must run out of time.
            if offset > *known && *known < goal {
                row.progress.advanced_at = now;
            }
            *known = offset.max(*known);
        }
    }
}

/// Postpones writes if the window is full, and lets them go on otherwise.
pub(crate) fn throttle_writers(server: &mut ServerState) {
    // Published messages fill the window too, but no reply waits for them and asks for a round.
    if let Some(term) = server.replication.term_mut() {
        term.request_round_up_to(
            server
                .propagation
                .start_offset()
                .saturating_sub(WINDOW_BYTES / 4),
        );
    }

    let replication = &server.replication;
    // A primary whose rounds are overdue refuses the writes instead.
    let term = replication.term().filter(|term| !term.is_overdue());
    let is_full = term
        .and_then(|term| term.first_marker_end())
        .is_some_and(|start| {
            let confirmed = replication.released().max(start);
            server.propagation.end_offset().saturating_sub(confirmed) > WINDOW_BYTES
        });
    server.clients.set_throttled(Throttle::Replicas, is_full);
}

/// Tells the primary how much this replica has received, if bytes arrive but complete no round. `last_ack` is the time of
/// the last such report or acknowledgement.
pub(in crate::replication) fn report_receipt(server: &mut ServerState, last_ack: &mut Micros) {
    let now = server.now.monotonic;
    // A replication log has no port, and no rounds.
    let primary = server.replication.primary();
    let Some(primary) = primary.filter(|primary| primary.port() != 0) else {
        return;
    };
    let is_due = primary.last_heard() == now && now.minus(*last_ack) >= RECEIPT_PERIOD;

    if is_due
        && let PrimaryConn::Online(ticket, stream) = primary.conn()
        && let Some(output) = server.outbound.output(*ticket)
    {
        let executed = server.replication.backlog.end();
        let received = Digits::of_u64(executed + stream.pending_bytes() as u64);
        let executed = Digits::of_u64(executed);
        let argv = [
            b"REPLCONF".as_slice(),
            b"ACK",
            executed.as_bytes(),
            b"RECEIVED",
            received.as_bytes(),
        ];
        command(output.tail(), argv);
        *last_ack = now;
    }
}
