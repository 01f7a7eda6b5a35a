//! The wall clock, the monotonic clock, and a cheap clock for durations.
//!
//! The stopwatch is read before and after every command, so it must be cheap. It uses the CPU's
//! time-stamp counter if that has a constant rate, and the kernel's clock otherwise.

pub use super::native::ThreadClock;
pub use super::os::process::cpu_wait_time;

use dovetail_base::{Micros, Now};
use std::sync::OnceLock;

/// Reads a clock that every kernel has, in nanoseconds.
fn read(clock: libc::clockid_t) -> u64 {
    try_read(clock).expect("the kernel has the clocks that POSIX asks for")
}

/// Reads a clock, in nanoseconds. `None` if there is no such clock.
pub(super) fn try_read(clock: libc::clockid_t) -> Option<u64> {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the pointer refers to a writable structure that outlives the call.
    let done = unsafe { libc::clock_gettime(clock, &raw mut time) };
    let secs = u64::try_from(time.tv_sec).unwrap_or(0);
    (done == 0).then(|| secs * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap_or(0))
}

/// Reads both clocks.
#[must_use]
pub fn now() -> Now {
    Now {
        monotonic: monotonic(),
        unix_us: read(libc::CLOCK_REALTIME) / 1_000,
    }
}

/// Time since a fixed point in the past. It never goes back.
#[must_use]
pub fn monotonic() -> Micros {
    Micros(read(libc::CLOCK_MONOTONIC) / 1_000)
}

/// The CPU time that the calling thread has used.
#[must_use]
pub fn thread_time() -> Micros {
    Micros(read(libc::CLOCK_THREAD_CPUTIME_ID) / 1_000)
}

/// A local date and time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalTime {
    /// The year.
    pub year: i32,
    /// 1 to 12.
    pub month: u8,
    /// 1 to 31.
    pub day: u8,
    /// 0 to 23.
    pub hour: u8,
    /// 0 to 59.
    pub minute: u8,
    /// The second, from 0 to 60; 60 is a leap second.
    pub second: u8,
    /// How far the zone is ahead of UTC, in seconds.
    pub offset_secs: i32,
}

impl LocalTime {
    /// The date, such as `2026-11-02`.
    #[must_use]
    pub fn date(&self) -> String {
        format!("{:04}-{:02}-{:02}", self.year, self.month, self.day)
    }

    /// The time of day, such as `15:04:05`.
    #[must_use]
    pub fn time_of_day(&self) -> String {
        format!("{:02}:{:02}:{:02}", self.hour, self.minute, self.second)
    }

    /// The offset from UTC, such as `-03:30`.
    #[must_use]
    pub fn zone(&self) -> String {
        let sign = if self.offset_secs < 0 { '-' } else { '+' };
        let minutes = self.offset_secs.unsigned_abs() / 60;
        format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
    }
}

/// The local date and time at `unix_secs`, in the time zone of the process.
///
/// # Panics
/// Never in practice: the year of any real clock reading fits into `libc::tm`.
#[must_use]
pub fn local_time(unix_secs: u64) -> LocalTime {
    let secs = unix_secs.try_into().unwrap_or(0);
    // SAFETY: all-zero bytes are a valid value of this plain structure; a null zone name is.
    let mut parts: libc::tm = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers refer to structures that outlive the call.
    let done = unsafe { libc::localtime_r(&raw const secs, &raw mut parts) };
    assert!(!done.is_null(), "a reading of the clock has a year");
    let small = |part: libc::c_int| u8::try_from(part).unwrap_or(0);
    LocalTime {
        year: parts.tm_year + 1900,
        month: small(parts.tm_mon + 1),
        day: small(parts.tm_mday),
        hour: small(parts.tm_hour),
        minute: small(parts.tm_min),
        second: small(parts.tm_sec),
        offset_secs: i32::try_from(parts.tm_gmtoff).unwrap_or(0),
    }
}

/// Sleeps for `span`. A signal ends the sleep early.
pub fn sleep_for(span: Micros) {
    let _interrupted = rustix::thread::nanosleep(&super::timespec(span));
}

/// Nanoseconds since an unknown point, for measuring differences. Cheap.
#[must_use]
#[inline]
pub fn clock_ns() -> u64 {
    let scale = *SCALE.get_or_init(calibrate);
    if scale == 0 {
        read(libc::CLOCK_MONOTONIC)
    } else {
        scaled(ticks(), scale)
    }
}

/// Nanoseconds per tick of the counter, times 2^32; 0 if the counter cannot be used.
static SCALE: OnceLock<u64> = OnceLock::new();

fn scaled(ticks: u64, scale: u64) -> u64 {
    u64::try_from((u128::from(ticks) * u128::from(scale)) >> 32).unwrap_or(u64::MAX)
}

/// How long the calibration compares the counter with the clock, in nanoseconds.
const CALIBRATION: u64 = 5_000_000;

fn calibrate() -> u64 {
    if !is_counter_constant() {
        return 0;
    }
    let clock = read(libc::CLOCK_MONOTONIC);
    let counter = ticks();
    let mut passed = 0;
    while passed < CALIBRATION {
        passed = read(libc::CLOCK_MONOTONIC) - clock;
    }
    let counted = ticks().wrapping_sub(counter);
    u64::try_from((u128::from(passed) << 32) / u128::from(counted.max(1))).unwrap_or(0)
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn ticks() -> u64 {
    // SAFETY: every x86-64 CPU has the instruction.
    unsafe { std::arch::x86_64::_rdtsc() }
}

#[cfg(target_arch = "x86_64")]
fn is_counter_constant() -> bool {
    use std::arch::x86_64::__cpuid;
    const POWER_LEAF: u32 = 0x8000_0007;
    const INVARIANT: u32 = 1 << 8;
    let highest = __cpuid(0x8000_0000).eax;
    highest >= POWER_LEAF && __cpuid(POWER_LEAF).edx & INVARIANT != 0
}

#[cfg(not(target_arch = "x86_64"))]
fn ticks() -> u64 {
    0
}

#[cfg(not(target_arch = "x86_64"))]
fn is_counter_constant() -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cheap_clock_agrees_with_the_system_clock() {
        let before = clock_ns();
        let clock = monotonic();
        while monotonic().0 < clock.0 + 20_000 {}
        let passed = clock_ns() - before;
        assert!(passed > 19_000_000, "{passed} ns for 20 ms");
    }

    #[test]
    fn cpu_time_of_another_thread_can_be_read() {
        let (told, stop) = std::sync::mpsc::channel::<()>();
        let thread = std::thread::spawn(move || {
            let begun = thread_time();
            while thread_time().0 < begun.0 + 2_000 {}
            stop.recv()
        });
        let clock = ThreadClock::of(&thread).unwrap();
        while clock.read().unwrap().0 < 2_000 {}
        drop(told);
        assert!(thread.join().unwrap().is_err());
    }

    #[test]
    fn local_time_is_utc_and_the_offset() {
        let instant = 1_793_631_845;
        let time = local_time(instant);
        let day_secs =
            u64::from(time.hour) * 3600 + u64::from(time.minute) * 60 + u64::from(time.second);
        let shifted = instant.strict_add_signed(i64::from(time.offset_secs));
        assert_eq!(shifted % 86_400, day_secs);
        assert_eq!((time.year, time.month), (2026, 11));
    }

    #[test]
    fn cpu_wait_time_never_shrinks() {
        let before = cpu_wait_time();
        std::thread::yield_now();
        assert!(before <= cpu_wait_time());
    }

    #[test]
    fn the_wall_clock_is_after_2020() {
        assert!(now().unix_secs() > 1_577_836_800);
    }
}
