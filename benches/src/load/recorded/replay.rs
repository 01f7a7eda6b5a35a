//! Sends the steps of a recording to a server, in the order of the file, and sorts the replies into reads and writes.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use dovetail_base::Micros;
use dovetail_testkit::value::write_request;

use super::plan::Clients;
use super::{Action, CONTROL, Plan, Recording};
use crate::load::connections::{Arrival, Connections, LONG_WAIT, Timestamps, ensure_answers};
use crate::load::replies::Scanner;
use crate::load::{Client, Endpoint, ReplyCounts};
use crate::measure::{IntervalLog, Latencies, Offer, Recorder, thread_cpu_ns};

/// With this many steps in flight, the replay waits for replies, so that its buffers stay bounded.
const MAX_IN_FLIGHT: usize = 100_000;
/// The most steps that are sent between two polls for replies.
const MAX_BURST: usize = 256;
/// The depth of the pipeline that restores the keys. Deeper ones would take memory from a server with `maxmemory`.
const RESTORE_DEPTH: usize = 64;
/// The longest sleep. After it, the replay checks its time limit.
const MAX_SLEEP: Duration = Duration::from_millis(5);
/// The length of a shorter run says more about its last reply than about its pace.
const PACED_MIN: Duration = Duration::from_millis(50);

/// In a faithful replay, at most one in this many requests fails, and one in this many keys is missing or left over.
const TOLERATED_ONE_IN: u64 = 100;
/// A client that was blocked before the recording began takes a job unseen, so even a tiny dataset can differ by its queue.
const TOLERATED_KEYS: u64 = 2;

/// The commands of a replay's [`Recorder`]. Blocking commands are neither, because they wait for other clients.
const READS: &str = "reads";
pub(crate) const WRITES: &str = "writes";

/// The beginning of an error reply, for the reports. The rest can quote a key or a value, and a script can reply with anything.
fn kind_of(error: &str) -> &'static str {
    #[rustfmt::skip]
    const KINDS: [&str; 14] = [
        "ERR no such key", "ERR unknown command", "ERR DB index is out of range", "ERR DUMP payload version or checksum are wrong",
        "ERR Bad data format", "ERR", "BUSYGROUP", "BUSYKEY", "EXECABORT", "NOGROUP", "NOREPLICAS", "NOSCRIPT", "OOM", "WRONGTYPE",
    ];
    let known = KINDS.into_iter().find(|kind| error.starts_with(kind));
    known.unwrap_or("an error")
}

/// Which of the steps that build the initial state are sent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Initial {
    All,
    /// Only the recorded copies of the keys.
    OnlyCopies,
    /// The server has loaded what [`Self::OnlyCopies`] leaves behind.
    WithoutPlainCopies,
}

/// The state of one connection.
#[derive(Clone, Debug, Default)]
struct Lane {
    /// The reply to CLIENT ID, if the connection has blocking commands.
    id: String,
    /// The steps that lack replies, with the times from which their latencies count.
    sent: VecDeque<(usize, Instant)>,
    scanner: Scanner,
    /// The replies to the first of these steps.
    counts: ReplyCounts,
    /// When the input that is read next has reached the socket, if the kernel has told.
    arrived: Option<Instant>,
    /// When the last send has returned.
    handed_over: Option<Instant>,
    /// When the last send has left, if the kernel has told.
    departed: Option<Instant>,
}

impl Lane {
    /// Lets the latencies of the steps in the last send begin when it has left.
    fn note(&mut self, timestamps: Timestamps) {
        self.arrived = timestamps.arrival;
        // A timestamp is for the last byte. If that has left later, the server may have kept it waiting.
        let Some(departure) = timestamps.departure.min(self.handed_over) else {
            return;
        };

        let earlier = self.departed.replace(departure);
        let starts = self.sent.iter_mut().rev().map(|(_, start)| start);
        for start in starts.take_while(|start| Some(**start) > earlier) {
            *start = departure.max(*start);
        }
    }
}

/// The connected clients of a recording.
#[derive(Debug)]
pub(crate) struct Replay {
    recording: Arc<Recording>,
    endpoint: Endpoint,
    plan: Plan,
    initial: Initial,
    connections: Connections,
    lanes: Vec<Lane>,
    /// The next step to send.
    next: usize,
    /// The steps that are sent and not done.
    in_flight: BTreeSet<usize>,
    /// The first error on the connection that restores the keys.
    control_error: Option<String>,
    /// The requests of the last run that got an error.
    failed: u64,
    /// The share of the recorded pace that the last run has reached, if it was a sample whose clients wait for their replies.
    pub(crate) reached_pace: Option<f64>,
    pub(crate) log: Option<IntervalLog>,
}

impl Replay {
    /// Gives an empty server only the recorded copies of the keys, so that it can save them for [`Initial::WithoutPlainCopies`].
    pub(crate) fn restore_keys(
        recording: &Arc<Recording>,
        endpoint: impl Into<Endpoint>,
    ) -> Result<()> {
        let plan = Plan::full_speed(recording, RESTORE_DEPTH);
        let replay = Self::connect(recording, endpoint, plan, Initial::OnlyCopies)?;
        match replay.control_error {
            Some(error) => bail!("a key was not restored: {error}"),
            None => Ok(()),
        }
    }

    /// Brings a server to the state in which the plan begins, with ordinary commands.
    pub(crate) fn connect(
        recording: &Arc<Recording>,
        endpoint: impl Into<Endpoint>,
        plan: Plan,
        initial: Initial,
    ) -> Result<Self> {
        let endpoint = endpoint.into();
        // A recording names its own databases, and its transactions are not routed.
        ensure!(
            endpoint.owners.is_empty() && endpoint.login.database == 0,
            "a recording cannot be replayed on a cluster, or in a chosen database"
        );

        let mut replay = Self {
            recording: Arc::clone(recording),
            connections: Connections::open(&endpoint, recording.connections + 1)?,
            lanes: vec![Lane::default(); recording.connections + 1],
            endpoint,
            plan,
            initial,
            next: 0,
            in_flight: BTreeSet::new(),
            control_error: None,
            failed: 0,
            reached_pace: None,
            log: None,
        };
        replay.ask_for_ids()?;
        if plan.clients == Clients::AsRecorded {
            replay.connections.enable_timestamps()?;
        }

        // The application's own commands may fail here, because some of them come before the copies of their keys.
        replay.run_to(plan.first, Plan::full_speed(recording, RESTORE_DEPTH))?;
        Ok(replay)
    }

    fn ask_for_ids(&mut self) -> Result<()> {
        let blocking = self.recording.steps[..self.plan.end]
            .iter()
            .filter(|step| step.action == Action::Block);
        let asking = BTreeSet::from_iter(blocking.map(|step| step.connection));
        for &index in &asking {
            write_request(&["CLIENT", "ID"], self.connections.output_of(index));
            self.connections.send_output(index);
        }

        let begin = Instant::now();
        let mut counts = ReplyCounts::default();
        let mut keep_digits = |index: usize, bytes: &[u8]| {
            let letters = bytes.iter().copied().map(char::from);
            self.lanes[index]
                .id
                .extend(letters.filter(char::is_ascii_digit));
        };
        while counts.replies < asking.len() as u64 {
            ensure_answers(begin)?;
            self.connections.await_events(LONG_WAIT)?;
            while self
                .connections
                .arrival_with(&mut counts, &mut keep_digits)?
                .is_some()
            {}
        }
        counts.ensure_accepted()
    }

    /// Replays the next of `turns` equal parts of the plan.
    pub(crate) fn run_turn(&mut self, turns: u32) -> Result<Recorder> {
        let steps = (self.plan.end - self.plan.first).div_ceil(turns as usize);
        self.run_to(self.plan.end.min(self.next + steps), self.plan)
    }

    fn run_to(&mut self, mut end: usize, plan: Plan) -> Result<Recorder> {
        let recording = Arc::clone(&self.recording);
        let origin = recording
            .steps
            .get(self.next)
            .map(|step| step.time)
            .unwrap_or_default();
        let mut recorder = Recorder::of([READS, WRITES]);
        let mut lags = Latencies::default();
        self.failed = 0;
        let mut written = Vec::new();
        let is_open_loop = plan.clients == Clients::OpenLoop;
        let cpu_before = thread_cpu_ns();
        let begin = Instant::now();

        let mut last_event = begin;
        // Until this time the server has held the replay back, which is no lag of the generator.
        let mut held_until = begin;
        while self.next < end || !self.in_flight.is_empty() {
            let now = Instant::now();
            if now - begin >= plan.time_limit() {
                end = self.next;
            }

            let mut sleep = Duration::ZERO;
            for step in recording.steps[self.next..end].iter().take(MAX_BURST) {
                let due = plan.speed.map_or(now, |speed| {
                    begin + step.time.saturating_sub(origin).div_f64(speed)
                });
                if due > now {
                    sleep = MAX_SLEEP.min(due - now);
                    break;
                }
                if self.must_wait(plan) {
                    (sleep, held_until) = (MAX_SLEEP, now);
                    break;
                }
                self.write_next(if is_open_loop { due } else { now });
                written.push(step.connection);
                recorder.requests += u64::from(step.is_request());
                lags.record(now - due.max(held_until), step.is_request().into());
            }

            let has_sent = !written.is_empty();
            written.sort_unstable();
            written.dedup();
            for index in written.drain(..) {
                self.connections.send_output(index);
                self.lanes[index].handed_over = Some(Instant::now());
            }
            if is_open_loop {
                sleep = Duration::ZERO;
            } else if self.next == end && !self.in_flight.is_empty() {
                sleep = MAX_SLEEP;
            }

            let has_received = self.receive(sleep, &mut recorder)?;
            if has_sent || has_received {
                last_event = Instant::now();
                recorder.busy += last_event - now;
            } else if !self.in_flight.is_empty() {
                ensure_answers(last_event)?;
            }
        }

        recorder.elapsed = begin.elapsed();
        let recorded = recording.steps[..end]
            .last()
            .map_or(Duration::ZERO, |step| step.time.saturating_sub(origin));
        let is_paced = plan.clients == Clients::AsRecorded && recorder.elapsed >= PACED_MIN;
        self.reached_pace = is_paced.then(|| recorded.div_duration_f64(recorder.elapsed));
        if is_open_loop {
            recorder.offer = Some(Offer {
                length: recorded.div_f64(plan.speed.unwrap_or(1.0)),
                requests: recorder.requests,
                has_backlog: false,
                lags,
            });
        } else {
            recorder.busy = Duration::from_nanos(thread_cpu_ns().saturating_sub(cpu_before));
        }
        Ok(recorder)
    }

    /// Whether the next step must wait for replies.
    fn must_wait(&self, plan: Plan) -> bool {
        let step = &self.recording.steps[self.next];
        // Behind a long pipeline, the server could read the PING without the blocking command.
        let depth = match plan.clients {
            _ if step.action == Action::Block => 1,
            Clients::AsRecorded if !step.is_pipelined => 1,
            Clients::AsRecorded | Clients::OpenLoop => usize::MAX,
            Clients::Pipelined(depth) => depth,
        };
        self.in_flight
            .first()
            .is_some_and(|&oldest| oldest < step.after)
            || self.lanes[step.connection].sent.len() >= depth
            || self.in_flight.len() >= MAX_IN_FLIGHT
    }

    fn write_next(&mut self, start: Instant) {
        let index = self.next;
        self.next += 1;

        let step = &self.recording.steps[index];
        let is_left_out = match self.initial {
            Initial::All => false,
            Initial::OnlyCopies => step.action != Action::Upkeep,
            Initial::WithoutPlainCopies => step.is_plain_copy,
        };
        if is_left_out && index < self.recording.start {
            return;
        }

        let output = self.connections.output_of(step.connection);
        match step.action {
            Action::Unblock(blocked) if self.lanes[blocked].sent.is_empty() => return,
            Action::Unblock(blocked) => {
                write_request(&["CLIENT", "UNBLOCK", &self.lanes[blocked].id], output)
            }
            Action::Subscribe => return output.extend_from_slice(&step.bytes),
            _ => output.extend_from_slice(&step.bytes),
        }
        self.lanes[step.connection].sent.push_back((index, start));
        self.in_flight.insert(index);
    }

    /// Waits for events once. Returns whether anything has arrived.
    fn receive(&mut self, timeout: Duration, recorder: &mut Recorder) -> Result<bool> {
        self.connections
            .await_events(Micros(timeout.as_micros().try_into()?))?;

        // These clients sleep, as those of an application do. Their own delays can be as long as those of a fast server.
        if self.plan.clients == Clients::AsRecorded {
            for (connection, timestamps) in self.connections.timestamps() {
                self.lanes[connection].note(timestamps);
            }
        }

        let mut has_arrived = false;
        let mut input = Vec::new();
        loop {
            input.clear();
            let keep = |_, bytes: &[u8]| input.extend_from_slice(bytes);
            match self
                .connections
                .arrival_with(&mut ReplyCounts::default(), keep)?
            {
                Some(Arrival::Replies(connection, _))
                    if self.recording.subscribers.contains(&connection) => {}
                Some(Arrival::Replies(connection, _)) => {
                    self.sort_replies(connection, &input, recorder)?
                }
                Some(Arrival::End(connection)) => {
                    bail!("the server closed connection {connection}")
                }
                None => return Ok(has_arrived),
            }
            has_arrived = true;
        }
    }

    fn sort_replies(
        &mut self,
        connection: usize,
        input: &[u8],
        recorder: &mut Recorder,
    ) -> Result<()> {
        let lane = &mut self.lanes[connection];
        let now = Instant::now();
        let arrived = lane.arrived.take().unwrap_or(now);

        // A line ends at most one reply, so each error is counted for its own step.
        for line in input.split_inclusive(|&byte| byte == b'\n') {
            if lane.scanner.feed(line, &mut lane.counts)? == 0 {
                continue;
            }
            let Some(&(index, start)) = lane.sent.front() else {
                bail!("the server sent more replies than there were requests");
            };

            let step = &self.recording.steps[index];
            let missing = u64::from(step.commands) - lane.counts.replies;
            if missing == u64::from(step.action == Action::Block) {
                self.in_flight.remove(&index);
            }
            if missing > 0 {
                continue;
            }

            lane.sent.pop_front();
            let mut counts = std::mem::take(&mut lane.counts);
            counts.first_error = counts.first_error.map(|error| kind_of(&error).to_owned());
            if connection == CONTROL && self.control_error.is_none() {
                self.control_error.clone_from(&counts.first_error);
            }
            self.failed += u64::from(counts.errors > 0);
            recorder.counts.add(counts);

            if matches!(step.action, Action::Read | Action::Write) {
                let command = usize::from(step.action == Action::Write);
                let latency = arrived - start;
                recorder.record(command, latency, 1);
                if let Some(log) = &mut self.log {
                    log.note(now, latency, 1, &recorder.counts);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn recording(&self) -> &Recording {
        &self.recording
    }

    pub(crate) fn description(&self) -> String {
        self.recording.description(self.plan)
    }

    /// Why the replay differs from the original, if it does. The number of keys is known only for the end of the recording.
    pub(crate) fn flaw(&self, recorder: &Recorder) -> Result<Option<String>> {
        if let Some(error) = &self.control_error {
            return Ok(Some(format!("a key was not restored or expired: {error}")));
        }

        let (failed, requests) = (self.failed, recorder.requests);
        if let Some(error) = &recorder.counts.first_error
            && failed > requests / TOLERATED_ONE_IN
        {
            return Ok(Some(format!(
                "{failed} of {requests} requests failed, the first with {error}"
            )));
        }

        let recording = &self.recording;
        if let Some(flaw) = recording.flaw(self.plan) {
            return Ok(Some(flaw.to_owned()));
        }

        let Some(totals) = recording
            .totals
            .filter(|_| self.next == recording.steps.len())
        else {
            return Ok(None);
        };
        let original = totals.keys;
        let keys = Client::connect(&self.endpoint)?.keys_in_all_databases()?;
        let tolerance = TOLERATED_KEYS.max(original / TOLERATED_ONE_IN);
        let least = original.saturating_sub(recording.left_out.unwrap_or(0) + tolerance);
        let most = original + totals.evicted + tolerance;
        let is_close = (least..=most).contains(&keys);
        Ok((!is_close)
            .then(|| format!("it ends with {keys} keys, and the original with {original}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_begins_at_the_departure_unless_the_server_has_delayed_that() {
        let written = Instant::now();
        let after = |micros| written + Duration::from_micros(micros);
        for (departure, start) in [(5, 5), (300_000, 9)] {
            let mut lane = Lane {
                sent: [(0, written)].into(),
                handed_over: Some(after(9)),
                ..Lane::default()
            };
            lane.note(Timestamps {
                departure: Some(after(departure)),
                arrival: None,
            });
            assert_eq!(lane.sent[0].1, after(start));
        }
    }
}
