//! Counts the system calls of a process while a load runs, with `perf` or else with `strace`.
//!
//! The counter is attached before the load and stopped after it. Calls that the process makes
//! without requests (for example for timers) are counted, too; with enough requests they do not
//! matter.
//! `strace` slows the process down so much that its batches are always full; `perf` does not.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use super::process::Process;
use crate::load::wait_until;
use crate::server::{Running, silent, succeeds};

/// How long attaching or stopping a counter may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The tool that counts system calls on this machine: `perf` if it works, else `strace`, else none.
pub(crate) static COUNTER: LazyLock<Option<SyscallCounter>> = LazyLock::new(|| {
    let works = |counter: &SyscallCounter| {
        let command = counter.command_for(&[]) + " true";
        succeeds(&command.split(' ').collect::<Vec<_>>())
    };
    [SyscallCounter::Perf, SyscallCounter::Strace]
        .into_iter()
        .find(works)
});

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyscallCounter {
    /// `perf`: the kernel counts calls at a tracepoint.
    Perf,
    /// `strace`: every call stops the process.
    Strace,
}

impl SyscallCounter {
    /// Runs `work`. Returns its result, and the number of system calls that the process and its new children made
    /// meanwhile. Only those named in `calls` count, or all if it is empty. The report file goes into the directory
    /// `scratch`.
    pub(crate) fn calls_during<T>(
        self,
        process: Process,
        calls: &[&str],
        scratch: &Path,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<(T, u64)> {
        let report = scratch.join("syscalls");
        let command = format!("{} -p {} -o", self.command_for(calls), process.0);
        let args: Vec<&str> = command.split(' ').collect();
        let started = silent(&args).arg(&report).spawn();
        let mut counter = Running(started.context("starting the counter of system calls")?);

        let otherwise = "the counter of system calls does not attach";
        wait_until(TIMEOUT, otherwise, || {
            if let Some(status) = counter.0.try_wait()? {
                bail!("the counter has ended: {status}");
            }
            Ok(match self {
                Self::Perf => has_perf_event(counter.0.id()),
                Self::Strace => process.fields_of("status")?.integer("TracerPid")? != 0,
            })
        })?;
        // `perf` enables the event shortly after it has opened it.
        thread::sleep(Duration::from_millis(20));

        let result = work()?;
        succeeds(&["kill", "-INT", &counter.0.id().to_string()]);
        wait_until(TIMEOUT, "the counter of system calls does not stop", || {
            Ok(counter.0.try_wait()?.is_some())
        })?;

        let report = fs::read_to_string(&report).context("the counter left no report")?;
        let total = self.total_in(&report);
        let total = total.with_context(|| format!("the counter reported {report:?}"))?;
        Ok((result, total))
    }

    fn command_for(self, calls: &[&str]) -> String {
        match (self, calls) {
            (Self::Perf, []) => "perf stat -x, -e raw_syscalls:sys_enter".to_owned(),
            (Self::Perf, _) => format!(
                "perf stat -x, -e syscalls:sys_enter_{}",
                calls.join(",syscalls:sys_enter_")
            ),
            (Self::Strace, []) => "strace -f -c".to_owned(),
            (Self::Strace, _) => format!("strace -f -c -e trace={}", calls.join(",")),
        }
    }

    /// The number of all calls in a report.
    fn total_in(self, report: &str) -> Option<u64> {
        match self {
            // A line such as `1234,,raw_syscalls:sys_enter,...` for each event.
            Self::Perf => {
                let events = report.lines().filter(|line| line.contains("sys_enter"));
                let counts = events.map(|line| line.split(',').next()?.trim().parse::<u64>().ok());
                counts.reduce(|sum, count| Some(sum? + count?))?
            }
            // The line `100.00 0.012345 7 1234 5 total`, which is missing if no call was made.
            Self::Strace => match report.lines().find(|line| line.ends_with("total")) {
                Some(line) => line.split_whitespace().nth(3)?.parse().ok(),
                None => Some(0),
            },
        }
    }
}

fn has_perf_event(perf: u32) -> bool {
    let descriptors = fs::read_dir(format!("/proc/{perf}/fd"));
    let entries = descriptors.into_iter().flatten().flatten();
    let mut targets = entries.flat_map(|entry| fs::read_link(entry.path()));
    targets.any(|target| target.to_string_lossy().contains("perf_event"))
}

#[cfg(test)]
mod tests {
    use super::SyscallCounter::{Perf, Strace};

    #[test]
    fn totals_are_read_from_perf_and_strace_reports() {
        let perf = "# started on Mon\n\n5,,syscalls:sys_enter_fsync,9,100.00,,\n7,,syscalls:sys_enter_write,9,100.00,,\n";
        assert_eq!(Perf.total_in(perf), Some(12));
        assert_eq!(
            Perf.total_in("<not counted>,,raw_syscalls:sys_enter,0,0.00,,\n"),
            None
        );
        let strace = "% time seconds usecs/call calls errors syscall\n60.00 0.000600 6 100 read\n100.00 0.001000 6 177 2 total\n";
        assert_eq!(
            (Strace.total_in(strace), Strace.total_in("")),
            (Some(177), Some(0))
        );
    }

    #[test]
    fn options_name_the_calls_to_count() {
        let expected = "perf stat -x, -e syscalls:sys_enter_fsync,syscalls:sys_enter_write";
        assert_eq!(Perf.command_for(&["fsync", "write"]), expected);
        assert_eq!(
            Strace.command_for(&["fsync"]),
            "strace -f -c -e trace=fsync"
        );
    }
}
