//! The settings of each primary, which both the configuration file and SENTINEL SET change.

use super::{number, text};
use crate::timers::Timers;
use dovetail_base::Micros;
use dovetail_config::text::quote_if_needed;
use std::collections::BTreeMap;

/// The settings of one primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The number of sentinels that must see the primary as down.
    pub(crate) quorum: u32,
    /// `down-after-milliseconds`: the primary counts as down after this long without a valid reply.
    pub(crate) down_after: Micros,
    pub(crate) failover_timeout: Micros,
    /// How many replicas synchronize with a new primary at the same time.
    pub(crate) parallel_syncs: u32,
    pub(crate) notification_script: Option<String>,
    pub(crate) reconfig_script: Option<String>,
    pub(crate) user: Vec<u8>,
    pub(crate) password: Vec<u8>,
    /// `master-reboot-down-after-period`: a restarted primary counts as down if it sends no PONG for this long. 0 is
    /// off.
    pub(crate) reboot_down_after: Micros,
    /// The new names of renamed commands, by their original names in lower case.
    pub(crate) renamed: BTreeMap<String, String>,
}

/// The error text for a refused value.
pub(crate) type ErrorText = &'static str;

/// The number of arguments in the value of the option `name`, which is in lower case; `None` if there is no such option.
pub(crate) fn value_args(name: &str) -> Option<usize> {
    match name {
        "rename-command" => Some(2),
        "down-after-milliseconds"
        | "failover-timeout"
        | "parallel-syncs"
        | "quorum"
        | "auth-user"
        | "auth-pass"
        | "master-reboot-down-after-period"
        | "primary-reboot-down-after-period" => Some(1),
        _ => names_script(name).then_some(1),
    }
}

/// Whether the value of the option `name` is the path of a script.
pub(crate) fn names_script(name: &str) -> bool {
    matches!(name, "notification-script" | "client-reconfig-script")
}

/// The error for a line of the file with an unknown option, or with a wrong number of arguments.
pub(super) const UNKNOWN: ErrorText = "Unrecognized sentinel configuration statement.";
const SYNCS: ErrorText = "parallel-syncs must be a number of 1 or greater.";
pub(super) const QUORUM: ErrorText = "Quorum must be 1 or greater.";
const SPAN: ErrorText = "negative or zero time parameter.";

impl Settings {
    /// Creates the default settings of a primary, with the given quorum.
    pub(crate) fn new(quorum: u32, timers: &Timers) -> Self {
        Self {
            quorum,
            down_after: timers.down_after,
            failover_timeout: timers.failover_timeout,
            parallel_syncs: 1,
            notification_script: None,
            reconfig_script: None,
            user: Vec::new(),
            password: Vec::new(),
            reboot_down_after: Micros(0),
            renamed: BTreeMap::new(),
        }
    }

    /// Parses the quorum of a newly monitored primary, and returns the default settings with that quorum.
    pub(crate) fn with_quorum(arg: &[u8], timers: &Timers) -> Result<Self, ErrorText> {
        Ok(Self::new(count(arg).ok_or(QUORUM)?, timers))
    }

    /// Sets the option `name`, which is in lower case. [`value_args`] says how many `argv` it takes.
    pub(crate) fn set(&mut self, name: &str, argv: &[&[u8]]) -> Result<(), ErrorText> {
        debug_assert_eq!(
            Some(argv.len()),
            value_args(name),
            "the caller checks the number"
        );
        let arg = argv[0];
        let positive_span = || span(arg).filter(|span| span.0 > 0).ok_or(SPAN);
        match name {
            "down-after-milliseconds" => self.down_after = positive_span()?,
            "failover-timeout" => self.failover_timeout = positive_span()?,
            "parallel-syncs" => self.parallel_syncs = count(arg).ok_or(SYNCS)?,
            "quorum" => self.quorum = count(arg).ok_or(QUORUM)?,
            "notification-script" => self.notification_script = path(arg)?,
            "client-reconfig-script" => self.reconfig_script = path(arg)?,
            "auth-user" => self.user = arg.to_vec(),
            "auth-pass" => self.password = arg.to_vec(),
            "master-reboot-down-after-period" | "primary-reboot-down-after-period" => {
                self.reboot_down_after = span(arg).ok_or(SPAN)?;
            }
            "rename-command" => self.rename(arg, argv[1])?,
            _ => return Err(UNKNOWN),
        }
        Ok(())
    }

    /// The options that differ from their defaults, with their values as the file shows them. The quorum is left out,
    /// because the `monitor` line contains it.
    pub(crate) fn lines(&self) -> Vec<(&'static str, Vec<u8>)> {
        let defaults = Self::new(self.quorum, &Timers::default()).values();
        let mut lines = self.values();
        lines.retain(|line| !defaults.contains(line));
        lines
    }

    /// Each option but the quorum, with its value as the file shows it.
    fn values(&self) -> Vec<(&'static str, Vec<u8>)> {
        let millis = |span: Micros| span.as_millis().to_string().into_bytes();
        let script =
            |path: &Option<String>| quote_if_needed(path.as_deref().unwrap_or("").as_bytes());
        let mut values = vec![
            ("down-after-milliseconds", millis(self.down_after)),
            ("failover-timeout", millis(self.failover_timeout)),
            ("parallel-syncs", self.parallel_syncs.to_string().into()),
            ("notification-script", script(&self.notification_script)),
            ("client-reconfig-script", script(&self.reconfig_script)),
            ("auth-user", quote_if_needed(&self.user)),
            ("auth-pass", quote_if_needed(&self.password)),
            (
                "master-reboot-down-after-period",
                millis(self.reboot_down_after),
            ),
        ];
        for (from, to) in &self.renamed {
            values.push(("rename-command", format!("{from} {to}").into()));
        }
        values
    }

    /// The name under which this primary and its replicas know `command`, after `sentinel rename-command`.
    pub(crate) fn name_of<'a>(&'a self, command: &'a str) -> &'a str {
        let renamed = self.renamed.get(&command.to_ascii_lowercase());
        renamed.map_or(command, String::as_str)
    }

    fn rename(&mut self, from: &[u8], to: &[u8]) -> Result<(), ErrorText> {
        let is_plain = |arg: &[u8]| !arg.is_empty() && arg.iter().all(u8::is_ascii_graphic);
        if !is_plain(from) || !is_plain(to) {
            return Err("A command's name has no spaces.");
        }
        let name = text(from).to_ascii_lowercase();
        if from.eq_ignore_ascii_case(to) {
            self.renamed.remove(&name)
        } else {
            self.renamed.insert(name, text(to))
        };
        Ok(())
    }
}

/// Parses a number from 1 to 2^31-1.
fn count(arg: &[u8]) -> Option<u32> {
    number(arg).filter(|count| (1..=i32::MAX.unsigned_abs()).contains(count))
}

/// Parses a number of milliseconds. Like Redis, accepts only values that fit into 32 bits.
pub(crate) fn span(arg: &[u8]) -> Option<Micros> {
    number::<u32>(arg).map(|millis| Micros::from_millis(millis.into()))
}

/// Parses the path of a script. An empty argument gives `None`, which removes the script.
fn path(arg: &[u8]) -> Result<Option<String>, ErrorText> {
    let path = str::from_utf8(arg).map_err(|_| "A script's name must be readable text.")?;
    Ok((!path.is_empty()).then(|| path.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Settings {
        Settings::new(2, &Timers::default())
    }

    fn set(settings: &mut Settings, name: &str, argv: &[&str]) -> Result<(), ErrorText> {
        let argv: Vec<&[u8]> = argv.iter().map(|arg| arg.as_bytes()).collect();
        settings.set(&name.to_ascii_lowercase(), &argv)
    }

    #[test]
    fn defaults_have_no_lines() {
        assert_eq!(settings().lines().len(), 0);
    }

    #[test]
    fn lines_read_back_as_the_same_settings() {
        let mut some = settings();
        set(&mut some, "down-after-milliseconds", &["1500"]).unwrap();
        set(&mut some, "AUTH-PASS", &["a b"]).unwrap();
        set(&mut some, "primary-reboot-down-after-period", &["7"]).unwrap();
        set(&mut some, "rename-command", &["CONFIG", "x1"]).unwrap();
        let mut again = settings();
        for (name, line) in some.lines() {
            let argv = dovetail_config::text::split(&line).unwrap();
            let argv: Vec<&[u8]> = argv.iter().map(Vec::as_slice).collect();
            again.set(name, &argv).unwrap();
        }
        assert_eq!(again, some);
        assert_eq!(again.name_of("CONFIG"), "x1");
        assert_eq!(again.name_of("INFO"), "INFO");
    }

    #[test]
    fn zero_negative_and_malformed_numbers_are_refused() {
        let mut some = settings();
        for (name, arg) in [
            ("down-after-milliseconds", "0"),
            ("failover-timeout", "-1"),
            ("quorum", "0"),
            ("parallel-syncs", "x"),
        ] {
            assert!(set(&mut some, name, &[arg]).is_err(), "{name} {arg}");
        }
        assert_eq!(some, settings());
    }
}
