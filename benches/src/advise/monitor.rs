//! Reads MONITOR for `advise` and `record`, and gives up before its unread output harms the server.

use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dovetail_backends::sys::signal;
use dovetail_testkit::Value;

use crate::load::{Client, Endpoint};
use crate::trace::monitor::Line;

/// The pause after MONITOR has had little to show. It is short, because unread output uses the memory of the cache.
const MONITOR_PAUSE: Duration = Duration::from_millis(5);
const LITTLE_BYTES: usize = 32 << 10;
/// The bounds of [`Backlog::limit`].
pub(super) const BACKLOG_LIMIT_MIN: u64 = 256 << 10;
pub(super) const BACKLOG_LIMIT_MAX: u64 = 32 << 20;
/// The time between two checks of the backlog.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(20);
/// The beginning of [`Monitor::marker`]. The Unix time at which the watcher has started follows.
const MARKER_PREFIX: &str = "dovetail-bench advise ";

pub(super) const MONITOR_WARNING: &str = "This uses MONITOR, which can halve the throughput of a busy server, and sends all values over this \
    connection.";

/// If a connection breaks, its error quotes the incomplete reply, which can have key names and values.
pub(super) fn without_unread_bytes(error: anyhow::Error) -> anyhow::Error {
    match format!("{error:#}").split_once("; unread:") {
        Some((reason, _)) => anyhow!("{reason}"),
        None => error,
    }
}

/// Watches the output of MONITOR that waits in the server, where it counts towards `maxmemory`.
struct Backlog {
    client_id: String,
    /// With more bytes than this, the observation ends.
    limit: u64,
    check_due: Instant,
}

/// A quarter of the free memory, which leaves time to react. A full cache has none, and must spare a thousandth of its size.
pub(super) fn backlog_limit(maxmemory: u64, used: u64) -> u64 {
    if maxmemory == 0 {
        return BACKLOG_LIMIT_MAX;
    }
    let free = maxmemory.saturating_sub(used);
    (free / 4)
        .max(maxmemory / 1000)
        .clamp(BACKLOG_LIMIT_MIN, BACKLOG_LIMIT_MAX)
}

impl Backlog {
    /// Asks the server, because the bytes that have arrived over a slow link say nothing about those that wait.
    fn is_too_large(&mut self, client: &mut Client) -> Result<bool> {
        if Instant::now() < self.check_due {
            return Ok(false);
        }
        let line = client
            .call(&["CLIENT", "LIST", "ID", &self.client_id])?
            .text();
        self.check_due = Instant::now() + BACKLOG_INTERVAL;

        let bytes = line
            .split(' ')
            .find_map(|field| field.strip_prefix("omem=")?.parse::<u64>().ok());
        Ok(bytes.context("CLIENT LIST does not show the output buffer of MONITOR")? > self.limit)
    }
}

/// What the watcher does after it has fetched some accesses.
pub(super) enum Next {
    Pause(Duration),
    Stop,
}

pub(super) struct Monitor {
    stream: Client,
    backlog: Backlog,
    /// The argument of the ECHO that marks how far the stream must be read.
    marker: String,
    /// The address under which the server shows the watcher's own commands.
    own_address: Option<String>,
}

impl Monitor {
    pub(super) fn start(endpoint: &Endpoint, backlog_limit: u64) -> Result<Self> {
        // While this process is suspended, the unread output would grow, and make the server evict keys.
        signal::ignore_suspension()?;

        let mut stream = Client::connect(endpoint)?;
        let backlog = Backlog {
            client_id: stream.call_for_number(&["CLIENT", "ID"])?.to_string(),
            limit: backlog_limit,
            check_due: Instant::now(),
        };
        stream.call(&["MONITOR"])?;
        Ok(Self {
            stream,
            backlog,
            marker: format!("{MARKER_PREFIX}{}", UNIX_EPOCH.elapsed()?.as_nanos()),
            own_address: None,
        })
    }

    /// Passes each command until now to `visit`: its text, its parts, and whether `client` has sent it. Stops if the backlog is too large.
    pub(super) fn catch_up(
        &mut self,
        client: &mut Client,
        mut visit: impl FnMut(&[u8], &Line, bool) -> Result<()>,
    ) -> Result<Next> {
        client.call(&["ECHO", &self.marker])?;
        let mut bytes = 0;
        while !self.backlog.is_too_large(client)? {
            let reply = self
                .stream
                .answer()
                .context("reading the output of MONITOR")?;
            let Value::Simple(text) = reply else {
                bail!("MONITOR has sent something other than a command");
            };
            bytes += text.len();
            let line = Line::parse(&text).context("a line of MONITOR has an unknown format")?;

            let argument = line.args.get(1).map_or(&[][..], Vec::as_slice);
            if argument == self.marker.as_bytes() {
                visit(&text, &line, true)?;
                self.own_address = Some(line.client);
                let pause = if bytes < LITTLE_BYTES {
                    MONITOR_PAUSE
                } else {
                    Duration::ZERO
                };
                return Ok(Next::Pause(pause));
            }
            // Each watcher would take the other's PTTL commands for reads of the application. The later one gives way.
            ensure!(
                !argument.starts_with(MARKER_PREFIX.as_bytes())
                    || argument > self.marker.as_bytes(),
                "another advise is already watching this server, or it is being recorded"
            );
            // All clients of a Unix socket share one address, but the watcher uses TCP.
            visit(
                &text,
                &line,
                self.own_address.as_ref() == Some(&line.client),
            )?;
        }
        Ok(Next::Stop)
    }
}
