//! The timeline: the simulator records faults, commands and replies, so that a failed test can show what led to it.

use dovetail_base::Micros;
use dovetail_seam::log_event::LogEvent;
use std::collections::VecDeque;
use std::net::SocketAddr;

/// The timeline keeps its last lines, and so does the verbose one.
const LINES_MAX: usize = 2_000;
const VERBOSE_LINES_MAX: usize = 20_000;

/// When several machines report the same news within this time, the short timeline has only the first report.
const ECHO_TIME: Micros = Micros::from_millis(100);
/// The length of a node ID in a cluster.
const NODE_ID_LEN: usize = 40;

/// The events of the servers' logs that an application can notice.
const NOTABLE: &[&str] = &[
    "role-changed",
    "failover-started",
    "failover-aborted",
    "quorum-problem",
    "restart-fenced",
    "script-blocks",
    "cluster-node-failed",
    "cluster-state",
    "cluster-role",
    "cluster-failover",
    "+odown",
    "+elected-leader",
    "+promoted-slave",
    "+switch-master",
    "+convert-to-slave",
    "+tilt",
    "-tilt",
];

/// The lines of one timeline.
#[derive(Debug, Default)]
struct Lines {
    kept: VecDeque<String>,
    dropped: u64,
}

impl Lines {
    fn push(&mut self, time: Micros, actor: &str, text: &str, most: usize) {
        if self.kept.len() == most {
            self.kept.pop_front();
            self.dropped += 1;
        }
        let (secs, micros) = (time.as_secs(), time.0 % 1_000_000);
        let line = format!("{secs:4}.{micros:06}  {actor:<10} {text}\n");
        self.kept.push_back(line);
    }

    fn render(&self) -> String {
        let mut text = match self.dropped {
            0 => String::new(),
            dropped => format!("({dropped} earlier lines are left out)\n"),
        };
        text.extend(self.kept.iter().map(String::as_str));
        text
    }
}

/// The timeline in its short and its verbose form.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    short: Lines,
    verbose: Lines,
    /// The name of the machine at each address.
    names: Vec<(SocketAddr, String)>,
    /// The hearsay of the last [`ECHO_TIME`].
    recent: Vec<(Micros, String)>,
    /// A topology is being set up. The roles that its servers take meanwhile are no news.
    pub(crate) is_setting_up: bool,
}

impl Timeline {
    /// From now on, the short form has `name` where a log has `address`.
    pub(crate) fn set_name(&mut self, address: SocketAddr, name: &str) {
        self.names.push((address, name.to_owned()));
    }

    /// Adds a line to both forms.
    pub(crate) fn note(&mut self, time: Micros, actor: &str, text: &str) {
        self.short.push(time, actor, text, LINES_MAX);
        self.detail(time, actor, text);
    }

    /// Adds a line to the verbose form only.
    pub(crate) fn detail(&mut self, time: Micros, actor: &str, text: &str) {
        self.verbose.push(time, actor, text, VERBOSE_LINES_MAX);
    }

    /// Adds a line of a server's log.
    pub(crate) fn log(&mut self, time: Micros, actor: &str, event: LogEvent, line: &str) {
        self.detail(time, actor, line);

        let is_notable = NOTABLE.contains(&event.name) || event.name.starts_with("-failover-abort");
        if !is_notable || self.is_setting_up {
            return;
        }

        let news = reword(&self.with_names(abridge(line)));
        if is_hearsay(event, line) {
            self.recent
                .retain(|(since, _)| time.minus(*since) < ECHO_TIME);
            if self.recent.iter().any(|(_, earlier)| *earlier == news) {
                return;
            }
            self.recent.push((time, news.clone()));
        }
        self.short.push(time, actor, &news, LINES_MAX);
    }

    /// Replaces addresses by names, in each of the forms that the logs use.
    fn with_names(&self, mut line: String) -> String {
        for (address, name) in &self.names {
            line = line
                .replace(&format!("Node ({address})"), name)
                .replace(&address.to_string(), name)
                .replace(&format!("{} {}", address.ip(), address.port()), name);
        }
        line
    }

    pub(crate) fn short(&self) -> String {
        self.short.render()
    }

    pub(crate) fn verbose(&self) -> String {
        self.verbose.render()
    }
}

/// Whether a line is about another machine or the whole cluster, so that all machines may log it.
fn is_hearsay(event: LogEvent, line: &str) -> bool {
    line.starts_with("Node ") || ["cluster-state", "+odown", "+switch-master"].contains(&event.name)
}

/// A line of a log without node IDs, and without the details of the client that has asked for a change.
fn abridge(line: &str) -> String {
    let line = line.split(" (user request from").next().unwrap_or(line);
    let is_id =
        |word: &str| word.len() == NODE_ID_LEN && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let words: Vec<&str> = line.split(' ').filter(|word| !is_id(word)).collect();
    words.join(" ")
}

/// Says in plain words what a line in the jargon of Redis means. It keeps the name of a sentinel's event, so that readers can look it up.
fn reword(line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    match words[..] {
        ["MASTER", "MODE", "enabled"] => "becomes a primary".to_owned(),
        ["REPLICAOF", primary, "enabled"] => format!("becomes a replica of {primary}"),
        [event @ "+odown", _, _, old, ..] => {
            format!("has enough reports that {old} is down ({event})")
        }
        [event @ "+elected-leader", _, _, old] => format!("leads the failover of {old} ({event})"),
        [event @ "+promoted-slave", _, new, ..] => format!("has promoted {new} ({event})"),
        [event @ "+switch-master", _, old, new] => {
            format!("announces that {new} replaces {old} ({event})")
        }
        [event @ "+convert-to-slave", _, old, ..] => {
            format!("turns {old} into a replica ({event})")
        }
        _ => line.to_owned(),
    }
}
