//! The CPU time, the memory and the written bytes of a process, read from `/proc`.
//!
//! The CPU clock of a process covers all its threads, also those that have ended, and `schedstat` has the time of each
//! thread. Both are exact while the threads sleep. The split into user and system time, and the CPU time of ended
//! children, come from `stat` in ticks of 10 ms.
//! Interrupts are not counted separately: without `CONFIG_IRQ_TIME_ACCOUNTING` the kernel charges
//! the receive path of loopback to the sender. This is the same for every server.
//!
//! Other systems than Linux report only the total CPU time and the resident memory of a process. A benchmark that needs
//! more fails there, and says so.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dovetail_backends::sys::{IS_PORTABLE, clock, process as system};

use crate::load::Fields;

/// The length of a clock tick in `/proc`, which has 100 ticks per second on every Linux.
pub(super) const TICK_S: f64 = 0.01;

/// With fewer ticks than this, the split into user and system time could be off by a third of the whole.
const FEWEST_TICKS: f64 = 10.0;

/// Fails in a build that cannot read `/proc`.
fn require_proc() -> Result<()> {
    ensure!(
        !IS_PORTABLE,
        "this benchmark needs Linux, because it reads /proc"
    );
    Ok(())
}

/// A process of this machine, by its id. Its values can be read until it ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Process(pub(crate) u32);

/// The resources that a process has used. Times are in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Usage {
    /// CPU time of all threads and child processes, whether they still run or have ended.
    pub(crate) cpu: f64,
    /// The part of `cpu` that the main thread has used.
    pub(crate) main_thread: f64,
    /// The part of `cpu` in user mode, as the kernel has sampled it. See [`Self::split`].
    pub(crate) user: f64,
    /// The part of `cpu` in kernel mode, as the kernel has sampled it.
    pub(crate) system: f64,
    /// The part of `cpu` that child processes have used.
    pub(crate) children: f64,
    /// How often a thread went to sleep voluntarily.
    pub(crate) sleeps: f64,
}

/// An estimate of the CPU time in each mode, in seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Split {
    pub(crate) user: f64,
    pub(crate) system: f64,
    /// How far off both can be, with a confidence of about 95 %.
    pub(crate) margin: f64,
}

impl Usage {
    /// Splits the CPU time by mode. `None` if it is too short for that.
    ///
    /// Most kernels only sample the mode at each clock tick. The standard error of a share of n samples is at most
    /// 0.5 / sqrt(n), and the margin is twice that.
    pub(crate) fn split(self) -> Option<Split> {
        let sampled = self.user + self.system;
        let ticks = (sampled / TICK_S).round();
        (ticks >= FEWEST_TICKS).then(|| Split {
            user: self.cpu * self.user / sampled,
            system: self.cpu * self.system / sampled,
            margin: self.cpu / ticks.sqrt(),
        })
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            cpu: self.cpu + other.cpu,
            main_thread: self.main_thread + other.main_thread,
            user: self.user + other.user,
            system: self.system + other.system,
            children: self.children + other.children,
            sleeps: self.sleeps + other.sleeps,
        }
    }

    /// Returns the resources used between the `earlier` reading and this one. An unknown value (NaN) stays unknown.
    pub(crate) fn since(self, earlier: Self) -> Self {
        Self {
            cpu: (self.cpu - earlier.cpu).clamp(0.0, f64::MAX),
            main_thread: self.main_thread - earlier.main_thread,
            user: self.user - earlier.user,
            system: self.system - earlier.system,
            // The time of a child is rounded down to ticks when it ends.
            children: (self.children - earlier.children).clamp(0.0, f64::MAX),
            sleeps: (self.sleeps - earlier.sleeps).clamp(0.0, f64::MAX),
        }
    }
}

impl Process {
    pub(crate) fn current() -> Self {
        Self(std::process::id())
    }

    /// Reads the `name:value` lines of one of the process's files in `/proc`, such as `status` or `io`.
    pub(crate) fn fields_of(self, file: &str) -> Result<Fields> {
        require_proc()?;
        let path = format!("/proc/{}/{file}", self.0);
        let text = fs::read_to_string(&path).with_context(|| format!("reading {path}"))?;
        Ok(Fields(text))
    }

    /// The resources that the process and its children have used since its start.
    pub(crate) fn usage(self) -> Result<Usage> {
        if IS_PORTABLE {
            return self.cpu_time_only();
        }

        let mut usage = self.times_with_children()?;
        for (id, times) in self.threads()? {
            if id == self.0 {
                usage.main_thread = times.run_ns as f64 / 1e9;
            }
            // The thread may have ended meanwhile.
            if let Ok(status) = self.fields_of(&format!("task/{id}/status")) {
                usage.sleeps += status.integer("voluntary_ctxt_switches")? as f64;
            }
        }
        Ok(usage)
    }

    /// The CPU times of the process and of all its descendants.
    fn times_with_children(self) -> Result<Usage> {
        loop {
            let [user, system, ended_user, ended_system] = self.ticked_times()?;
            let mut usage = Usage {
                user: user + ended_user,
                system: system + ended_system,
                children: ended_user + ended_system,
                ..Usage::default()
            };

            // On a kernel that does not list children, each counts only when it has ended.
            for child in self.children().unwrap_or_default() {
                let running = Self(child).times_with_children().unwrap_or_default();
                usage.user += running.user;
                usage.system += running.system;
                usage.children += running.cpu;
            }
            usage.cpu = self.cpu_of_threads()? + usage.children;

            // A child that has ended in between may be in neither sum.
            if self.ticked_times()?.ends_with(&[ended_user, ended_system]) {
                return Ok(usage);
            }
        }
    }

    /// The user and system time of the process, and then those of the children that it has waited for.
    fn ticked_times(self) -> Result<[f64; 4]> {
        times_in(&self.fields_of("stat")?.0).context("stat has no times")
    }

    fn cpu_of_threads(self) -> Result<f64> {
        let micros = system::cpu_time_of(self.0).context("the process has ended")?;
        Ok(micros.0 as f64 / 1e6)
    }

    /// The usage with only the CPU time of the process's own threads. All other values are unknown.
    fn cpu_time_only(self) -> Result<Usage> {
        Ok(Usage {
            cpu: self.cpu_of_threads()?,
            main_thread: f64::NAN,
            user: f64::NAN,
            system: f64::NAN,
            children: f64::NAN,
            sleeps: f64::NAN,
        })
    }

    /// Runs `work`. Returns its result, and the resources that the process has used meanwhile.
    pub(crate) fn usage_during<T>(self, work: impl FnOnce() -> Result<T>) -> Result<(T, Usage)> {
        let before = self.usage()?;
        let result = work()?;
        Ok((result, self.usage()?.since(before)))
    }

    /// The run and wait times of all threads, by thread id.
    pub(crate) fn threads(self) -> Result<BTreeMap<u32, ThreadTimes>> {
        require_proc()?;
        let mut threads = BTreeMap::new();
        for task in fs::read_dir(format!("/proc/{}/task", self.0))? {
            let id = task?.file_name().to_string_lossy().parse()?;
            // Skip threads that ended since the directory was read.
            if let Ok(times) = self.clock_of(id).and_then(|clock| clock.times()) {
                threads.insert(id, times);
            }
        }
        Ok(threads)
    }

    /// Opens the `schedstat` file of the thread that has used the most CPU time so far.
    pub(crate) fn busiest_thread(self) -> Result<ThreadClock> {
        let threads = self.threads()?.into_iter();
        let busiest = threads.max_by_key(|(_, times)| times.run_ns);
        self.clock_of(busiest.context("the process has no threads")?.0)
    }

    fn clock_of(self, thread: u32) -> Result<ThreadClock> {
        let path = format!("/proc/{}/task/{thread}/schedstat", self.0);
        Ok(ThreadClock::Schedstat(File::open(path)?))
    }

    pub(crate) fn resident_bytes(self) -> Result<u64> {
        system::resident_bytes_of(self.0).context("the process has ended")
    }

    /// The largest resident set since the start or since [`Self::reset_peak`], in bytes.
    pub(crate) fn peak_resident_bytes(self) -> Result<u64> {
        Ok(1024 * self.fields_of("status")?.integer("VmHWM")?)
    }

    /// Makes the kernel forget the largest resident set so far.
    pub(crate) fn reset_peak(self) -> Result<()> {
        require_proc()?;
        let path = format!("/proc/{}/clear_refs", self.0);
        fs::write(&path, "5").with_context(|| format!("writing {path}"))
    }

    /// The resident set of the process plus the private pages of its children (copied on write, or newly allocated).
    /// Counting private pages makes the kernel walk all pages. That is done only for the children: in the server it
    /// would stall the clients.
    pub(crate) fn bytes_with_children(self) -> Result<u64> {
        // A child may end before it is read.
        let children = self.children()?.into_iter();
        let private = children.filter_map(|child| Self(child).private_bytes().ok());
        Ok(self.resident_bytes()? + private.sum::<u64>())
    }

    fn private_bytes(self) -> Result<u64> {
        let pages = self.fields_of("smaps_rollup")?;
        Ok(1024 * (pages.integer("Private_Clean")? + pages.integer("Private_Dirty")?))
    }

    /// The ids of the children, from the list that each thread has in `/proc`. A search among all processes would
    /// take milliseconds on the core where the clients measure their latency.
    fn children(self) -> Result<Vec<u32>> {
        let mut found = Vec::new();
        for thread in self.threads()?.into_keys() {
            match self.fields_of(&format!("task/{thread}/children")) {
                Ok(list) => found.extend(list.0.split_whitespace().flat_map(str::parse::<u32>)),
                // Some kernels do not list a thread's children in `/proc`.
                Err(error) if thread == self.0 => return Err(error),
                // Another thread may have ended.
                Err(_) => {}
            }
        }
        Ok(found)
    }
}

/// Parses the four CPU times in fields 14 to 17 of `stat`, in seconds. Field 3 follows the last parenthesis;
/// counting starts there, because the process name before it may contain anything.
fn times_in(stat: &str) -> Option<[f64; 4]> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(14 - 3);
    let mut seconds = || Some(TICK_S * fields.next()?.parse::<f64>().ok()?);
    Some([seconds()?, seconds()?, seconds()?, seconds()?])
}

/// How long a thread ran, and how long it was ready to run but had no core, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ThreadTimes {
    /// The time on a core. For a running thread the kernel updates it only at clock ticks.
    pub(crate) run_ns: u64,
    /// The time in which the thread was ready to run but had no core.
    pub(crate) wait_ns: u64,
}

impl ThreadTimes {
    /// Returns the run and wait time between the `earlier` reading and this one.
    pub(crate) const fn since(self, earlier: Self) -> Self {
        Self {
            run_ns: self.run_ns.saturating_sub(earlier.run_ns),
            wait_ns: self.wait_ns.saturating_sub(earlier.wait_ns),
        }
    }
}

/// The source of the times of one thread.
#[derive(Debug)]
pub(crate) enum ThreadClock {
    /// Its `schedstat`. The file stays open, so that reading is cheap.
    Schedstat(File),
    /// The CPU clock of the calling thread. Waits for a core are unknown, so they stay part of each latency.
    CallingThread,
}

impl ThreadClock {
    /// The clock of the calling thread. Only that thread may read it.
    pub(crate) fn of_this_thread() -> Result<Self> {
        if IS_PORTABLE {
            return Ok(Self::CallingThread);
        }
        Ok(Self::Schedstat(File::open("/proc/thread-self/schedstat")?))
    }

    /// Reads how long the thread has run, and has waited for a core, since its start.
    pub(crate) fn times(&self) -> Result<ThreadTimes> {
        let Self::Schedstat(file) = self else {
            let run_ns = clock::thread_time().0 * 1_000;
            return Ok(ThreadTimes { run_ns, wait_ns: 0 });
        };

        let mut text = [0; 96];
        let length = file.read_at(&mut text, 0)?;
        let mut fields = std::str::from_utf8(&text[..length])?.split(' ');
        let mut number = || {
            let field = fields.next().unwrap_or_default();
            field.parse().context("schedstat has no times")
        };
        Ok(ThreadTimes {
            run_ns: number()?,
            wait_ns: number()?,
        })
    }
}

/// CPU time of the calling thread, in nanoseconds. The thread sleeps briefly, so that the kernel updates the value.
pub(crate) fn thread_cpu_ns() -> u64 {
    thread::sleep(Duration::from_micros(100));
    let times = ThreadClock::of_this_thread().and_then(|clock| clock.times());
    times.unwrap_or_default().run_ns
}

/// Runs `work`. Returns its result, and the CPU time that the calling thread has used for it, in nanoseconds.
pub(crate) fn timed<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let before = thread_cpu_ns();
    let result = work();
    (result, thread_cpu_ns().saturating_sub(before) as f64)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::{Command, Stdio};

    use super::*;
    use crate::load::wait_until;

    #[test]
    fn times_are_found_after_a_name_with_parentheses_and_spaces() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194560 100 0 0 0 100 200 400 800 20 0 1 0 12 0 0";
        assert_eq!(times_in(stat), Some([1.0, 2.0, 4.0, 8.0]));
        assert_eq!(times_in("7 (x) S 1"), None);
    }

    #[test]
    fn values_of_this_process_can_be_read() {
        let own = Process::current();
        assert!(thread_cpu_ns() > 0 && own.usage().unwrap().cpu > 0.0);
        assert!(own.busiest_thread().is_ok());
        assert!(own.resident_bytes().unwrap() > 4096);
        assert!(own.fields_of("io").unwrap().integer("write_bytes").is_ok());
    }

    #[test]
    fn child_counts_while_it_runs_and_after_it_has_ended() {
        const BUSY_S: f64 = 0.1;
        let timeout = Duration::from_secs(120);
        // The shell only waits. Its child is busy until the shell reads a line, or the end of its input.
        let script = "while :; do :; done & read line; kill $!; wait; read line";
        let mut shell = Command::new("sh")
            .args(["-c", script])
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let process = Process(shell.id());

        let is_counted = || Ok(process.usage()?.children >= BUSY_S);
        wait_until(timeout, "the running child does not count", is_counted).unwrap();
        assert!(process.usage().unwrap().cpu >= BUSY_S - 2.0 * TICK_S);

        writeln!(shell.stdin.as_ref().unwrap()).unwrap();
        let has_ended = || Ok(process.children()?.is_empty());
        wait_until(timeout, "the child does not end", has_ended).unwrap();
        assert!(process.usage().unwrap().cpu >= BUSY_S - 2.0 * TICK_S);
        shell.wait().unwrap();
    }

    #[test]
    fn thread_counts_after_it_has_ended() {
        let spin = || while clock::thread_time().0 < 50_000 {};
        let before = Process::current().cpu_of_threads().unwrap();
        thread::spawn(spin).join().unwrap();
        assert!(Process::current().usage().unwrap().cpu - before > 0.049);
    }

    #[test]
    fn split_has_a_margin_and_needs_enough_ticks() {
        let usage = |cpu: f64| Usage {
            cpu,
            user: 0.25 * cpu,
            system: 0.75 * cpu,
            ..Usage::default()
        };
        let expected = Split {
            user: 1.0,
            system: 3.0,
            margin: 0.2,
        };
        assert_eq!(usage(4.0).split(), Some(expected));
        assert_eq!(usage(0.04).split(), None);
        assert_eq!(usage(f64::NAN).split(), None);
    }

    #[test]
    fn memory_of_a_child_is_included() {
        let own = Process::current();
        let mut cat = Command::new("cat")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let private = Process(cat.id()).private_bytes().unwrap();
        assert!(own.children().unwrap().contains(&cat.id()));
        assert!(private > 0 && own.bytes_with_children().unwrap() > private);
        drop(cat.stdin.take());
        cat.wait().unwrap();
        assert!(!own.children().unwrap().contains(&cat.id()));
    }
}
