//! Runs notification and reconfiguration scripts in the background: a few at a time, and again if they
//! fail.

use crate::host::{ScriptEnd, SentinelHost};
use crate::timers::Timers;
use dovetail_base::Micros;
use dovetail_seam::log_event::{self, LogEvent};
use std::collections::VecDeque;

/// The largest number of scripts that run at the same time.
const RUNNING_MAX: usize = 16;
/// The largest number of running and waiting scripts. When it is reached, the oldest waiting one is
/// dropped.
const QUEUED_MAX: usize = 256;
/// How many times a failing script runs at most.
const RUNS_MAX: u32 = 10;
/// The signal number that an event reports for a script that could not be started.
const START_FAILED_SIGNAL: u32 = 99;

/// A script that runs or waits.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) path: String,
    pub(crate) arguments: Vec<String>,
    /// The process id of the script and when it was started, while it runs.
    pub(crate) running: Option<(u32, Micros)>,
    /// The earliest time of the next run.
    pub(crate) due_at: Micros,
    /// The number of finished runs.
    pub(crate) runs: u32,
}

/// The scripts that are running or waiting, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    pub(crate) jobs: VecDeque<Job>,
}

/// A list of events about scripts for the caller to emit, each with its message text.
type Events = Vec<(LogEvent, String)>;

impl Scripts {
    /// The number of running scripts.
    pub(crate) fn running(&self) -> usize {
        self.jobs.iter().filter(|job| job.running.is_some()).count()
    }

    /// Adds a script to the queue.
    pub(crate) fn queue(&mut self, path: &str, arguments: Vec<String>, now: Micros) {
        if self.jobs.len() >= QUEUED_MAX
            && let Some(oldest) = self.jobs.iter().position(|job| job.running.is_none())
        {
            self.jobs.remove(oldest);
        }
        self.jobs.push_back(Job {
            path: path.to_owned(),
            arguments,
            running: None,
            due_at: now,
            runs: 0,
        });
    }

    /// Handles scripts that have ended, kills those that take too long, and starts waiting ones.
    pub(crate) fn update(
        &mut self,
        host: &mut dyn SentinelHost,
        timers: &Timers,
        now: Micros,
    ) -> Events {
        let mut events = Events::new();
        if self.jobs.is_empty() {
            return events;
        }

        for (pid, end) in host.script_ends() {
            self.on_end(pid, end, timers, now, &mut events);
        }

        for job in &self.jobs {
            if let Some((pid, since)) = job.running
                && now.minus(since) > timers.script_runtime
            {
                let text = format!("{} {pid}", job.path);
                events.push((log_event::MINUS_SCRIPT_TIMEOUT, text));
                host.kill_script(pid);
            }
        }

        let is_due = |job: &Job| job.running.is_none() && job.due_at <= now;
        while self.running() < RUNNING_MAX
            && let Some(index) = self.jobs.iter().position(is_due)
        {
            let job = &mut self.jobs[index];
            match host.run_script(&job.path, &job.arguments) {
                Ok(pid) => {
                    job.running = Some((pid, now));
                    events.push((log_event::PLUS_SCRIPT_CHILD, pid.to_string()));
                }
                Err(why) => {
                    // The text has the path, a signal and an exit code.
                    let text = format!("{} {START_FAILED_SIGNAL} 0 ({why})", job.path);
                    events.push((log_event::MINUS_SCRIPT_ERROR, text));
                    self.retry_or_drop(index, timers, now);
                }
            }
        }
        events
    }

    /// Logs the end of the script with the process id `pid`, and removes its job or retries it.
    fn on_end(
        &mut self,
        pid: u32,
        end: ScriptEnd,
        timers: &Timers,
        now: Micros,
        events: &mut Events,
    ) {
        let (code, signal) = match end {
            ScriptEnd::Exit(code) => (code, 0),
            ScriptEnd::Signal(signal) => (0, signal),
        };
        let text = format!("{pid} {code} {signal}");
        events.push((log_event::MINUS_SCRIPT_CHILD, text));

        let has_pid = |job: &Job| job.running.is_some_and(|(running, _)| running == pid);
        let Some(index) = self.jobs.iter().position(has_pid) else {
            return;
        };
        // Run the script again if it exited with code 1 or was killed by a signal.
        if matches!(end, ScriptEnd::Exit(1) | ScriptEnd::Signal(_)) {
            self.retry_or_drop(index, timers, now);
        } else if let Some(job) = self.jobs.remove(index)
            && code != 0
        {
            let text = format!("{} {signal} {code}", job.path);
            events.push((log_event::MINUS_SCRIPT_ERROR, text));
        }
    }

    /// Schedules another run of the script at this position, or drops it after `RUNS_MAX` runs.
    fn retry_or_drop(&mut self, at: usize, timers: &Timers, now: Micros) {
        let job = &mut self.jobs[at];
        job.running = None;
        job.runs += 1;
        job.due_at = now.plus(timers.script_retry.times(1 << (job.runs - 1)));
        if job.runs >= RUNS_MAX {
            self.jobs.remove(at);
        }
    }
}
