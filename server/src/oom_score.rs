//! The OOM score of the process (`oom-score-adj`). When memory runs out, the kernel kills the process with the highest one.

use crate::config_file::reason;
use dovetail_backends::sys::{IS_PORTABLE, NEEDS_LINUX};
use dovetail_config::{Config, OomScoreAdj};
use std::fs;

const FILE: &str = "/proc/self/oom_score_adj";
/// The lowest and the highest score that the kernel accepts.
const LIMITS: (i32, i32) = (-1000, 1000);

/// The role of a process, which selects its out-of-memory score. The order is that of `oom-score-adj-values`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Process {
    Primary = 0,
    Replica = 1,
    /// A child process that saves the dataset.
    Child = 2,
}

/// Remembers the score that this process had before the server first changed it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OomScore {
    before: Option<i32>,
}

impl OomScore {
    /// Sets the score that `config` gives to `process`. With `oom-score-adj no`, restores the original score.
    ///
    /// # Errors
    /// The error text of the system. Only a privileged process may lower its score.
    pub(crate) fn apply(&mut self, config: &Config, process: Process) -> Result<(), String> {
        let is_on = config.process.oom_score_adj != OomScoreAdj::No;
        let before = match self.before {
            Some(before) => before,
            None if is_on => read()?,
            None => return Ok(()),
        };
        let score = wanted(config, process, before).unwrap_or(before);
        fs::write(FILE, score.to_string()).map_err(|error| reason(&error))?;
        self.before = is_on.then_some(before);
        Ok(())
    }

    /// Sets the score of a child process; the child itself calls this. It works with any score, so a failure is ignored.
    ///
    /// Unless the operator has chosen a score, a child that `is_expendable` gets the highest: its save can begin again, whereas
    /// the server would lose its data.
    pub(crate) fn apply_to_child(self, config: &Config, is_expendable: bool) {
        let chosen = self
            .before
            .and_then(|before| wanted(config, Process::Child, before));
        if let Some(score) = chosen.or(is_expendable.then_some(LIMITS.1)) {
            let _ignored = fs::write(FILE, score.to_string());
        }
    }
}

/// Computes the out-of-memory score for `process` from its original score `before`; `None` with `oom-score-adj no`.
fn wanted(config: &Config, process: Process, before: i32) -> Option<i32> {
    let value = config.process.oom_score_adj_values.0[process as usize];
    let score = match config.process.oom_score_adj {
        OomScoreAdj::No => return None,
        OomScoreAdj::Yes | OomScoreAdj::Relative => before.saturating_add(value),
        OomScoreAdj::Absolute => value,
    };
    Some(score.clamp(LIMITS.0, LIMITS.1))
}

fn read() -> Result<i32, String> {
    if IS_PORTABLE {
        return Err(NEEDS_LINUX.to_string());
    }
    let text = fs::read_to_string(FILE).map_err(|error| reason(&error))?;
    let score = text.trim().parse();
    score.map_err(|_| format!("{FILE} has no number"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_config::OomScores;

    #[test]
    fn score_depends_on_the_setting_and_the_role() {
        let mut config = Config::default();
        config.process.oom_score_adj_values = OomScores([10, -20, 1500]);
        assert_eq!(wanted(&config, Process::Primary, 5), None);
        config.process.oom_score_adj = OomScoreAdj::Relative;
        assert_eq!(wanted(&config, Process::Primary, 5), Some(15));
        assert_eq!(wanted(&config, Process::Replica, 5), Some(-15));
        config.process.oom_score_adj = OomScoreAdj::Absolute;
        assert_eq!(wanted(&config, Process::Primary, 5), Some(10));
        assert_eq!(wanted(&config, Process::Child, 5), Some(1000));
    }
}
