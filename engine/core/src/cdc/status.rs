//! The `cdc` section of INFO, with its metrics and alerts.

use super::publisher::Publisher;
use crate::admin::{InfoFields, View, counter, gauge};
use crate::ctx::ServerCtx;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::keyspace::journal::SharedJournal;

/// The topic counts as lagging once a change has waited this many milliseconds.
const LAG_ALERT_MS: u64 = 10_000;
/// An alert about dropped changes or omitted data stays for this time.
const ALERT_TIME: Micros = Micros::from_secs(60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Off,
    Standby,
    Connecting,
    Snapshot,
    Streaming,
}

impl State {
    const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Standby => "standby",
            Self::Connecting => "connecting",
            Self::Snapshot => "snapshot",
            Self::Streaming => "streaming",
        }
    }
}

/// The state of change data capture at the end of the last iteration. What the journal knows is read from there.
#[derive(Debug, Default)]
pub(crate) struct CdcStatus {
    state: State,
    problem: String,
    /// A setting of the broker that puts the topic at risk.
    warning: Option<String>,
    /// The keys that have left the journal, but have no records yet.
    pending_keys: usize,
    /// The time of the oldest change in a batch that is not stored yet, in unix milliseconds.
    unstored_since_ms: Option<u64>,
    /// The bytes of memory, not counting the journal.
    memory: usize,
    /// The slots of this node that are not published, because they are moving.
    paused_slots: u16,

    records: u64,
    bytes: u64,
    snapshots: u64,
    dropped: u64,
    last_dropped: Option<Micros>,
    omitted: u64,
    last_omitted: Option<Micros>,
}

impl CdcStatus {
    /// Whether the server has a sink.
    pub(crate) fn is_on(&self) -> bool {
        self.state != State::Off
    }

    /// For CONFIG RESETSTAT.
    pub(crate) const fn reset_counters(&mut self) {
        self.records = 0;
        self.bytes = 0;
        self.snapshots = 0;
        self.dropped = 0;
        self.omitted = 0;
    }

    pub(super) fn stand_by(&mut self) {
        self.state = State::Standby;
        self.problem.clear();
        self.warning = None;
        self.pending_keys = 0;
        self.unstored_since_ms = None;
        self.memory = 0;
        self.paused_slots = 0;
    }

    pub(super) const fn has_problem(&self) -> bool {
        !self.problem.is_empty()
    }

    /// Returns whether the problem is new.
    pub(super) fn set_problem(&mut self, problem: &str) -> bool {
        // The text of a broker must not break a line of INFO.
        let problem = problem.replace(['\r', '\n'], " ");
        std::mem::replace(&mut self.problem, problem) != self.problem
    }

    /// Returns the warning if it is new.
    pub(super) fn set_warning(&mut self, warning: Option<String>) -> Option<&str> {
        let is_new = self.warning != warning;
        self.warning = warning;
        self.warning.as_deref().filter(|_| is_new)
    }

    pub(super) fn count_stored(&mut self, records: usize, bytes: usize) {
        self.records += records as u64;
        self.bytes += bytes as u64;
        self.problem.clear();
    }

    pub(super) const fn count_snapshot(&mut self) {
        self.snapshots += 1;
    }

    pub(super) const fn count_omitted(&mut self, count: u64, now: Micros) {
        if count > 0 {
            self.omitted += count;
            self.last_omitted = Some(now);
        }
    }
}

/// Updates the status of a primary. It has no `publisher` between two sessions.
pub(super) fn update(
    server: &mut ServerState,
    journal: &SharedJournal,
    publisher: Option<&Publisher>,
) {
    let owned_slots = server
        .cluster
        .as_deref()
        .map_or(0, |bus| bus.present_view().slots_of_me().len());
    let published_slots = publisher.map_or(0, |publisher| publisher.slots().len());

    let status = server.stats.cdc_mut();
    status.state = match publisher {
        Some(publisher) if published_slots > 0 && publisher.needs_snapshot() => State::Snapshot,
        Some(_) if published_slots > 0 => State::Streaming,
        _ => State::Connecting,
    };
    status.pending_keys = publisher.map_or(0, Publisher::pending_keys);
    status.unstored_since_ms = publisher.and_then(Publisher::oldest_ms);
    status.memory = publisher.map_or(0, Publisher::memory);
    status.paused_slots = owned_slots.saturating_sub(published_slots);
    if status.state == State::Streaming && status.unstored_since_ms.is_none() {
        status.problem.clear();
    }

    let dropped = journal.borrow_mut().take_dropped();
    if dropped > 0 {
        status.dropped += dropped;
        status.last_dropped = Some(server.now.monotonic);
    }
}

/// The bytes of all buffers. If they counted towards `maxmemory`, each eviction would cause further evictions.
pub(crate) fn uncounted_memory(status: &CdcStatus, keyspace: &Keyspace) -> u64 {
    let journal = keyspace.journal();
    journal.map_or(0, |journal| journal.borrow().memory() + status.memory) as u64
}

/// How long the oldest change that the topic does not have yet has waited, in milliseconds.
fn lag_ms(ctx: &ServerCtx<'_>) -> u64 {
    let queued = ctx
        .keyspace
        .journal()
        .and_then(|journal| journal.borrow().oldest_ms());
    let oldest = ctx
        .server
        .stats
        .cdc()
        .unstored_since_ms
        .into_iter()
        .chain(queued)
        .min();
    oldest.map_or(0, |since| ctx.now.unix_ms().saturating_sub(since))
}

/// Writes the `cdc` section of INFO.
pub(crate) fn info(view: &View<'_, '_>, out: &mut InfoFields) {
    let ctx = view.ctx;
    let status = ctx.server.stats.cdc();
    out.put("cdc_state", status.state.name());
    if !status.is_on() {
        return;
    }
    out.put("cdc_problem", &status.problem);
    out.put("cdc_warning", status.warning.as_deref().unwrap_or_default());

    let journal = ctx.keyspace.journal().map(|journal| journal.borrow());
    let pending_keys = status.pending_keys + journal.as_ref().map_or(0, |journal| journal.len());
    let is_caught_up = status.state == State::Streaming
        && pending_keys == 0
        && status.unstored_since_ms.is_none()
        && status.paused_slots == 0
        && journal.is_some_and(|journal| !journal.has_gap());

    let own_gauge = |field, help| gauge(field).own(field).help(help);
    let is_publishing = matches!(status.state, State::Snapshot | State::Streaming);
    out.export(
        own_gauge(
            "cdc_publishing",
            "Whether this server is writing to the topic.",
        ),
        u8::from(is_publishing),
    );
    out.export(
        own_gauge(
            "cdc_caught_up",
            "Whether the topic has stored the state of all keys of this server.",
        ),
        u8::from(is_caught_up),
    );

    out.export(
        own_gauge("cdc_pending_keys", "Changed keys that have no records yet."),
        pending_keys,
    );
    out.export(
        own_gauge(
            "cdc_paused_slots",
            "Hash slots of this node that are not being published.",
        ),
        status.paused_slots,
    );

    let metric = gauge("cdc_lag_usec")
        .own("cdc_lag_seconds")
        .help("The age of the oldest change that the topic has not stored.");
    out.export_micros(metric, lag_ms(ctx).saturating_mul(1000));
    let metric = own_gauge(
        "cdc_memory_bytes",
        "The memory of all buffers for change data capture.",
    );
    out.export(metric, uncounted_memory(status, ctx.keyspace));

    let counters = [
        (
            "cdc_records",
            "cdc_records_total",
            "Records that the topic has stored.",
            status.records,
        ),
        (
            "cdc_bytes",
            "cdc_bytes_total",
            "The size of the records that the topic has stored.",
            status.bytes,
        ),
        (
            "cdc_snapshots",
            "cdc_snapshots_total",
            "Comparisons of the topic with the dataset that have started.",
            status.snapshots,
        ),
        (
            "cdc_dropped_changes",
            "cdc_dropped_changes_total",
            "Changes that were left to a snapshot because the buffer was full.",
            status.dropped,
        ),
        (
            "cdc_omitted",
            "cdc_omitted_total",
            "Keys and elements that were too large or could not be read.",
            status.omitted,
        ),
    ];

    for (field, name, help, count) in counters {
        out.export(counter(field).own(name).help(help), count);
    }
}

fn is_recent(time: Option<Micros>, ctx: &ServerCtx<'_>) -> bool {
    time.is_some_and(|time| ctx.now.monotonic.minus(time) < ALERT_TIME)
}

/// The text of the alert for a topic that is falling behind.
pub(crate) fn lagging(ctx: &ServerCtx<'_>) -> Option<String> {
    let status = ctx.server.stats.cdc();
    let lag_ms = lag_ms(ctx);
    if status.has_problem() {
        Some(format!(
            "Change data capture cannot publish: {}",
            status.problem
        ))
    } else if lag_ms >= LAG_ALERT_MS {
        Some(format!("Change data capture is {} s behind", lag_ms / 1000))
    } else if is_recent(status.last_dropped, ctx) {
        Some("Change data capture has filled cdc-buffer-size in the last minute, so some changes had to wait for a snapshot".to_owned())
    } else {
        None
    }
}

/// The text of the alert for a setting of the broker that can stop the topic or lose its records.
pub(crate) fn at_risk(ctx: &ServerCtx<'_>) -> Option<String> {
    ctx.server.stats.cdc().warning.clone()
}

/// The text of the alert for data that the topic does not get.
pub(crate) fn omitting(ctx: &ServerCtx<'_>) -> Option<String> {
    let text = "Change data capture has left out data in the last minute: a key is longer than 8 KiB, an element does not fit \
        into cdc-max-record-size, or a cold value cannot be read";
    is_recent(ctx.server.stats.cdc().last_omitted, ctx).then(|| text.to_owned())
}
