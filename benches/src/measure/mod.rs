//! Measurements: CPU time, memory, written bytes, system calls and latencies, and a description of
//! the machine.

mod cores;
mod intervals;
mod latency;
mod machine;
mod other_load;
mod paired;
mod process;
mod recorder;
mod stats;
mod syscalls;

pub(crate) use self::cores::{CPU_FOLDER, CoreSet};
pub(crate) use self::intervals::IntervalLog;
pub(crate) use self::latency::{Latencies, Percentiles};
pub(crate) use self::machine::Machine;
pub(crate) use self::other_load::{CpuTimes, DISTURBING_PERCENT, Watched};
pub(crate) use self::paired::{EQUAL_RATIO, Ratio, Verdict, is_noise};
pub(crate) use self::process::{Process, ThreadClock, ThreadTimes, Usage, thread_cpu_ns, timed};
pub(crate) use self::recorder::{Offer, Recorder};
pub(crate) use self::stats::{Interval, MIN_ROUNDS, Stats, ratio};
pub(crate) use self::syscalls::COUNTER;
