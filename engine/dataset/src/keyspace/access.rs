//! LRU and LFU: tracks when and how often each key was used. Every key has a 16-bit access clock and a 16-bit mark. The
//! eviction policy defines what the mark holds, such as the LFU counter.
//!
//! The clock counts seconds for keys used within the last `RECENT_SECS`, and hours for all others.
//! [`refreshed_clock`] converts seconds to hours; it runs often enough that no clock wraps around.
//! The clocks use monotonic time, so setting the wall clock does not change the age of a key.

use crate::rdb::Usage;
use dovetail_memory::{AccessBits, EntryRef};
use dovetail_seam::eviction::Touch;
use std::borrow::Borrow;
use std::cell::Cell;

/// This bit of a key's access clock is set if the clock counts hours instead of seconds.
const HOURS: u16 = 1 << 15;
const MASK: u64 = HOURS as u64 - 1;
pub(super) const SECS_PER_HOUR: u64 = 3600;
/// The access clock of a key that has been idle for longer than this is converted from seconds to hours.
pub(super) const RECENT_SECS: u64 = 4 * SECS_PER_HOUR;
/// Access times are fixed-point numbers of seconds, with this many bits for the fraction.
pub(super) const FRACTION_BITS: u32 = 16;
/// The initial LFU counter, as in Redis: it protects a new key from immediate eviction.
const FREQUENCY_INITIAL: u16 = 5;
const COUNTER_MASK: u16 = 0xff;
/// Under `Touch::Age`, these low bits of a key's mark (its 16 bits of eviction data) count hits. The other bits hold
/// the fraction of the second in which the key was created.
const HITS_MASK: u16 = 0x3f;
/// The hit counter is logarithmic: it rises by this much each time the number of hits doubles.
const STEPS_PER_DOUBLING: f64 = 4.0;

const _: () = assert!(
    RECENT_SECS + 2 * SECS_PER_HOUR < MASK,
    "a clock that counts seconds would wrap around before it is converted to hours"
);

/// The value to store in the access clock of a key that is used at time `secs`.
fn current_clock(secs: u64) -> u16 {
    low_u16(secs & MASK)
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "only the low bits are needed"
)]
fn low_u16(number: u64) -> u16 {
    number as u16
}

/// The idle time in seconds of a key whose access clock is `clock`.
pub(super) fn idle_secs(clock: u16, now_secs: u64) -> u64 {
    let shown = u64::from(clock) & MASK;
    if clock & HOURS == 0 {
        now_secs.wrapping_sub(shown) & MASK
    } else {
        ((now_secs / SECS_PER_HOUR).wrapping_sub(shown) & MASK) * SECS_PER_HOUR
    }
}

/// The time in seconds at which a key with this access clock was last used. The result is the same for any
/// `now_secs`, until [`refreshed_clock`] converts the clock to hours.
fn last_used_secs(clock: u16, now_secs: u64) -> u64 {
    let idle = idle_secs(clock, now_secs);
    let now = match clock & HOURS {
        0 => now_secs,
        _ => now_secs - now_secs % SECS_PER_HOUR,
    };
    now.saturating_sub(idle)
}

/// The value to store in the access clock of a key so that its idle time reads as `secs`.
pub(super) fn clock_for_idle(secs: u64, now_secs: u64) -> u16 {
    if secs <= RECENT_SECS {
        return current_clock(now_secs.wrapping_sub(secs));
    }
    let hours = (secs / SECS_PER_HOUR).min(MASK);
    HOURS | low_u16((now_secs / SECS_PER_HOUR).wrapping_sub(hours) & MASK)
}

/// Converts the clock from seconds to hours if the key has been idle long enough.
#[must_use]
pub fn refreshed_clock(clock: u16, now_secs: u64) -> u16 {
    let idle = idle_secs(clock, now_secs);
    if clock & HOURS == 0 && idle > RECENT_SECS {
        let converted = clock_for_idle(idle, now_secs);
        debug_assert_ne!(converted & HOURS, 0, "the clock still counts seconds");
        converted
    } else {
        clock
    }
}

/// The access clock of a key after the time has jumped from `before_secs` to `now_secs`. Unlike [`refreshed_clock`], it works
/// for a jump of any length. The idle time stops at the most that a clock can show.
pub(super) fn clock_after_jump(clock: u16, before_secs: u64, now_secs: u64) -> u16 {
    let jump = match clock & HOURS {
        0 => now_secs - before_secs,
        _ => (now_secs / SECS_PER_HOUR - before_secs / SECS_PER_HOUR) * SECS_PER_HOUR,
    };
    clock_for_idle(idle_secs(clock, before_secs) + jump, now_secs)
}

/// Access to the eviction data of a key: its access clock, and its mark, whose meaning the eviction policy defines.
/// Implemented by records and by the entries of a simulated cache.
///
/// ```
/// use dovetail_dataset::keyspace::access::AccessFields;
/// use std::cell::Cell;
///
/// /// A key of a simulated cache. It has cells, because a read updates them through a shared reference.
/// #[derive(Default)]
/// struct SimulatedKey {
///     clock: Cell<u16>,
///     mark: Cell<u16>,
/// }
///
/// impl AccessFields for SimulatedKey {
///     fn clock(&self) -> u16 {
///         self.clock.get()
///     }
///     fn set_clock(&self, clock: u16) {
///         self.clock.set(clock);
///     }
///     fn mark(&self) -> u16 {
///         self.mark.get()
///     }
///     fn set_mark(&self, mark: u16) {
///         self.mark.set(mark);
///     }
/// }
///
/// let key = SimulatedKey::default();
/// key.set_clock(60);
/// assert_eq!((key.clock(), key.mark()), (60, 0));
/// ```
pub trait AccessFields {
    /// The key's access clock: a 16-bit time from which its idle time is computed.
    fn clock(&self) -> u16;
    /// Sets the access clock.
    fn set_clock(&self, clock: u16);
    /// The 16 bits that the eviction policy keeps for the key. 0 if the policy uses no marks.
    fn mark(&self) -> u16;
    /// Sets the 16 bits that the eviction policy keeps for the key. Does nothing if the policy uses no marks.
    fn set_mark(&self, mark: u16);
}

impl<T> AccessFields for EntryRef<'_, T> {
    #[inline]
    fn clock(&self) -> u16 {
        self.access_clock()
    }

    #[inline]
    fn set_clock(&self, clock: u16) {
        self.touch(clock);
    }

    #[inline]
    fn mark(&self) -> u16 {
        EntryRef::mark(self)
    }

    #[inline]
    fn set_mark(&self, mark: u16) {
        EntryRef::set_mark(self, mark);
    }
}

/// The part of an [`AccessTracker`] that all databases share: the time, the settings of LFU, and random numbers.
#[derive(Debug)]
pub struct SharedAccess {
    /// Monotonic time in units of 1/65,536 s.
    now: Cell<u64>,
    /// The value to store in the access clock of a key that is used now.
    clock: Cell<u16>,
    /// `lfu-log-factor`.
    log_factor: Cell<u32>,
    /// `lfu-decay-time`.
    decay_minutes: Cell<u32>,
    random: Cell<u64>,
}

impl Default for SharedAccess {
    fn default() -> Self {
        Self::new(0)
    }
}

impl SharedAccess {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            now: Cell::default(),
            clock: Cell::default(),
            log_factor: Cell::new(10),
            decay_minutes: Cell::new(1),
            random: Cell::new(seed | 1),
        }
    }

    /// The tracker of a database whose policy asks for `touch`.
    #[inline(always)]
    pub(super) const fn tracker(&self, touch: Touch) -> DbAccess<'_> {
        AccessTracker {
            shared: self,
            touch: Cell::new(touch),
        }
    }

    #[inline]
    pub(super) fn set_now(&self, micros: u64) {
        // 65,536 / 1,000,000 in lowest terms. A single product would overflow after 570 years, which a test clock reaches.
        let now = micros / 15_625 * 1024 + micros % 15_625 * 1024 / 15_625;
        debug_assert!(
            now >= self.now.get(),
            "keys would seem to be used in the future"
        );
        self.now.set(now);
        self.clock.set(current_clock(now >> FRACTION_BITS));
    }

    #[inline]
    pub(super) fn now_secs(&self) -> u64 {
        self.now.get() >> FRACTION_BITS
    }

    /// Sets the values of `lfu-log-factor` and `lfu-decay-time`.
    pub(super) fn set_lfu(&self, log_factor: u32, decay_minutes: u32) {
        self.log_factor.set(log_factor);
        self.decay_minutes.set(decay_minutes);
    }

    /// The key's LFU counter, reduced for the time since its last use (`lfu-decay-time`).
    pub(super) fn frequency(&self, entry: &impl AccessFields) -> u16 {
        (entry.mark() & COUNTER_MASK).saturating_sub(self.decay(entry))
    }

    /// How many periods of `lfu-decay-time` have passed since the last use of the key.
    #[inline]
    fn decay(&self, entry: &impl AccessFields) -> u16 {
        let minutes = idle_secs(entry.clock(), self.now_secs()) / 60;
        let falls = minutes.checked_div(u64::from(self.decay_minutes.get()));
        u16::try_from(falls.unwrap_or(0)).unwrap_or(u16::MAX)
    }

    /// Returns the LFU `counter` after one more hit. As in Redis, the higher it is, the less likely it is to grow.
    fn incremented_frequency(&self, counter: u16) -> u16 {
        debug_assert!(
            counter <= COUNTER_MASK,
            "{counter} is more than the counter of Redis can hold"
        );
        let above = counter.saturating_sub(FREQUENCY_INITIAL);
        let odds = f64::from(above) * f64::from(self.log_factor.get()) + 1.0;
        let grows = counter < COUNTER_MASK && self.random_fraction() * odds < 1.0;
        counter + u16::from(grows)
    }

    /// The logarithmic hit counter after one more hit. Correct on average, because it rounds randomly.
    fn incremented_hits(&self, counter: u16) -> u16 {
        let hits = (f64::from(counter) / STEPS_PER_DOUBLING).exp2();
        let exact = (hits + 1.0).log2() * STEPS_PER_DOUBLING;
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "between 0 and 65"
        )]
        let incremented_hits = (exact + self.random_fraction()) as u16;
        incremented_hits.clamp(counter, HITS_MASK)
    }

    /// Returns the next 64 pseudo-random bits.
    fn bits(&self) -> u64 {
        let mut x = self.random.get();
        debug_assert_ne!(x, 0, "this generator would return 0 forever");
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        self.random.set(x);
        x.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }

    /// A random number from 0 to below 1.
    fn random_fraction(&self) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "53 bits")]
        let whole = (self.bits() >> 11) as f64;
        whole / (1_u64 << 53) as f64
    }
}

/// Updates a key's eviction data (access clock and mark) on every access, as the eviction policy requires.
///
/// The tracker of a simulated cache owns its [`SharedAccess`]. Each database has its own policy, and borrows the rest.
#[derive(Debug)]
pub struct AccessTracker<S = SharedAccess> {
    shared: S,
    touch: Cell<Touch>,
}

/// The tracker of one database.
pub(super) type DbAccess<'a> = AccessTracker<&'a SharedAccess>;

impl Default for AccessTracker {
    fn default() -> Self {
        Self::new(0)
    }
}

impl AccessTracker {
    /// Creates a tracker at time 0. `seed` seeds its random numbers.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            shared: SharedAccess::new(seed),
            touch: Cell::new(Touch::Clock),
        }
    }

    /// Sets the current time, in monotonic microseconds.
    #[inline]
    pub fn set_now(&self, micros: u64) {
        self.shared.set_now(micros);
    }

    /// Sets how an access updates a key's eviction data, and the values of `lfu-log-factor` and `lfu-decay-time`.
    pub fn set_touch(&self, touch: Touch, log_factor: u32, decay_minutes: u32) {
        if let Touch::Count { most } = touch {
            debug_assert!(
                most > 0 && most & most.wrapping_add(1) == 0,
                "the count would change other bits of the mark: {most:#b}"
            );
        }
        self.touch.set(touch);
        self.shared.set_lfu(log_factor, decay_minutes);
    }
}

impl<S: Borrow<SharedAccess>> AccessTracker<S> {
    #[inline(always)]
    fn shared(&self) -> &SharedAccess {
        self.shared.borrow()
    }

    /// The current time in units of 1/65,536 s.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.shared().now.get()
    }

    /// The current time in seconds.
    #[must_use]
    pub fn now_secs(&self) -> u64 {
        self.shared().now_secs()
    }

    /// The access clock and the mark (eviction data) that a new key starts with.
    #[inline]
    #[must_use]
    pub fn initial_bits(&self) -> AccessBits {
        let mark = match self.touch.get() {
            Touch::Clock | Touch::Count { .. } | Touch::Call => 0,
            Touch::FineClock | Touch::FineClockOfWrites => low_u16(self.shared().now.get()),
            Touch::Frequency => FREQUENCY_INITIAL,
            Touch::Age => low_u16(self.shared().now.get()) & !HITS_MASK,
        };
        AccessBits {
            clock: self.shared().clock.get(),
            mark,
        }
    }

    /// Extracts the hit count from a key's eviction data `mark`. Returns 0 if the marks count no hits.
    pub(super) fn policy_hits(&self, mark: u16) -> u16 {
        match self.touch.get() {
            Touch::Count { most } => mark & most,
            Touch::Call => mark,
            _ => 0,
        }
    }

    /// Sets the hit count in a key's mark to 0, if the marks count hits.
    pub(super) fn clear_policy_hits(&self, entry: &impl AccessFields) {
        let mark = entry.mark();
        entry.set_mark(mark - self.policy_hits(mark));
    }

    /// The eviction data for a new key. It starts with the idle time or LFU counter in `usage`, if the eviction
    /// policy uses that kind of data.
    pub(super) fn initial_bits_for(&self, usage: Option<Usage>) -> AccessBits {
        let mut access_bits = self.initial_bits();
        match usage {
            Some(Usage::Idle(secs)) if !self.counts_frequency() => {
                access_bits.clock = clock_for_idle(secs, self.now_secs());
            }
            Some(Usage::Frequency(count)) if self.counts_frequency() => {
                access_bits.mark = count.into()
            }
            _ => {}
        }
        access_bits
    }

    /// Sets a key's idle time or LFU counter to `usage`. Does nothing if the current eviction policy does not track
    /// this kind of usage.
    pub(super) fn restore_access<T>(&self, entry: &EntryRef<'_, T>, usage: Usage) {
        let is_frequency = matches!(usage, Usage::Frequency(_));
        if is_frequency == self.counts_frequency() {
            let access_bits = self.initial_bits_for(Some(usage));
            entry.touch(access_bits.clock);
            if is_frequency {
                entry.set_mark(access_bits.mark);
            }
        }
    }

    /// Updates the key's eviction data (access clock and mark) after a write, like [`Self::touch`].
    #[inline]
    pub fn touch_written(&self, entry: &impl AccessFields, call_policy: impl FnOnce()) {
        match self.touch.get() {
            Touch::FineClockOfWrites => self.set_fine_clock(entry),
            _ => self.touch(entry, call_policy),
        }
    }

    #[inline]
    fn set_fine_clock(&self, entry: &impl AccessFields) {
        entry.set_clock(self.shared().clock.get());
        entry.set_mark(low_u16(self.shared().now.get()));
    }

    /// Updates the key's eviction data (access clock and mark) after a read. Runs `call_policy` under [`Touch::Call`].
    #[inline]
    pub fn touch(&self, entry: &impl AccessFields, call_policy: impl FnOnce()) {
        match self.touch.get() {
            Touch::Clock => entry.set_clock(self.shared().clock.get()),
            Touch::FineClock => self.set_fine_clock(entry),
            Touch::FineClockOfWrites => {}
            // The low bits of the mark count hits up to `most`, which is also their bit mask.
            Touch::Count { most } => {
                entry.set_clock(self.shared().clock.get());
                let mark = entry.mark();
                entry.set_mark(mark + u16::from(mark & most < most));
            }
            Touch::Frequency => {
                entry.set_mark(
                    self.shared()
                        .incremented_frequency(self.shared().frequency(entry)),
                );
                entry.set_clock(self.shared().clock.get());
            }
            // The low bits count hits logarithmically. The clock and the other bits keep the
            // creation time.
            Touch::Age => {
                let mark = entry.mark();
                let counter = self.shared().incremented_hits(mark & HITS_MASK);
                entry.set_mark((mark & !HITS_MASK) | counter);
            }
            Touch::Call => {
                entry.set_clock(self.shared().clock.get());
                // The mark shows that a key was used before it entered the policy, or after it was chosen.
                entry.set_mark(entry.mark().wrapping_add(1));
                call_policy();
            }
        }
    }

    /// Whether the idle time of keys is known. It is not under [`Touch::Age`], which stores their creation time
    /// instead.
    pub(super) fn tracks_idle_time(&self) -> bool {
        self.touch.get() != Touch::Age
    }

    /// Whether the marks of keys are LFU counters.
    pub(super) fn counts_frequency(&self) -> bool {
        self.touch.get() == Touch::Frequency
    }

    /// Returns the next 64 pseudo-random bits.
    pub fn bits(&self) -> u64 {
        self.shared().bits()
    }

    /// The priority of a key for eviction if the least recently used key goes first: the highest rank is evicted.
    pub(super) fn rank_by_recency(&self, entry: &impl AccessFields) -> u64 {
        let since = self.now().saturating_sub(self.last_access(entry));
        match self.touch.get() {
            // Only the age and the hits are known. Their ratio is the mean time between two uses.
            Touch::Age => (since + 1) >> ((entry.mark() & HITS_MASK) / 4),
            _ => since,
        }
    }

    /// Like [`Self::rank_by_recency`], if the key with the fewest hits goes first. Recency breaks ties, and decides
    /// alone if the marks count no hits.
    pub(super) fn rank_by_frequency(&self, entry: &impl AccessFields) -> u64 {
        const RECENCY_BITS: u32 = 48;
        let hits = match self.touch.get() {
            Touch::Frequency => self.shared().frequency(entry),
            // A policy lowers only the counts of the values that it can spill. All others must fall with time.
            Touch::Count { most } => {
                (entry.mark() & most).saturating_sub(self.shared().decay(entry))
            }
            _ => 0,
        };
        let recency = self.rank_by_recency(entry).min((1 << RECENCY_BITS) - 1);
        u64::from(!hits) << RECENCY_BITS | recency
    }

    /// The time of the last use, in units of 1/65,536 s.
    #[inline]
    pub fn last_access(&self, entry: &impl AccessFields) -> u64 {
        let secs = last_used_secs(entry.clock(), self.now_secs()) << FRACTION_BITS;
        match self.touch.get() {
            Touch::FineClock | Touch::FineClockOfWrites => secs | u64::from(entry.mark()),
            Touch::Age => secs | u64::from(entry.mark() & !HITS_MASK),
            _ => secs,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_returns_the_idle_time_it_was_made_for() {
        for now in [0, 5, 40_000, 9_999_999, u64::MAX >> 20] {
            for idle in [0, 1, 59, RECENT_SECS] {
                assert_eq!(idle_secs(clock_for_idle(idle, now), now), idle);
            }
            for hours in [5, 24, 24 * 30, 24 * 365 * 3] {
                let idle = hours * SECS_PER_HOUR;
                assert_eq!(idle_secs(clock_for_idle(idle, now), now), idle);
            }
        }
    }

    #[test]
    fn clock_that_is_refreshed_hourly_never_wraps_around() {
        let mut clock = clock_for_idle(0, 1_000);
        for hours in 1..24 * 400 {
            let idle = hours * SECS_PER_HOUR;
            clock = refreshed_clock(clock, 1_000 + idle);
            let shown = idle_secs(clock, 1_000 + idle);
            assert!(shown.abs_diff(idle) <= SECS_PER_HOUR, "{shown} for {idle}");
        }
    }

    #[test]
    fn last_use_in_hours_does_not_change_over_time() {
        let clock = clock_for_idle(5 * SECS_PER_HOUR + 7, 100_000);
        let shown = last_used_secs(clock, 100_000);
        assert!(shown.abs_diff(100_000 - 5 * SECS_PER_HOUR) <= SECS_PER_HOUR);
        for later in [1, 100, SECS_PER_HOUR, 50 * SECS_PER_HOUR + 1] {
            assert_eq!(
                last_used_secs(clock, 100_000 + later),
                shown,
                "{later} s later"
            );
        }
    }

    #[test]
    fn logarithmic_hit_counter_is_correct_on_average() {
        let access = SharedAccess::new(7);
        for hits in [1_u32, 10, 100, 1000] {
            let mut sum = 0.0;
            for _ in 0..200 {
                let mut counter = 0;
                (1..hits).for_each(|_| counter = access.incremented_hits(counter));
                sum += (f64::from(counter) / STEPS_PER_DOUBLING).exp2();
            }
            let mean = sum / 200.0;
            let ratio = mean / f64::from(hits);
            assert!((0.85..1.15).contains(&ratio), "{mean} for {hits}");
        }
    }
}
