//! Runs notification and reconfiguration scripts in the background: a few at a time, and again if they
//! fail.

use crate::address::Address;
use crate::host::ScriptEnd;
use crate::primary::PrimaryId;
use crate::sentinel::Sentinel;
use dovetail_base::Micros;
use dovetail_seam::log_event;
use std::collections::VecDeque;

/// The largest number of scripts that run at the same time.
const RUNNING_MAX: usize = 16;
/// The largest number of running and waiting scripts. When it is reached, the oldest waiting one is
/// dropped.
const QUEUED_MAX: usize = 256;
/// How many times a failing script runs at most.
const RUNS_MAX: u32 = 10;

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

/// All scripts, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    pub(crate) jobs: VecDeque<Job>,
}

impl Scripts {
    /// The number of running scripts.
    pub(crate) fn running(&self) -> usize {
        self.jobs.iter().filter(|job| job.running.is_some()).count()
    }
}

impl Sentinel {
    /// Queues the client-reconfig-script with the old and the new address.
    pub(crate) fn queue_reconfig_script(&mut self, id: PrimaryId, part: &str, to: &Address) {
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let Some(path) = primary.settings.reconfig_script.clone() else {
            return;
        };
        let from = &primary.node.address;
        let arguments = vec![
            primary.name.clone(),
            part.to_owned(),
            "start".to_owned(),
            self.announced_host(from),
            from.port.to_string(),
            self.announced_host(to),
            to.port.to_string(),
        ];
        self.queue_script(path, arguments);
    }

    /// Adds a script to the queue.
    pub(crate) fn queue_script(&mut self, path: String, arguments: Vec<String>) {
        let jobs = &mut self.scripts.jobs;
        if jobs.len() >= QUEUED_MAX
            && let Some(oldest) = jobs.iter().position(|job| job.running.is_none())
        {
            jobs.remove(oldest);
        }
        let job = Job {
            path,
            arguments,
            running: None,
            due_at: self.now.monotonic,
            runs: 0,
        };
        jobs.push_back(job);
    }

    /// Handles scripts that have ended, kills those that take too long, and starts waiting ones.
    pub(crate) fn update_scripts(&mut self) {
        if self.scripts.jobs.is_empty() {
            return;
        }
        for (pid, end) in self.host.script_ends() {
            self.on_script_end(pid, end);
        }
        let (now, limit) = (self.time(), self.timers.script_runtime);
        let running = self
            .scripts
            .jobs
            .iter()
            .filter_map(|job| Some((job.running?, &job.path)));
        let late = running.filter(|((_, since), _)| now.minus(*since) > limit);
        for (pid, path) in late
            .map(|((pid, _), path)| (pid, path.clone()))
            .collect::<Vec<_>>()
        {
            self.emit_event(
                log_event::MINUS_SCRIPT_TIMEOUT,
                None,
                &format!("{path} {pid}"),
            );
            self.host.kill_script(pid);
        }
        self.start_scripts();
    }

    fn start_scripts(&mut self) {
        let now = self.time();
        while self.scripts.running() < RUNNING_MAX {
            let is_due = |job: &&mut Job| job.running.is_none() && job.due_at <= now;
            let Some(job) = self.scripts.jobs.iter_mut().find(is_due) else {
                return;
            };
            match self.host.run_script(&job.path, &job.arguments) {
                Ok(pid) => {
                    job.running = Some((pid, now));
                    self.emit_event(log_event::PLUS_SCRIPT_CHILD, None, &pid.to_string());
                }
                Err(why) => {
                    let path = job.path.clone();
                    self.retry_or_drop(|job| job.running.is_none() && job.due_at <= now);
                    let text = format!("{path} 99 0 ({why})");
                    self.emit_event(log_event::MINUS_SCRIPT_ERROR, None, &text);
                }
            }
        }
    }

    fn on_script_end(&mut self, pid: u32, end: ScriptEnd) {
        let (code, signal) = match end {
            ScriptEnd::Exit(code) => (code, 0),
            ScriptEnd::Signal(signal) => (0, signal),
        };
        let text = format!("{pid} {code} {signal}");
        self.emit_event(log_event::MINUS_SCRIPT_CHILD, None, &text);
        let is_it = |job: &Job| job.running.is_some_and(|(running, _)| running == pid);
        let Some(at) = self.scripts.jobs.iter().position(is_it) else {
            return;
        };
        // Exit code 1 asks for another run. A killed script runs again, too.
        if matches!(end, ScriptEnd::Exit(1) | ScriptEnd::Signal(_)) {
            self.retry_or_drop(is_it);
            return;
        }
        let job = self.scripts.jobs.remove(at);
        if let Some(job) = job.filter(|_| code != 0) {
            let text = format!("{} {signal} {code}", job.path);
            self.emit_event(log_event::MINUS_SCRIPT_ERROR, None, &text);
        }
    }

    /// Schedules another run of the first matching script, or drops it after `RUNS_MAX` runs.
    fn retry_or_drop(&mut self, is_it: impl Fn(&Job) -> bool) {
        let Some(at) = self.scripts.jobs.iter().position(is_it) else {
            return;
        };
        let job = &mut self.scripts.jobs[at];
        job.running = None;
        job.runs += 1;
        let delay = self
            .timers
            .script_retry
            .0
            .saturating_mul(1 << job.runs.min(20) >> 1);
        job.due_at = self.now.monotonic.plus(Micros(delay));
        if job.runs >= RUNS_MAX {
            self.scripts.jobs.remove(at);
        }
    }
}
