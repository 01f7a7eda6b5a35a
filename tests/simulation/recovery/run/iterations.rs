//! The iterations of a run: the requests of the clients, and the checks of the replies.

use super::{ExpectedReply, ITERATION_US_MAX, PendingRequest, RecoveryRun, below};
use crate::recovery::Kind;
use crate::recovery::model::{Change, Data, Model, Op, reply_len, text_request};
use crate::recovery::server::{ReplyBytes, SimServer, at};
use dovetail_config::{AppendFsync, SnapshotMethod};
use dovetail_seam::log_event::LogEvent;

/// The number of writing clients, and the indexes of the other clients.
const WRITERS: usize = 4;
const READER: usize = 4;
const ADMIN: usize = 5;
/// The largest number of requests without a reply per client.
const ASKED_MAX: usize = 3;
/// With `everysec`, a write becomes durable within this time.
const EVERYSEC_US: u64 = 2_000_000;

/// A line of the log.
type Line = (LogEvent, String);

/// The configuration of the log before an iteration.
struct Before {
    appendonly: bool,
    fsync: AppendFsync,
    is_loose: bool,
    failed_syncs: u64,
}

impl RecoveryRun {
    /// Runs a random event.
    pub(super) fn event(&mut self, server: &mut SimServer) -> Result<(), String> {
        match self.rng.below(100) {
            0..=54 => self.writes(server),
            55..=66 => self.read(server),
            67..=76 => self.admin(server),
            77..=80 => self.wait(server),
            81..=92 => self.idle(server),
            93..=95 => self.disturb_child(server),
            _ if self.kind == Kind::Faults => self.disturb_disk(server),
            _ => self.idle(server),
        }
    }

    fn disturb_child(&mut self, server: &mut SimServer) -> Result<(), String> {
        if self.chance(60) {
            self.log_event("the next child cannot be had");
            server.process.refuse_next();
        } else {
            let calls = self.rng.below(12);
            self.log_event(format!("the next child is killed after {calls} calls"));
            server.process.kill_next_after(calls);
        }
        self.idle(server)
    }

    fn disturb_disk(&mut self, server: &mut SimServer) -> Result<(), String> {
        match self.rng.below(4) {
            0 => {
                let room = self.rng.below(4000);
                self.log_event(format!("room for {room} bytes"));
                self.disk.set_capacity(Some(self.disk.used() + room));
            }
            1 => {
                self.log_event("nothing fails any more");
                self.disk.clear_faults();
            }
            _ => self.fail_a_call(),
        }
        self.idle(server)
    }

    fn idle(&mut self, server: &mut SimServer) -> Result<(), String> {
        let iterations = if self.chance(60) { 40 } else { 3 };
        for _ in 0..1 + self.rng.below(iterations) {
            self.tick(server, |_, _| {})?;
            if self.disk.is_dead() {
                break;
            }
        }
        Ok(())
    }

    fn word(&mut self) -> Vec<u8> {
        self.words += 1;
        let mut word = format!("w{}", self.words).into_bytes();
        let more = match self.rng.below(20) {
            0 => 2000,
            1..=3 => 300,
            _ => 20,
        };
        let len = below(&mut self.rng, more);
        word.resize(word.len() + len, b'.');
        word
    }

    fn draw_op(&mut self, client: usize) -> Op {
        let any = self.rng.below(6);
        let key = |kind: &str| format!("{kind}{any}");
        let one = match self.rng.below(16) {
            0..=4 => Change::Incr(format!("count{client}")),
            5 => Change::Append(key("text"), self.word()),
            6 => Change::Set(key("text"), self.word()),
            7 | 8 => {
                let millis = match self.rng.below(3) {
                    0 => 1 + self.rng.below(100),
                    1 => 1 + self.rng.below(3000),
                    _ => 100_000,
                };
                Change::SetFor(key("text"), self.word(), millis)
            }
            9 => Change::Expire(key("list"), 1 + self.rng.below(4000)),
            10 => Change::Persist(key("text")),
            11 | 12 => Change::Push(key("list"), self.word()),
            13 => Change::Pop(key("list")),
            14 => Change::Del(vec![key("text"), key("list"), key("text")]),
            _ => Change::Rename(key("text"), format!("text{}", self.rng.below(6))),
        };
        let changes = match self.rng.below(5) {
            0 => {
                let word = self.word();
                let pair = [key("left"), key("right")];
                let pair = pair.map(|key| Change::Set(key, word.clone()));
                pair.into_iter()
                    .chain([one, Change::Incr(key("both"))])
                    .collect()
            }
            _ => vec![one],
        };
        let db = self.clients[client].db;
        Op { db, changes }
    }

    /// Lets some clients write in the same iteration.
    fn writes(&mut self, server: &mut SimServer) -> Result<(), String> {
        if self.rng.below(100) == 0 && self.room(0) > 0 {
            let changes = vec![Change::FlushAll];
            self.storage.may_be_saved(Model::default());
            return self.write(server, vec![(0, Op { db: 0, changes })]);
        }
        let mut ops = Vec::new();
        for client in 0..WRITERS {
            let room = self.room(client);
            if room > 0 && self.rng.below(2) == 0 {
                for _ in 0..1 + below(&mut self.rng, room) {
                    ops.push((client, self.draw_op(client)));
                }
            }
        }
        self.write(server, ops)
    }

    /// How many requests a client may send now.
    fn room(&self, client: usize) -> usize {
        let waiting = &self.clients[client].asked;
        // The server does not run further commands of a client that is blocked in WAITAOF.
        let is_blocked = |asked: &PendingRequest| matches!(asked.what, ExpectedReply::Wait { .. });
        if waiting.iter().any(is_blocked) {
            0
        } else {
            ASKED_MAX - waiting.len().min(ASKED_MAX)
        }
    }

    fn write(&mut self, server: &mut SimServer, mut ops: Vec<(usize, Op)>) -> Result<(), String> {
        if server.is_tiered() {
            // A write that waits for a cold value would be overtaken by others, in an order that the model cannot know.
            ops.truncate(1);
        }
        let is_logged = server.engine.config().persistence.appendonly;
        let is_clear = self.clients.iter().all(|client| client.asked.is_empty());
        if ops.is_empty() || !(is_logged || is_clear) {
            // Without a log, only the replies tell whether the writes were executed.
            return self.idle(server);
        }
        let mut wires = vec![Vec::new(); WRITERS];
        for (client, op) in &ops {
            self.log_event(format!("{client}: {op:?}"));
            wires[*client].extend(op.wire());
        }
        self.tick(server, |run_state, server| {
            let now = at(run_state.us);
            let before = server.feed_end();
            // Send the requests in the order of the clients, as the model applies them.
            for (client, wire) in wires
                .iter()
                .enumerate()
                .filter(|(_, wire)| !wire.is_empty())
            {
                server.deliver(now, run_state.clients[client].conn, wire);
            }
            server.run(now);
            run_state.sent = Some((ops, is_logged.then(|| server.feed_end() > before)));
        })
    }

    /// Applies the writes of the iteration to the model. Without a log, the replies tell whether they were
    /// executed.
    fn apply_writes(&mut self, received: &[ReplyBytes]) {
        let Some((ops, truth)) = self.sent.take() else {
            return;
        };
        let is_refused = |(_, bytes): &ReplyBytes| contains(bytes, b"-MISCONF");
        let is_done = truth.unwrap_or_else(|| !received.iter().any(is_refused));
        let now_ms = self.unix_ms();
        let since_us = self.us;
        let mut imagined = self.storage.timeline.head.clone();
        for (client, op) in ops {
            let (moment, answer, would_change) = if is_done {
                let (answer, moment) = self.storage.timeline.apply(&op, now_ms);
                (moment, answer, moment.is_some())
            } else {
                let (answer, changes) = imagined.apply(&op, now_ms);
                (None, answer, changes)
            };
            let client_state = &mut self.clients[client];
            client_state.last = moment.or(client_state.last);
            client_state.asked.push_back(PendingRequest {
                what: ExpectedReply::Write {
                    moment,
                    answer,
                    is_done,
                    would_change,
                },
                replies: op.replies(),
                since_us,
            });
        }
        if !is_done {
            self.log_event("  (these writes were refused)");
        }
    }

    fn read(&mut self, server: &mut SimServer) -> Result<(), String> {
        if self.clients[READER].asked.len() >= ASKED_MAX {
            return self.idle(server);
        }
        let key = format!("text{}", self.rng.below(6));
        self.tick(server, |run_state, server| {
            let now = at(run_state.us);
            server.deliver(
                now,
                run_state.clients[READER].conn,
                &text_request(&["GET", &key]),
            );

            let (key, now_ms) = ((0, key), run_state.unix_ms());
            let get = |state: &Model| match state.at(now_ms).keys.get(&key).map(|it| &it.data) {
                Some(Data::Text(text)) => crate::recovery::model::bulk(text),
                _ => b"$-1\r\n".to_vec(),
            };
            // A read waits only for the changes that it shows (decision 0068).
            let timeline = &run_state.storage.timeline;
            let answer = get(&timeline.head);
            let moment = timeline.true_since(&|state| get(state) == answer);
            run_state.expect_reply(READER, ExpectedReply::Read { moment, answer });
        })
    }

    fn expect_reply(&mut self, client: usize, what: ExpectedReply) {
        let since_us = self.us;
        self.clients[client].asked.push_back(PendingRequest {
            what,
            replies: 1,
            since_us,
        });
    }

    /// Lets a client wait with WAITAOF until its last change is durable.
    fn wait(&mut self, server: &mut SimServer) -> Result<(), String> {
        let client = below(&mut self.rng, WRITERS);
        let client_state = &self.clients[client];
        if !server.engine.config().persistence.appendonly || !client_state.asked.is_empty() {
            return self.idle(server);
        }
        let moment = client_state.last.filter(|_| self.storage.is_logging());
        self.log_event(format!("{client}: WAITAOF for {moment:?}"));
        self.tick(server, |run_state, server| {
            let wire = text_request(&["WAITAOF", "1", "0", "800"]);
            server.deliver(at(run_state.us), run_state.clients[client].conn, &wire);
            run_state.expect_reply(client, ExpectedReply::Wait { moment });
        })
    }

    fn admin(&mut self, server: &mut SimServer) -> Result<(), String> {
        const LINES: &[&str] = &[
            "BGREWRITEAOF FAST",
            "BGREWRITEAOF FAST",
            "BGREWRITEAOF FAST",
            "BGSAVE",
            "BGSAVE SCHEDULE",
            "SAVE",
            "CONFIG SET appendonly no",
            "CONFIG SET appendonly yes",
            "CONFIG SET appendonly yes",
            "CONFIG SET appendfsync always",
            "CONFIG SET appendfsync everysec",
            "CONFIG SET appendfsync no",
            "CONFIG SET aof-use-rdb-preamble yes",
            "CONFIG SET aof-use-rdb-preamble no",
            "CONFIG SET aof-timestamp-enabled yes",
            "CONFIG SET no-appendfsync-on-rewrite yes",
            "CONFIG SET no-appendfsync-on-rewrite no",
            "CONFIG SET aof-disable-auto-gc yes",
            "CONFIG SET aof-disable-auto-gc no",
            "CONFIG SET aof-checksum yes",
            "CONFIG SET aof-checksum no",
        ];
        // The last line turns checksums off: with garbage on the disk, they are required.
        let count = LINES.len() - usize::from(self.kind == Kind::Garbage);
        let line = LINES[below(&mut self.rng, count)];
        // With `appendonly no`, BGREWRITEAOF would write a log that the model does not cover.
        let makes_log = line.starts_with("BGREWRITEAOF") && !self.config.persistence.appendonly;
        if makes_log || !self.clients[ADMIN].asked.is_empty() {
            return self.idle(server);
        }
        self.command(server, line)?;
        if !self.disk.is_dead() {
            self.config = server.engine.config().clone();
        }
        Ok(())
    }

    fn command(&mut self, server: &mut SimServer, line: &str) -> Result<(), String> {
        self.log_event(format!("admin: {line}"));
        if line == "SAVE" {
            self.storage
                .may_be_saved(self.storage.timeline.head.clone());
        }
        self.tick(server, |run_state, server| {
            let words: Vec<_> = line.split(' ').collect();
            server.deliver(
                at(run_state.us),
                run_state.clients[ADMIN].conn,
                &text_request(&words),
            );
            run_state.expect_reply(ADMIN, ExpectedReply::Admin(line.to_owned()));
        })
    }

    /// Shuts the server down.
    pub(super) fn shut_down(&mut self, server: &mut SimServer) -> Result<(), String> {
        if !self.clients[ADMIN].asked.is_empty() {
            return Ok(());
        }
        self.storage
            .may_be_saved(self.storage.timeline.head.clone());
        self.command(server, "SHUTDOWN")?;
        if server.is_over() && !self.disk.is_dead() && self.storage.is_logging() {
            self.storage.closed();
        }
        Ok(())
    }

    /// Tries a write after the last fault; returns whether it has succeeded.
    pub(super) fn try_write(&mut self, server: &mut SimServer) -> Result<bool, String> {
        for _ in 0..8 {
            self.tick(server, |_, _| {})?;
            if self.disk.is_dead() {
                return Ok(false);
            }
        }
        let is_quiet = self.clients.iter().all(|client| client.asked.is_empty());
        let wants_aof = server.engine.config().persistence.appendonly;
        if !is_quiet || wants_aof && !self.storage.is_logging() {
            return Ok(false);
        }
        let before = self.storage.timeline.now();
        let changes = vec![Change::Incr("trial".to_owned())];
        self.write(server, vec![(0, Op { db: 0, changes })])?;
        Ok(self.storage.timeline.now() > before)
    }

    /// Runs one iteration of the server; `work` delivers the requests.
    fn tick(
        &mut self,
        server: &mut SimServer,
        work: impl FnOnce(&mut Self, &mut SimServer),
    ) -> Result<(), String> {
        self.us += 1 + self.rng.below(ITERATION_US_MAX);
        if server.is_tiered() {
            // A write that waits for a cold value runs among the duties. Let keys expire in a turn of their own, so that
            // only the write can make the stream of changes grow.
            self.tick_now(server, |_, _| {})?;
            if self.disk.is_dead() || server.engine.failure().is_some() {
                return Ok(());
            }
        }
        self.tick_now(server, work)
    }

    /// Like [`Self::tick`], without moving the clock.
    fn tick_now(
        &mut self,
        server: &mut SimServer,
        work: impl FnOnce(&mut Self, &mut SimServer),
    ) -> Result<(), String> {
        let persistence = &server.engine.config().persistence;
        let before = Before {
            appendonly: persistence.appendonly,
            fsync: persistence.appendfsync,
            is_loose: persistence.no_appendfsync_on_rewrite && self.may_be_saving(server),
            failed_syncs: self.disk.stats().failed_syncs,
        };
        let feed_end = server.feed_end();
        work(self, server);
        let received = server.tick(at(self.us));
        assert!(
            !server.has_waiting_request(),
            "the store `memory` reads within an iteration"
        );
        if let Some((_, Some(is_done))) = self.sent.as_mut().filter(|_| server.is_tiered()) {
            *is_done = server.feed_end() > feed_end;
        }
        self.apply_writes(&received);
        let is_dead = self.disk.is_dead();
        let is_on = server.engine.config().persistence.appendonly;
        let lines = server.process.take_lines();
        // If the server crashes while the log is switched on, the new log may be complete already.
        if is_on != before.appendonly && (is_on || !is_dead) {
            if is_on {
                self.storage.log_begins();
            } else {
                let is_lost = |(_, line): &Line| line.starts_with("The AOF was turned off, but");
                self.storage.log_ends(!lines.iter().any(is_lost));
            }
        }
        self.apply_log_lines(lines, &before);
        self.note_syncs();
        if is_dead {
            self.log_event("dead");
            return Ok(());
        }
        self.settle(server, &before, received)?;
        self.disk.tick();
        server.process.tick();
        Ok(())
    }

    /// Updates the model from log lines about saves and rewrites.
    fn apply_log_lines(&mut self, lines: Vec<Line>, before: &Before) {
        for (_, line) in lines {
            self.log_event(format!("log: {line}"));
            self.is_rewriting &= !line.contains("AOF rewrite");
            if line.starts_with("Background saving started") {
                self.storage.save_begins();
            } else if line.starts_with("Background append only file rewriting started") {
                self.storage.rewrite_begins();
                self.is_rewriting = true;
                self.failed_at_fork = before.failed_syncs;
            } else if line == "Background saving terminated with success" {
                self.storage.save_done();
            } else if line == "Background AOF rewrite terminated with success" {
                self.storage.rewrite_done();
                self.has_lost_sync = self.disk.stats().failed_syncs > self.failed_at_fork;
                self.is_spoiled &= self.has_lost_sync;
                self.is_damaged &= self.has_lost_sync;
            } else if line == "DB saved on disk" {
                self.storage.is_saved();
            }
        }
    }

    /// Checks the replies and records what they promise.
    fn settle(
        &mut self,
        server: &SimServer,
        before: &Before,
        received: Vec<ReplyBytes>,
    ) -> Result<(), String> {
        let persistence = &server.engine.config().persistence;
        let policies = [before.fsync, persistence.appendfsync];
        let is_loose =
            before.is_loose || persistence.no_appendfsync_on_rewrite && self.may_be_saving(server);
        let is_always = policies == [AppendFsync::Always; 2] && !is_loose;
        let is_weak = policies.contains(&AppendFsync::No)
            || is_loose
            || self.has_lost_sync
            || !self.storage.is_logging();
        if !is_always {
            self.loose_us = self.us;
        }
        for (conn, bytes) in received {
            let client = self.clients.iter().position(|client| client.conn == conn);
            let client = client.ok_or("a reply for a closed client")?;
            self.clients[client].received.extend(bytes);
            self.answers(client, is_always)?;
        }
        if is_weak {
            self.weak_us = self.us;
        }
        let delay = EVERYSEC_US.max(1_300_000 + 2 * self.sync_us);
        if self.us > self.weak_us + delay {
            self.storage.timeline.settle(self.us - delay);
        }
        self.check_waiting_times()
    }

    fn check_waiting_times(&self) -> Result<(), String> {
        let patience = 4_000_000 + 3 * self.sync_us;
        for client in &self.clients {
            for asked in &client.asked {
                let is_held = match asked.what {
                    ExpectedReply::Write { .. } | ExpectedReply::Admin(_) => {
                        self.kind == Kind::Faults
                    }
                    ExpectedReply::Wait { .. } => true,
                    ExpectedReply::Read { .. } => false,
                };
                if !is_held && self.us > asked.since_us + patience {
                    return Err(format!("no answer since {}: {asked:?}", asked.since_us));
                }
            }
        }
        Ok(())
    }

    /// Checks all complete replies of a client.
    fn answers(&mut self, client: usize, is_always: bool) -> Result<(), String> {
        loop {
            let client_state = &mut self.clients[client];
            let Some(asked) = client_state.asked.front() else {
                return if client_state.received.is_empty() {
                    Ok(())
                } else {
                    Err(format!("client {client} gets a reply without a request"))
                };
            };
            let mut len = 0;
            for _ in 0..asked.replies {
                match reply_len(&client_state.received[len..]) {
                    Some(one) => len += one,
                    None => return Ok(()),
                }
            }
            let answer: Vec<u8> = client_state.received.drain(..len).collect();
            let asked = client_state.asked.pop_front().expect("looked at above");
            self.answer(client, &asked.what, &answer, is_always)?;
        }
    }

    fn answer(
        &mut self,
        client: usize,
        what: &ExpectedReply,
        found: &[u8],
        is_always: bool,
    ) -> Result<(), String> {
        let shown = found.escape_ascii();
        match what {
            ExpectedReply::Write {
                moment,
                answer,
                is_done,
                would_change,
            } => {
                if contains(found, b"This change is in memory, but not in the AOF yet") {
                    // It counts as a change, but not as one that the server has acknowledged.
                    return if *is_done {
                        Ok(())
                    } else {
                        Err(format!("client {client} gets {shown} for a refused write"))
                    };
                }
                let is_refused = contains(found, b"-MISCONF");
                let is_right = match (is_refused, is_done) {
                    (true, is_done) => !is_done,
                    (false, true) => found == answer,
                    (false, false) => found == answer && !would_change,
                };
                if !is_right {
                    let wanted = answer.escape_ascii();
                    return Err(format!("client {client} gets {shown} instead of {wanted}"));
                }
                let Some(moment) = *moment else {
                    return Ok(());
                };
                self.storage.timeline.ack(moment, self.us);
                if is_always {
                    self.storage.always(moment);
                }
            }
            ExpectedReply::Read { moment, answer } => {
                if found != answer {
                    let wanted = answer.escape_ascii();
                    return Err(format!("a read gives {shown} instead of {wanted}"));
                }
                // With disk errors, reads may show writes that are not durable yet. The same holds for writes
                // that were acknowledged under another `appendfsync`.
                let is_new = self.storage.timeline.since(*moment) > at(self.loose_us).unix_ms();
                if is_always && is_new && self.kind != Kind::Faults {
                    self.storage.always(*moment);
                }
            }
            ExpectedReply::Wait { moment } => {
                if found == b"*2\r\n:1\r\n:0\r\n"
                    && let Some(moment) = *moment
                    && self.storage.is_logging()
                {
                    self.storage.timeline.is_durable(moment);
                }
            }
            ExpectedReply::Admin(line) => self.log_event(format!("  {line} -> {shown}")),
        }
        Ok(())
    }

    /// Whether a snapshot or base file may be being written.
    fn may_be_saving(&self, server: &SimServer) -> bool {
        let by = server.engine.config().persistence.snapshot_method;
        by == SnapshotMethod::Slices || server.process.has_child() || self.is_rewriting
    }
}

fn contains(bytes: &[u8], what: &[u8]) -> bool {
    bytes.windows(what.len()).any(|window| window == what)
}
