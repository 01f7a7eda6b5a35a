//! The `replication` section of INFO. Tools and Sentinel depend on its field names.

use super::primary::restart::primary_after_loading;
use super::primary::skipped_writes::Verdict;
use super::replica::primary_state::{PrimaryConn, Upstream};
use super::replica::received_stream::Stream;
use super::roles::replica_address;
use super::state::Replication;
use super::stream::history::ReplicationId;
use crate::admin::{InfoFields, SampleValue, View, gauge};
use crate::ctx::ServerCtx;
use dovetail_config::Text;
use dovetail_seam::counters::Counters;

/// The `master_host` of a member that has no primary and does not serve. Sentinel also shows an unknown host like this.
pub(super) const NO_HOST: &str = "?";

/// The primary that a server reports if it follows none yet, but must not pass for a primary itself: a member without a
/// majority, or a replica that is still loading its files.
pub(crate) fn awaited_primary(ctx: &ServerCtx<'_>) -> Option<(Text, u16)> {
    if ctx.server.replication.is_unconfirmed_member(ctx.config) {
        return Some((Text::from(NO_HOST), 0));
    }
    primary_after_loading(ctx)
}

/// Writes the `replication` section of INFO: the role, the primary, the replicas and their offsets.
pub(crate) fn replication(view: &View<'_, '_>, out: &mut InfoFields) {
    let replication = &view.ctx.server.replication;
    let config = &view.ctx.config.replication;

    match replication.primary() {
        Some(primary) => {
            out.export_label("role", "slave");
            primary_fields(view, primary, out);
        }
        None if let Some((host, port)) = awaited_primary(view.ctx) => {
            out.export_label("role", "slave");
            awaited_primary_fields(view, &host, port, out);
        }
        None => out.export_label("role", "master"),
    }
    replicas(view, out);

    out.put("master_failover_state", replication.failover().name());
    // By this, a sentinel knows that no operator has promoted the server.
    let leading = replication.role.leading();
    if leading.is_some_and(|leading| leading.has_role_from_start) {
        out.put("master_role_origin", "start");
    }
    history_fields(replication, out);
    if replication.takes_data_back(view.ctx.config, view.ctx.server.cluster.is_some()) {
        out.put("master_takes_data_back", 1);
    }
    backlog_fields(view, out);
    replication_log_fields(replication, out);

    let reason = &replication.resyncs.last_reason;
    if !reason.is_empty() {
        out.put("last_full_sync_reason", reason);
    }
    if !replication.is_async() {
        out.put("replication_mode", &config.replication_mode);
        out.put("replication_copies", config.replication_copies);
        out.put("replication_min_acks", replication.min_acks());
    }
    super::quorum::info(replication, view.ctx.now.monotonic, out);
}

/// Writes the replication IDs and their offsets, and what is known of the origin of the data.
fn history_fields(replication: &Replication, out: &mut InfoFields) {
    let history = &replication.history;
    out.put("master_replid", history.id);
    let previous_id = history.previous.map_or(ReplicationId::NONE, |(id, _)| id);
    out.put("master_replid2", previous_id);

    out.export(gauge("master_repl_offset"), replication.backlog.end());
    match history.previous {
        Some((_, end)) => out.export(gauge("second_repl_offset"), end + 1),
        None => out.export(gauge("second_repl_offset"), -1),
    }

    if !replication.ancestors.is_empty() {
        out.put("master_replid_ancestors", replication.ancestors);
    }
    if replication.tail_dropped_at > 0 {
        out.put("master_tail_dropped_at", replication.tail_dropped_at);
    }
    if replication.blank_id == Some(history.id) {
        out.put("master_replid_origin", "empty");
    }
}

/// Writes the size of the replication backlog, and the range of offsets in it.
fn backlog_fields(view: &View<'_, '_>, out: &mut InfoFields) {
    let replication = &view.ctx.server.replication;
    let backlog = &replication.backlog;
    let is_kept = replication.is_streaming;
    out.export(
        gauge("repl_backlog_active").named("repl_backlog_is_active"),
        u8::from(is_kept),
    );
    let size = replication.backlog_bytes(view.ctx.config);
    out.export(
        gauge("repl_backlog_size").named("replication_backlog_bytes"),
        size,
    );
    // Like Redis, INFO counts the bytes of the replication stream from 1.
    let first = if is_kept { backlog.begin() + 1 } else { 0 };
    out.export(gauge("repl_backlog_first_byte_offset"), first);
    out.export(
        gauge("repl_backlog_histlen").named("repl_backlog_history_bytes"),
        backlog.len(),
    );
}

/// Collects the counters of the acknowledgement policy.
pub(crate) fn report_ack_counters(replication: &Replication, counters: &mut Counters) {
    replication.ack_policy.report_counters(counters);
}

/// Collects the counters of the link, if there is one.
pub(crate) fn report_link_counters(replication: &Replication, counters: &mut Counters) {
    if let Some(open) = &replication.link {
        open.link.report_counters(counters);
    }
}

/// Writes the state of the link to the replication log, if there is one.
fn replication_log_fields(replication: &Replication, out: &mut InfoFields) {
    if let Some(status) = replication.link_status() {
        // A second connection may be taking a snapshot.
        let rows = replication.replicas.iter();
        let rows = rows.filter(|row| row.conn.is_link() && !row.wants_snapshot_only);
        let row = rows.last();
        out.put("replication_log_state", status.state);
        out.put("replication_log_sequence", status.sequence);
        if let Some(row) = row {
            let behind = replication
                .end_for(row.conn)
                .saturating_sub(row.acked_offset);
            out.put("replication_log_behind_bytes", behind);
        }
        if !status.problem.is_empty() {
            out.put("replication_log_problem", status.problem);
        }
    }
}

/// Writes the number of replicas, and a line `slave<N>` for each of them.
fn replicas(view: &View<'_, '_>, out: &mut InfoFields) {
    let replication = &view.ctx.server.replication;
    let config = &view.ctx.config.replication;
    let now = view.ctx.now.monotonic;
    out.export(gauge("connected_slaves"), replication.replicas.count());
    let lag = config.min_replicas_max_lag_secs;
    if config.min_replicas_to_write > 0 && lag > 0 {
        let good = replication.good_replicas(now, lag);
        out.put("min_slaves_good_slaves", good);
    }

    for (index, replica) in replication.replicas.servers().enumerate() {
        let address = replica_address(replica, view.ctx.server.clients).unwrap_or_default();
        let skipped = match replica.verdict {
            Verdict::Skipped(command) => format!(",skipped={command}"),
            Verdict::Counts | Verdict::Pending => String::new(),
        };
        let line = format!(
            "ip={address},port={},state={},offset={},lag={},type=replica{skipped}",
            replica.port,
            replica.stage.name().unwrap_or_default(),
            replica.acked_offset,
            replica.lag_secs(now),
        );
        out.put(format_args!("slave{index}"), line);
    }

    let waiting = replication.replicas.servers();
    let waiting = waiting.filter(|replica| !replica.stage.has_offset());
    out.put("replicas_waiting_psync", waiting.count());
}

/// On a replica, writes the state of the link to its primary. Its metrics have the primary's
/// address as labels.
fn primary_fields(view: &View<'_, '_>, primary: &Upstream, out: &mut InfoFields) {
    let config = &view.ctx.config.replication;
    let now = view.ctx.now.monotonic;
    let offset = view.ctx.server.replication.backlog.end();
    let is_up = primary.is_online() && !view.ctx.server.replication.has_diverged_keys();
    let host = primary.host.to_text();
    let port = primary.port.to_string();
    let labels = [("master_host", &*host), ("master_port", &*port)];

    out.put("master_host", &host);
    out.put("master_port", &port);
    let metric = gauge("master_link_status")
        .named("master_link_up")
        .help("Whether the primary sends its changes.");
    out.export_status(
        metric.labels(&labels),
        if is_up { "up" } else { "down" },
        is_up,
    );
    let silence = now.minus(primary.last_heard).as_secs().cast_signed();
    let metric = gauge("master_last_io_seconds_ago")
        .help("Time since the primary last sent something; -1 without a connection.");
    out.export(metric.labels(&labels), if is_up { silence } else { -1 });
    let metric = gauge("master_sync_in_progress").help("Whether a full resync is in progress.");
    out.export(metric.labels(&labels), u8::from(primary.is_syncing()));

    let unexecuted = primary.stream().map_or(0, Stream::pending_bytes);
    out.put("slave_read_repl_offset", offset + unexecuted as u64);
    let metric = gauge("slave_repl_offset").help("The offset of this replica.");
    out.export(metric.labels(&labels), offset);

    if primary.is_syncing() {
        sync_fields(view, primary, out);
    }
    if !primary.is_online() {
        // By -1, a sentinel knows a replica that has never synced, or has flushed its data since.
        let lost_at = primary.link_lost_at;
        let secs = lost_at.map_or(-1, |at| now.minus(at).as_secs().cast_signed());
        out.put("master_link_down_since_seconds", secs);
    }
    if let Some(reason) = &primary.refusal {
        out.put("master_lost_data", reason);
    }
    if let Some(reason) = &primary.stop_reason {
        out.put("replica_stop_reason", reason);
    }

    out.export(gauge("slave_priority"), config.replica_priority);
    let read_only = if config.replica_read_only { "1" } else { "0" };
    out.put("slave_read_only", read_only);
    out.put("replica_announced", u8::from(config.replica_announced));

    let [host, port] = labels;
    let labels = [host, port, ("read_only", read_only)];
    let metric = gauge("slave_info").help("The primary of this replica.");
    out.export_only(metric.labels(&labels), SampleValue::number(1));
}

/// Writes the fields that tools expect after `role:slave`, for a server that is not connected to a primary yet.
fn awaited_primary_fields(view: &View<'_, '_>, host: &Text, port: u16, out: &mut InfoFields) {
    out.put("master_host", host.to_text());
    out.put("master_port", port);
    let fixed = [
        ("master_link_status", "down"),
        ("master_last_io_seconds_ago", "-1"),
        ("master_sync_in_progress", "0"),
        ("master_link_down_since_seconds", "-1"),
        ("slave_read_only", "1"),
    ];
    for (name, value) in fixed {
        out.put(name, value);
    }
    out.put(
        "slave_repl_offset",
        view.ctx.server.replication.backlog.end(),
    );
    out.put(
        "slave_priority",
        view.ctx.config.replication.replica_priority,
    );
}

/// Writes the progress of a full resync. The sizes are 0 unless a snapshot is being received.
fn sync_fields(view: &View<'_, '_>, primary: &Upstream, out: &mut InfoFields) {
    let (total, read) = match &primary.conn {
        PrimaryConn::Receiving(_, receiving) => {
            let receiver = &receiving.receiver;
            (receiver.total().unwrap_or(0), receiver.received)
        }
        _ => (0, 0),
    };

    out.put("master_sync_total_bytes", total);
    out.put("master_sync_read_bytes", read);
    out.put("master_sync_left_bytes", total.saturating_sub(read));
    let percent = crate::admin::ratio(read * 100, total);
    out.put("master_sync_perc", format_args!("{percent:.2}"));
    let silence = view.ctx.now.monotonic.minus(primary.last_heard).as_secs();
    out.put("master_sync_last_io_seconds_ago", silence);
}
