//! Shows the progress of a run and the time that remains: as a bar on a terminal, and as occasional lines in a pipe.

use std::io::IsTerminal as _;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

use crate::escape::for_terminal;
use crate::report::print_aside;

/// How often the bar is drawn on a terminal, and how often a line is written to a pipe.
const DRAW_EVERY: Duration = Duration::from_secs(1);
const PRINT_EVERY: Duration = Duration::from_secs(30);

/// The steps of the benchmark that is running. It is global because there is only one standard error.
static STEPS: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// Returns a counter for the next `count` steps of a benchmark. The progress of the run shows its message.
pub(crate) fn steps(count: usize) -> ProgressBar {
    let counter = ProgressBar::hidden();
    counter.set_length(count as u64);
    *current_steps() = Some(counter.clone());
    counter
}

fn current_steps() -> MutexGuard<'static, Option<ProgressBar>> {
    STEPS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes a line about the course of the run to standard error, unless that is a terminal, which keeps only the results.
pub(crate) fn log(line: &str) {
    if !std::io::stderr().is_terminal() {
        print_aside(line);
    }
}

/// Tells the user that the run will take about this many seconds.
pub(super) fn announce(seconds: f64) {
    let time = match crate::parameters::rounded_down((seconds / 60.0).round()) {
        0 | 1 if seconds < 45.0 => "half a minute".to_owned(),
        0 | 1 => "a minute".to_owned(),
        minutes => format!("{minutes} minutes"),
    };
    let line = format!("This takes about {time}. Ctrl-C shows what is known by then.");
    print_aside(&line);
}

/// The work that remains when a round begins.
#[derive(Clone, Debug)]
pub(super) enum Outlook {
    /// The run ends at a time limit.
    Until(Instant),
    /// The expected seconds of this round and of each later one, where they are known.
    Rounds {
        current: Option<f64>,
        later: Vec<Option<f64>>,
    },
}

impl Outlook {
    /// The seconds until the run ends, if the current round has taken `elapsed` seconds for the share `done` of its
    /// steps. `None` while there is nothing to estimate from.
    fn seconds_left(&self, elapsed: f64, done: f64) -> Option<f64> {
        let (current, later) = match self {
            Self::Until(end) => {
                return Some(end.saturating_duration_since(Instant::now()).as_secs_f64());
            }
            Self::Rounds { current, later } => (current, later),
        };

        // A round that has no estimate, or has outlasted it, is judged by its pace so far.
        let by_pace = (done > 0.0).then(|| elapsed / done);
        let expected = current.filter(|&seconds| seconds >= elapsed);
        let round = expected.or(by_pace).or(*current)?.max(elapsed);
        let later: f64 = later.iter().map(|seconds| seconds.unwrap_or(round)).sum();
        Some(round - elapsed + later)
    }
}

/// The display of one round. It disappears on drop.
#[derive(Debug)]
pub(super) struct Progress {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Progress {
    /// Starts the display for a round of the run that began at `run_start`.
    pub(super) fn show(label: String, run_start: Instant, outlook: Outlook) -> Self {
        log(&format!(
            "== {label}: {}",
            time_left(outlook.seconds_left(0.0, 0.0))
        ));

        *current_steps() = None;
        let (stop, stopped) = channel();
        let round_start = Instant::now();

        let thread = thread::spawn(move || {
            let style = ProgressStyle::with_template("{bar:20} {prefix}: {wide_msg}");
            let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
            let bar = ProgressBar::new(100).with_style(style).with_prefix(label);
            let is_pipe = bar.is_hidden();
            let pause = if is_pipe { PRINT_EVERY } else { DRAW_EVERY };

            loop {
                if !is_pipe {
                    let (percent, line) = status(run_start, round_start, &outlook);
                    bar.set_position(percent.into());
                    bar.set_message(for_terminal(&line));
                }
                if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
                if is_pipe {
                    let (_, line) = status(run_start, round_start, &outlook);
                    log(&format!("   {line}"));
                }
            }
            bar.finish_and_clear();
        });
        Self {
            stop,
            thread: Some(thread),
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        // Both calls fail only if the thread has panicked, and the measurements do not depend on it.
        self.stop.send(()).ok();
        if let Some(thread) = self.thread.take() {
            thread.join().ok();
        }
    }
}

/// The percentage of the run that is done, and a line with the times and the current step.
fn status(run_start: Instant, round_start: Instant, outlook: &Outlook) -> (u32, String) {
    let (done, step) = match &*current_steps() {
        Some(steps) => {
            let count = steps.length().unwrap_or(0).max(1);
            (steps.position() as f64 / count as f64, steps.message())
        }
        None => (0.0, String::new()),
    };

    let elapsed = run_start.elapsed().as_secs_f64();
    let left = outlook.seconds_left(round_start.elapsed().as_secs_f64(), done);
    let share = left.map_or(0.0, |left| elapsed / (elapsed + left).max(1.0));
    let times = format!("{} so far, {}", duration(elapsed), time_left(left));
    let percent = crate::parameters::rounded_down(100.0 * share);
    (percent, format!("{times}  {step}").trim_end().to_owned())
}

fn time_left(seconds: Option<f64>) -> String {
    match seconds {
        Some(seconds) => format!("about {} left", duration(seconds)),
        None => "time left not known yet".to_owned(),
    }
}

fn duration(seconds: f64) -> String {
    match crate::parameters::rounded_down(seconds.round()) {
        seconds @ ..60 => format!("{seconds} s"),
        seconds @ 60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        seconds => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_left_comes_from_earlier_rounds_or_else_from_the_pace() {
        let left = |current, elapsed, done| {
            let later = vec![Some(100.0), None];
            Outlook::Rounds { current, later }.seconds_left(elapsed, done)
        };
        assert_eq!(left(Some(10.0), 4.0, 0.1), Some(116.0));
        assert_eq!(left(Some(10.0), 20.0, 0.5), Some(160.0));
        assert_eq!(left(None, 5.0, 0.25), Some(135.0));
        assert_eq!(left(None, 5.0, 0.0), None);
    }

    #[test]
    fn durations_have_at_most_two_units() {
        let texts = [9.6, 75.0, 7300.0].map(duration);
        assert_eq!(texts, ["10 s", "1 min 15 s", "2 h 1 min"]);
    }
}
