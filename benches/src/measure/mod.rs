//! Measurements: CPU time, memory, written bytes, system calls and latencies, and a description of
//! the machine.

pub(crate) mod latency;
pub(crate) mod machine;
pub(crate) mod process;
pub(crate) mod stats;
pub(crate) mod syscalls;
