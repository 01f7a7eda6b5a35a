//! The list of active alerts, and the counters that some checks need.
//!
//! `alerts` checks once a second which conditions hold. Code that shows the list only reads it.

use super::table::ALERTS;
use crate::replication::LoginRefusal;
use dovetail_base::Micros;
use dovetail_command::module::report::AlertType;
use std::collections::VecDeque;
use std::fmt;

/// The time between two checks of all conditions.
const PERIOD: Micros = Micros::from_secs(1);
/// How many checks, one per second, make up the "last minute" over which the growth of counters is measured.
const RECENT: usize = 60;

/// A problem that exists now and that an operator should look at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Alert {
    /// Its name, which never changes, because alerting rules use it.
    pub(crate) name: &'static str,
    /// The message for operators: the problem and the numbers that show it.
    pub(crate) text: String,
    /// See [`AlertType::remedy`].
    pub(crate) remedy: &'static str,
}

impl Alert {
    pub(super) fn new(alert: &AlertType, text: &str) -> Self {
        Self {
            name: alert.name,
            // The text may end with another component's error, which may be a sentence.
            text: text.trim_end_matches('.').to_owned(),
            remedy: alert.remedy,
        }
    }
}

/// The problem and its remedy as plain text.
impl fmt::Display for Alert {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remedy = self.remedy.replace('`', "");
        write!(out, "{}. What to do: {remedy}", self.text)
    }
}

/// A login to a primary that has failed.
#[derive(Debug)]
pub(super) struct FailedLogin {
    /// The primary's host and port.
    pub(super) server: String,
    pub(super) refusal: LoginRefusal,
    at: Micros,
}

/// The problems that exist now and that an operator should look at, the most severe first.
#[derive(Debug, Default)]
pub(crate) struct Alerts {
    present: Vec<Alert>,
    /// The names of the conditions of modules.
    module_names: Vec<&'static str>,
    next_check: Micros,
    /// The counters at each check of the last minute.
    history: VecDeque<Counters>,
    /// It is kept here because it must outlive the role: a FAILOVER whose login fails makes the server a primary again.
    failed_login: Option<FailedLogin>,
}

/// A sample of the server's counters. The checks compare two samples to find what happened in the last minute.
/// The fields are copies of the statistics with these names.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counters {
    pub(super) at: Micros,
    pub(super) excess_memory: u64,
    pub(super) out_of_memory: u64,
    pub(super) rejected_connections: u64,
    pub(super) ack_timeouts: u64,
    pub(super) ended_clients: u64,
    pub(super) delayed_writes: u64,
    pub(super) busy_us: u64,
    pub(super) cold_read_errors: u64,
    pub(super) cold_write_failures: u64,
    /// The waits of clients for the store for cold values: how many have begun, how many still run, and their time.
    pub(super) cold_waits: u64,
    pub(super) cold_waits_running: u64,
    pub(super) cold_wait_us: u64,
    pub(super) blocking_read_us: u64,
    pub(super) cpu_wait: Micros,
}

impl Alerts {
    /// The problems that exist now, the most severe first.
    #[must_use]
    pub(crate) fn present(&self) -> &[Alert] {
        &self.present
    }

    /// The names of all conditions, whether they hold or not.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        let own = ALERTS.iter().map(|row| row.alert.name);
        own.chain(self.module_names.iter().copied())
    }

    /// The counters of the checks of the last minute, the newest first.
    pub(super) fn newest_counters(&self) -> impl Iterator<Item = &Counters> {
        self.history.iter().rev()
    }

    /// Notes that the primary `server` has refused this server's login.
    pub(crate) fn note_failed_login(&mut self, server: String, refusal: LoginRefusal, at: Micros) {
        self.failed_login = Some(FailedLogin {
            server,
            refusal,
            at,
        });
    }

    /// Notes that a primary has accepted this server as its replica.
    pub(crate) fn note_successful_login(&mut self) {
        self.failed_login = None;
    }

    /// The last login to a primary, if it has failed within the last minute.
    pub(super) fn recent_failed_login(&self, now: Micros) -> Option<&FailedLogin> {
        let is_recent = |login: &&FailedLogin| now.minus(login.at) < PERIOD.times(RECENT as u64);
        self.failed_login.as_ref().filter(is_recent)
    }

    /// Whether it is time to check the conditions again.
    #[must_use]
    pub(crate) fn is_due(&self, now: Micros) -> bool {
        now >= self.next_check
    }

    /// Begins a check with the present counters. Returns the counters of a minute ago.
    pub(super) fn begin_check(&mut self, now: Counters) -> Counters {
        self.next_check = now.at.plus(PERIOD);
        let before = *self.history.front().unwrap_or(&now);
        self.history.push_back(now);
        if self.history.len() > RECENT {
            self.history.pop_front();
        }
        before
    }

    /// Stores the problems that a check has found. Returns those of the check before it.
    pub(super) fn end_check(
        &mut self,
        present: Vec<Alert>,
        module_names: Vec<&'static str>,
    ) -> Vec<Alert> {
        self.module_names = module_names;
        std::mem::replace(&mut self.present, present)
    }
}
