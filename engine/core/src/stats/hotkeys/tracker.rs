//! Finds the keys that clients use most: by constant sampling of the last seconds, and exactly during a HOTKEYS
//! session.
//!
//! Cost: after each tick, every command is sampled at first, then fewer and fewer, down to one in [`LONGEST_GAP`].
//! So a quiet server gets exact counts, and a busy one is not slowed down. A command that is not sampled costs one
//! comparison. A running session counts every command.

use super::top_keys::{TopKey, TopKeys};
use crate::stats::slowlog::log::RunCost;
use dovetail_base::rng::Rng;
use dovetail_base::{DbIndex, Micros, Now};
use dovetail_cluster::SlotSet;

/// The average gap between sampled commands doubles after this many sampled keys.
const SAME_GAP_KEYS: usize = 16;
/// At the lowest sampling rate, one in this many commands is sampled.
const LONGEST_GAP: u64 = 1024;
/// The weight that one request adds to its key. It is above 1 so that integer decay does not erase it at once.
const REQUEST: u64 = 256;
/// A key whose weight has decayed below this is no longer reported.
const REQUEST_FORGOTTEN: u64 = REQUEST / 2;
/// The number of keys that sampling tracks. A key that gets more than one in this many requests is always found.
const WATCHED_KEYS: usize = 128;
/// A key is hot if it gets at least one in this many requests.
const HOT_SHARE: u64 = 100;
/// A HOTKEYS session tracks this many keys for each of its metrics, CPU and NET.
const SESSION_KEYS: usize = 1024;
/// Each second, old requests lose an eighth of their weight.
const FADE_PERIOD: Micros = Micros::from_secs(1);
/// After this many periods, old requests have no weight left.
const FADES_MAX: u64 = 256;

/// The cost of one command, as charged to each of its keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyCost {
    /// The weight to add to the key, scaled up for the commands that sampling has skipped. 0 if the command is not
    /// sampled.
    requests: u64,
    /// The key's share of the time and the traffic, if a HOTKEYS session has sampled the command.
    in_session: Option<Totals>,
}

/// A hot key, with the requests that it gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HotKey<'a> {
    /// The database of the key.
    pub(in crate::stats) db: DbIndex,
    /// The name of the key; long names are cut.
    pub(in crate::stats) name: &'a [u8],
    /// Requests per second.
    pub(in crate::stats) rate: u64,
}

/// The keys that are used most.
#[derive(Debug)]
pub(crate) struct HotKeys {
    /// The sequence number of the next command to count; 0 while every command is counted.
    next: u64,
    /// The same as `next`, or 0 while MEMORY TRACE needs to see every command.
    next_observed: u64,
    is_traced: bool,
    /// Whether [`Self::is_counted`] returns true for every command, because other statistics use the same check.
    shows_all: bool,
    /// The sequence number of the next command to sample, regardless of any HOTKEYS session.
    next_sampled: u64,
    /// The current sampling interval: on average, one in this many commands is sampled.
    gap: u64,
    /// About how many keys were sampled since the last tick. The sampling interval grows with this number.
    counted: usize,
    recent: TopKeys,
    /// When the weights last decayed.
    faded: Option<Micros>,
    /// The time over which the weights were collected, to turn them into rates. It decays at the same rate as they
    /// do.
    span: Micros,
    /// The running or last HOTKEYS session.
    pub(in crate::stats) session: Option<Box<Session>>,
}

impl Default for HotKeys {
    fn default() -> Self {
        Self {
            next: 0,
            next_observed: 0,
            is_traced: false,
            shows_all: false,
            next_sampled: 0,
            gap: 1,
            counted: 0,
            recent: TopKeys::new(WATCHED_KEYS),
            faded: None,
            span: Micros(0),
            session: None,
        }
    }
}

impl HotKeys {
    /// Whether the keys of the command with this sequence number are counted or traced.
    #[inline]
    #[must_use]
    pub(in crate::stats) const fn is_observed(&self, command: u64) -> bool {
        command >= self.next_observed
    }

    /// With `is_traced`, makes [`Self::is_observed`] true for every command, even during a [`Self::pause`].
    pub(in crate::stats) const fn set_traced(&mut self, is_traced: bool) {
        self.is_traced = is_traced;
        self.count_from(self.next);
    }

    const fn count_from(&mut self, next: u64) {
        self.next = next;
        self.next_observed = if self.is_traced { 0 } else { next };
    }

    /// Whether the executor must count the keys of this command for the statistics. `command` is its sequence
    /// number.
    #[inline]
    #[must_use]
    pub(in crate::stats) const fn is_counted(&self, command: u64) -> bool {
        command >= self.next
    }

    /// With `shows_all`, makes [`Self::is_counted`] true for every command, for statistics that must see them all.
    pub(in crate::stats) fn show_all(&mut self, shows_all: bool) {
        self.shows_all = shows_all;
        self.schedule();
    }

    /// Stops counting commands. Pass the returned value to [`Self::resume`] to continue.
    #[must_use]
    pub(crate) const fn pause(&mut self) -> u64 {
        let next = self.next;
        self.count_from(u64::MAX);
        next
    }

    /// Continues to count commands. `next` is the value that [`Self::pause`] has returned.
    pub(crate) const fn resume(&mut self, next: u64) {
        self.count_from(next);
    }

    /// Counts a command that has `keys` keys, the first one in `slot`. `command` is its sequence
    /// number among all commands. Returns the cost per key: pass it to `add` for each key.
    pub(crate) fn count(
        &mut self,
        command: u64,
        keys: usize,
        slot: Option<u16>,
        cost: RunCost,
        rng: &mut Rng,
    ) -> KeyCost {
        let mut requests = 0;
        if command >= self.next_sampled {
            // A sample stands for `gap` commands, each with the weight `REQUEST`. The mean gap
            // doubles after every `SAME_GAP_KEYS` keys, because each key costs a search. It doubles at
            // most once for a command, so that one large MGET does not hide the commands after it.
            requests = self.gap * REQUEST;
            self.counted += keys.clamp(1, SAME_GAP_KEYS);
            let doubled = self.counted / SAME_GAP_KEYS;
            self.gap = (1_u64 << doubled.min(63)).min(LONGEST_GAP);
            // The gap is random, because a fixed gap could always miss a key if clients repeat a sequence of
            // commands.
            self.next_sampled = command + 1 + rng.below(2 * self.gap - 1);
        }

        let session = self.session.as_mut().filter(|session| session.is_active());
        let in_session = session.and_then(|session| session.count(keys, slot, cost, rng));
        self.schedule();
        KeyCost {
            requests,
            in_session,
        }
    }

    /// Charges the `cost` of a command to one of its keys. `hash` is the hash of the key's name.
    pub(crate) fn add(&mut self, db: DbIndex, name: &[u8], hash: u64, cost: KeyCost) {
        if cost.requests > 0 {
            self.recent.add(db, name, hash, cost.requests);
        }
        if let (Some(Totals { nanos, bytes }), Some(session)) = (cost.in_session, &mut self.session)
        {
            session.add(name, hash, nanos, bytes);
        }
    }

    /// Resets sampling to every command, and decays the weights. `command` is the sequence number of the last
    /// command.
    pub(crate) fn tick(&mut self, command: u64, now: Micros) {
        self.counted = 0;
        self.gap = 1;
        self.next_sampled = command + 1;
        self.schedule();
        let mut faded = self.faded.unwrap_or(now);
        let periods = now.minus(faded).0 / FADE_PERIOD.0;
        for _ in 0..periods.min(FADES_MAX) {
            self.recent.fade();
            self.span = Micros(self.span.plus(FADE_PERIOD).0 / 8 * 7);
        }
        faded = faded.plus(Micros(periods.saturating_mul(FADE_PERIOD.0)));
        self.faded = Some(faded);
    }

    fn schedule(&mut self) {
        let is_counting = self
            .session
            .as_ref()
            .is_some_and(|session| session.is_active());
        if is_counting || self.shows_all {
            self.count_from(0);
        } else {
            self.count_from(self.next_sampled);
        }
    }

    /// The keys that each get at least one in a hundred requests now, the hottest one first.
    #[must_use]
    pub(in crate::stats) fn hottest(&self, now: Micros) -> Vec<HotKey<'_>> {
        let least = self
            .recent
            .total()
            .div_ceil(HOT_SHARE)
            .max(REQUEST_FORGOTTEN);

        let span = self.span.plus(now.minus(self.faded.unwrap_or(now)));
        // Divide by at least one second: a rate over a shorter time would be unreliable.
        let span = u128::from(span.0.max(1_000_000));
        let rate = |weight: u64| {
            let requests = u128::from(weight) * 1_000_000 / u128::from(REQUEST);
            u64::try_from(requests.div_ceil(span)).unwrap_or(u64::MAX)
        };

        let keys = self.recent.top(least, WATCHED_KEYS).into_iter();
        let hot = |TopKey { db, name, weight }| HotKey {
            db,
            name,
            rate: rate(weight),
        };
        keys.map(hot).collect()
    }

    /// The hottest key's current share of all key accesses, in percent.
    #[must_use]
    pub(crate) fn hottest_percent(&self) -> u64 {
        let hottest = self.recent.top(REQUEST_FORGOTTEN, 1);
        let weight = hottest.first().map_or(0, |key| key.weight);
        let percent = weight.saturating_mul(100);
        percent.checked_div(self.recent.total()).unwrap_or(0)
    }

    /// Begins a session. It replaces the one before.
    pub(in crate::stats) fn start_session(
        &mut self,
        options: SessionOptions,
        now: Now,
        cpu: [f64; 2],
    ) {
        self.session = Some(Box::new(Session::new(options, now, cpu)));
        self.schedule();
    }

    /// Ends the session. Its results are kept. Returns false if none is running.
    pub(in crate::stats) fn stop_session(&mut self, now: Micros, cpu: [f64; 2]) -> bool {
        let session = self.session.as_mut().filter(|session| session.is_active());
        let Some(session) = session else { return false };
        session.end = Some(session.usage(now, cpu));
        self.schedule();
        true
    }

    /// Whether the HOTKEYS session has reached its DURATION.
    #[must_use]
    pub(in crate::stats) fn is_session_over(&self, now: Micros) -> bool {
        let session = self.session.as_ref().filter(|session| session.is_active());
        session.is_some_and(|session| {
            let duration = session.options.duration;
            duration.is_some_and(|duration| now.minus(session.started.monotonic) >= duration)
        })
    }

    /// Restarts the numbering of commands, after CONFIG RESETSTAT has reset their count to 0.
    pub(in crate::stats) fn restart_count(&mut self) {
        self.next_sampled = 0;
        self.schedule();
    }

    /// Asserts that each table of top keys is consistent.
    pub(in crate::stats) fn check(&self) {
        self.recent.check();
        let session = self.session.iter();
        let tops = session.flat_map(|session| session.by_cpu.iter().chain(&session.by_net));
        tops.for_each(TopKeys::check);
    }
}

/// The options of HOTKEYS START.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionOptions {
    /// Whether the time of commands is counted.
    pub(in crate::stats) cpu: bool,
    /// Whether the bytes of requests and replies are counted.
    pub(in crate::stats) net: bool,
    /// How many keys are reported for each metric.
    pub(in crate::stats) count: usize,
    /// The session ends after this time.
    pub(in crate::stats) duration: Option<Micros>,
    /// One in this many commands is counted.
    pub(in crate::stats) sample_ratio: u64,
    /// Only the keys of these hash slots are counted. `None` selects all.
    pub(in crate::stats) slots: Option<SlotSet>,
}

/// The total run time and network traffic of a set of commands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// Their duration in nanoseconds.
    pub(in crate::stats) nanos: u64,
    /// The bytes of their requests and replies.
    pub(in crate::stats) bytes: u64,
}

impl Totals {
    const fn add(&mut self, nanos: u64, bytes: u64) {
        self.nanos += nanos;
        self.bytes += bytes;
    }
}

/// The resources that the process has used since a session began.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct SessionUsage {
    /// How long the session has run.
    pub(in crate::stats) duration: Micros,
    /// CPU seconds: system, user.
    pub(in crate::stats) cpu: [f64; 2],
}

/// A session of HOTKEYS.
#[derive(Debug)]
pub(crate) struct Session {
    /// The options that were given to HOTKEYS START.
    pub(in crate::stats) options: SessionOptions,
    /// When the session began.
    pub(in crate::stats) started: Now,
    /// The CPU seconds that the process had used when the session began.
    cpu_at_start: [f64; 2],
    end: Option<SessionUsage>,
    /// All commands with keys.
    pub(in crate::stats) all: Totals,
    /// Those in the selected slots.
    pub(in crate::stats) selected: Totals,
    /// Those of them that were sampled.
    pub(in crate::stats) sampled: Totals,
    /// How long the counting itself has taken, in nanoseconds.
    pub(in crate::stats) counting_nanos: u64,
    by_cpu: Option<TopKeys>,
    by_net: Option<TopKeys>,
}

impl Session {
    fn new(options: SessionOptions, started: Now, cpu_at_start: [f64; 2]) -> Self {
        Self {
            started,
            cpu_at_start,
            end: None,
            all: Totals::default(),
            selected: Totals::default(),
            sampled: Totals::default(),
            counting_nanos: 0,
            by_cpu: options.cpu.then(|| TopKeys::new(SESSION_KEYS)),
            by_net: options.net.then(|| TopKeys::new(SESSION_KEYS)),
            options,
        }
    }

    /// Whether the session is running.
    #[must_use]
    pub(crate) const fn is_active(&self) -> bool {
        self.end.is_none()
    }

    /// Counts a command. If it is sampled, returns the nanoseconds and bytes to charge to each of its keys.
    fn count(
        &mut self,
        keys: usize,
        slot: Option<u16>,
        cost: RunCost,
        rng: &mut Rng,
    ) -> Option<Totals> {
        let keys = u64::try_from(keys).ok().filter(|keys| *keys > 0)?;
        let bytes = (cost.request_bytes + cost.reply_bytes) as u64;
        self.all.add(cost.nanos, bytes);

        if let (Some(slots), Some(slot)) = (&self.options.slots, slot)
            && !slots.has(slot)
        {
            return None;
        }
        self.selected.add(cost.nanos, bytes);

        if rng.below(self.options.sample_ratio) != 0 {
            return None;
        }
        self.sampled.add(cost.nanos, bytes);
        Some(Totals {
            nanos: cost.nanos / keys,
            bytes: bytes / keys,
        })
    }

    fn add(&mut self, name: &[u8], hash: u64, nanos: u64, bytes: u64) {
        // As in Redis, keys with the same name in different databases count as one key.
        let db = DbIndex(0);
        if let Some(top) = &mut self.by_cpu {
            top.add(db, name, hash, nanos);
        }
        if let Some(top) = &mut self.by_net {
            top.add(db, name, hash, bytes);
        }
    }

    /// The resources that the process has used during the session. `cpu` is its CPU time since it started.
    #[must_use]
    pub(in crate::stats) fn usage(&self, now: Micros, cpu: [f64; 2]) -> SessionUsage {
        self.end.unwrap_or_else(|| SessionUsage {
            duration: now.minus(self.started.monotonic),
            cpu: [0, 1].map(|at| cpu[at] - self.cpu_at_start[at]),
        })
    }

    /// The keys whose commands have taken the most time, in nanoseconds.
    #[must_use]
    pub(in crate::stats) fn by_cpu(&self) -> Option<Vec<TopKey<'_>>> {
        let top = self.by_cpu.as_ref();
        top.map(|top| top.top(1000, self.options.count))
    }

    /// The keys whose commands had the most bytes, and the bytes of all keys together.
    #[must_use]
    pub(in crate::stats) fn by_net(&self) -> Option<(Vec<TopKey<'_>>, u64)> {
        let top = self.by_net.as_ref();
        top.map(|top| (top.top(1, self.options.count), top.total()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_test_depth::by_depth;

    const COST: RunCost = RunCost {
        nanos: 1000,
        request_bytes: 20,
        reply_bytes: 5,
    };

    /// Runs `commands` commands a second for 20 seconds. One in five uses the key `hot`, the others use many keys.
    fn run(commands: u64) -> (HotKeys, u64) {
        let mut hot_keys = HotKeys::default();
        let mut rng = Rng::new(7);
        let mut counted = 0;
        let commands_per_check = by_depth(100, 1);
        for command in 1..=20 * commands {
            if command.is_multiple_of(commands.div_ceil(10)) {
                let now = Micros(command * 1_000_000 / commands);
                hot_keys.tick(command, now);
            }
            if hot_keys.is_counted(command) {
                counted += 1;
                let cost = hot_keys.count(command, 1, None, COST, &mut rng);
                let (name, hash) = match command % 5 {
                    0 => ("hot", 1),
                    _ => ("other", command * 1000),
                };
                hot_keys.add(DbIndex(2), name.as_bytes(), hash, cost);
            }
            if command.is_multiple_of(commands_per_check) {
                hot_keys.check();
            }
        }
        (hot_keys, counted)
    }

    #[test]
    fn the_hottest_key_is_found_at_any_load() {
        for (load, counted_max) in [(30, 600), (5_000, 40_000), (100_000, 60_000)] {
            let (hot_keys, counted) = run(load);
            assert!(counted <= counted_max, "{counted} commands were counted");
            let hottest = hot_keys.hottest(Micros::from_secs(20));
            assert_eq!(hottest[0].name, b"hot");
            let expected = load / 5;
            let rates = expected * 7 / 10..=expected * 13 / 10;
            assert!(rates.contains(&hottest[0].rate), "{load}: {hottest:?}");
            assert!((14..=26).contains(&hot_keys.hottest_percent()));
            if load > 1000 {
                assert_eq!(hottest.len(), 1, "{load}: {hottest:?}");
            }
        }
    }

    #[test]
    fn few_commands_with_many_keys_are_sampled() {
        let mut hot_keys = HotKeys::default();
        let mut rng = Rng::new(7);
        let costs = (1..=1000).map(|command| hot_keys.count(command, 100, None, COST, &mut rng));
        let sampled = costs.filter(|cost| cost.requests > 0).count();
        assert!((5..=20).contains(&sampled), "{sampled}");
    }

    #[test]
    fn a_session_counts_each_command_until_it_ends() {
        let mut hot_keys = HotKeys::default();
        let mut rng = Rng::new(7);
        let options = SessionOptions {
            cpu: true,
            net: true,
            count: 10,
            duration: Some(Micros(50)),
            sample_ratio: 1,
            slots: None,
        };
        hot_keys.start_session(options, Now::default(), [1.0, 2.0]);
        for command in 0..10_000 {
            assert!(hot_keys.is_counted(command));
            let cost = hot_keys.count(command, 2, None, COST, &mut rng);
            hot_keys.add(DbIndex(0), b"a", 1, cost);
            hot_keys.add(DbIndex(1), b"b", 2, cost);
        }
        assert!(!hot_keys.is_session_over(Micros(49)));
        assert!(hot_keys.is_session_over(Micros(50)));
        assert!(hot_keys.stop_session(Micros(60), [1.5, 4.0]));
        assert!(!hot_keys.stop_session(Micros(70), [9.0, 9.0]));
        let session = hot_keys.session.as_ref().unwrap();
        let usage = session.usage(Micros(80), [9.0, 9.0]);
        assert_eq!((usage.duration, usage.cpu), (Micros(60), [0.5, 2.0]));
        let weights = |keys: Vec<TopKey<'_>>| keys.iter().map(|key| key.weight).collect::<Vec<_>>();
        let (by_net, total) = session.by_net().unwrap();
        assert_eq!((weights(by_net), total), (vec![120_000; 2], 240_000));
        assert_eq!(weights(session.by_cpu().unwrap()), [5_000_000; 2]);
        assert_eq!(session.all.bytes, 250_000);
        let command = (10_000..20_000).find(|command| !hot_keys.is_counted(*command));
        assert!(command.is_some(), "only some commands are counted again");
    }
}
