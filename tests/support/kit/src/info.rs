//! Reads replies to `INFO` and `CLUSTER INFO`. A missing field is an error, so that no check passes for lack of it.
//!
//! ```
//! use dovetail_testkit::Info;
//!
//! let info = Info::new("# Stats\r\nevicted_keys:3\r\n# Keyspace\r\ndb0:keys=7,expires=2\r\n");
//! assert_eq!(info.number("evicted_keys")?, 3);
//! assert_eq!(info.record("db0")?.number("expires")?, 2);
//! assert!(info.number("evicted").is_err());
//! # anyhow::Ok(())
//! ```

use std::any::type_name;
use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Result, ensure};

use crate::client::Client;
use crate::deadline::until;

/// The fields of one reply, or the parts of a field such as `db0`. It is displayed as the server has sent it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Info {
    text: String,
    /// What separates two fields.
    between_fields: char,
    /// What separates a name from its value.
    before_value: char,
}

impl Info {
    /// Reads lines of the form `name:value`.
    pub fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            between_fields: '\n',
            before_value: ':',
        }
    }

    /// The names and values of all fields, in their order.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.text
            .split(self.between_fields)
            .filter_map(|field| field.trim_end_matches('\r').split_once(self.before_value))
    }

    /// The fields whose names begin with `prefix`, such as `errorstat_`. The names come without it.
    pub fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        self.fields()
            .filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value)))
    }

    /// The value of a field that only some servers have, or only in some states.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.fields()
            .find_map(|(known, value)| (known == name).then_some(value))
    }

    /// The value of a field.
    ///
    /// # Errors
    /// When there is no such field.
    pub fn text(&self, name: &str) -> Result<&str> {
        self.get(name)
            .with_context(|| format!("INFO has no field {name}"))
    }

    /// The value of a counter, a size or a flag.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn number(&self, name: &str) -> Result<u64> {
        self.parse(name)
    }

    /// The value of a field as another type, such as `f64` or `i64`.
    ///
    /// # Errors
    /// When there is no such field, or its value is not of that type.
    pub fn parse<T: FromStr>(&self, name: &str) -> Result<T> {
        let value = self.text(name)?;
        value
            .parse()
            .ok()
            .with_context(|| format!("INFO has {name}:{value}, which is no {}", type_name::<T>()))
    }

    /// Checks the value of a field.
    ///
    /// # Errors
    /// When there is no such field, or it has another value.
    pub fn expect(&self, name: &str, wanted: &str) -> Result<()> {
        let value = self.text(name)?;
        ensure!(value == wanted, "{name} is {value:?}, not {wanted:?}");
        Ok(())
    }

    /// The parts of a field of the form `name=value,name=value`, such as `db0` or `slave0`.
    ///
    /// # Errors
    /// When there is no such field.
    pub fn record(&self, name: &str) -> Result<Self> {
        Ok(Self {
            text: self.text(name)?.to_owned(),
            between_fields: ',',
            before_value: '=',
        })
    }

    /// The records `slave0`, `slave1` and so on.
    pub fn replicas(&self) -> impl Iterator<Item = Self> {
        (0_u32..).map_while(|number| self.record(&format!("slave{number}")).ok())
    }

    /// Those of [`Self::replicas`] that have finished their sync.
    pub fn online_replicas(&self) -> impl Iterator<Item = Self> {
        self.replicas()
            .filter(|replica| replica.get("state") == Some("online"))
    }

    /// How often a command, such as `get` or `config|set`, has run. A server lists only those that it has received.
    ///
    /// # Errors
    /// When the reply lacks the section `commandstats`.
    pub fn calls(&self, command: &str) -> Result<u64> {
        ensure!(
            self.text.contains("# Commandstats"),
            "INFO has no section commandstats"
        );
        self.record(&format!("cmdstat_{command}"))
            .map_or(Ok(0), |stats| stats.number("calls"))
    }
}

impl fmt::Display for Info {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Client {
    /// All sections of `INFO`.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub fn info(&mut self) -> Result<Info> {
        self.info_of("everything")
    }

    /// Some sections of `INFO`, separated by spaces.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub fn info_of(&mut self, sections: &str) -> Result<Info> {
        Ok(Info::new(self.run(&format!("INFO {sections}"))?.text()))
    }

    /// The reply to `CLUSTER INFO`.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub fn cluster_info(&mut self) -> Result<Info> {
        Ok(Info::new(self.run("CLUSTER INFO")?.text()))
    }

    /// Waits until `INFO` satisfies a condition, and returns that reply. `what` names the condition in the error.
    ///
    /// # Errors
    /// When the deadline passes, or at once when the connection or `holds` fails.
    pub fn await_info(
        &mut self,
        what: &str,
        mut holds: impl FnMut(&Info) -> Result<bool>,
    ) -> Result<Info> {
        until(what, || {
            let info = self.info()?;
            Ok(holds(&info)?.then_some(info))
        })
    }

    /// Waits until `INFO` has this field with this value.
    ///
    /// # Errors
    /// When the deadline passes or the connection fails. The error has the last value.
    pub fn await_field(&mut self, name: &str, wanted: &str) -> Result<()> {
        let mut last = None;
        self.await_info(&format!("{name} is {wanted}"), |info| {
            last = info.get(name).map(str::to_owned);
            Ok(last.as_deref() == Some(wanted))
        })
        .with_context(|| format!("the last value of {name} was {last:?}"))?;
        Ok(())
    }

    /// Waits until the condition of an alert, such as `memory-full`, holds or has ended. Only Dovetail reports them.
    ///
    /// # Errors
    /// When the deadline passes or the connection fails.
    pub fn await_condition(&mut self, name: &str, holds: bool) -> Result<()> {
        until(&format!("the condition {name} is {holds}"), || {
            let is_present = self.info_of("conditions")?.get(name).is_some();
            Ok((is_present == holds).then_some(()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPLY: &str = "# Replication\r\nrole:master\r\nproblem:\r\n\
        slave0:ip=::1,port=7001,state=online\r\nslave1:ip=::1,port=7002,state=wait_bgsave\r\n\
        slave_priority:100\r\nsecond_repl_offset:-1\r\n\r\n\
        # Commandstats\r\ncmdstat_get:calls=2,usec=9\r\n";

    #[test]
    fn a_field_is_found_only_by_its_whole_name() {
        let info = Info::new(REPLY);
        assert_eq!(info.text("role").unwrap(), "master");
        assert_eq!(info.text("problem").unwrap(), "");
        for name in ["rol", "priority", "slave", "port", ""] {
            assert!(info.text(name).is_err(), "{name}");
        }
    }

    #[test]
    fn a_value_must_have_the_requested_type() {
        let info = Info::new(REPLY);
        assert_eq!(info.parse::<i64>("second_repl_offset").unwrap(), -1);
        for name in ["second_repl_offset", "role", "problem"] {
            assert!(info.number(name).is_err(), "{name}");
        }
    }

    #[test]
    fn replicas_are_records() {
        let info = Info::new(REPLY);
        let online: Vec<Info> = info.online_replicas().collect();
        assert_eq!((info.replicas().count(), online.len()), (2, 1));
        assert_eq!(online[0].text("ip").unwrap(), "::1");
        assert_eq!(online[0].number("port").unwrap(), 7001);
        assert!(online[0].text("lag").is_err());
    }

    #[test]
    fn no_calls_are_reported_only_from_the_right_section() {
        let info = Info::new(REPLY);
        assert_eq!(["get", "set"].map(|it| info.calls(it).unwrap()), [2, 0]);
        assert!(Info::new("role:master\r\n").calls("set").is_err());
    }
}
