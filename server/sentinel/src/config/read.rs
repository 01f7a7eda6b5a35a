//! Reads the `sentinel` lines of the configuration file, in any order.

use super::settings::ErrorText;
use super::{Config, ID_DIGITS, Options, PrimaryConfig, Settings, begin, is_id, read_name};
use crate::address::{Address, BadAddress, read_host};
use crate::timers::Timers;
use dovetail_config::text;
use std::fmt;

/// A line of the configuration file that was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LineError {
    /// The number of the line, from 1.
    pub number: usize,
    /// The line, without surrounding white space.
    pub line: String,
    /// The reason.
    pub why: &'static str,
}

impl fmt::Display for LineError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, line, why } = self;
        writeln!(out, "Reading the configuration file, at line {number}")?;
        writeln!(out, ">>> '{line}'")?;
        write!(out, "{why}")
    }
}

impl std::error::Error for LineError {}

const UNKNOWN: ErrorText = "Unrecognized sentinel configuration statement.";

/// The pass in which a line is read. Later passes depend on earlier ones: `monitor` needs
/// `resolve-hostnames`, and all settings of a primary need its `monitor` line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    Options,
    Monitor,
    Rest,
}

impl Pass {
    fn of(directive: &str) -> Self {
        match directive {
            "monitor" => Self::Monitor,
            "myid"
            | "current-epoch"
            | "announce-ip"
            | "announce-port"
            | "resolve-hostnames"
            | "announce-hostnames"
            | "deny-scripts-reconfig"
            | "sentinel-user"
            | "sentinel-pass" => Self::Options,
            _ => Self::Rest,
        }
    }
}

impl Config {
    /// Whether a line of the file begins with `sentinel`.
    #[must_use]
    pub fn is_ours(line: &[u8]) -> bool {
        let word = line.split(u8::is_ascii_whitespace).next();
        word.is_some_and(|word| word.eq_ignore_ascii_case(b"sentinel"))
    }

    /// Reads all `sentinel` lines of `text`. `is_script` returns whether a path is an executable file.
    ///
    /// # Errors
    /// Returns the first line that is refused.
    pub fn read(text: &[u8], is_script: &mut dyn FnMut(&str) -> bool) -> Result<Self, LineError> {
        let mut config = Self::default();
        for pass in [Pass::Options, Pass::Monitor, Pass::Rest] {
            for (number, line) in text::lines(text).filter(|(_, line)| Self::is_ours(line)) {
                let refuse = |why| LineError {
                    number,
                    line: String::from_utf8_lossy(line).into_owned(),
                    why,
                };
                let unbalanced = "Unbalanced quotes in configuration line";
                let words = text::split(line).map_err(|_| refuse(unbalanced))?;
                let words: Vec<&[u8]> = words.iter().skip(1).map(Vec::as_slice).collect();
                let Some((directive, words)) = words.split_first() else {
                    return Err(refuse(UNKNOWN));
                };
                let directive = String::from_utf8_lossy(directive).to_ascii_lowercase();
                if Pass::of(&directive) == pass {
                    let done = match pass {
                        Pass::Options => config.read_option(&directive, words),
                        Pass::Monitor => config.read_monitor(words),
                        Pass::Rest => config.read_of_primary(&directive, words, is_script),
                    };
                    done.map_err(refuse)?;
                }
            }
        }
        config.raise_epoch();
        Ok(config)
    }

    /// Raises the current epoch to the highest `leader-epoch` or `config-epoch`, because an edited file may lack
    /// `current-epoch`. With an older epoch, this sentinel could not vote for itself, and the others would ignore
    /// its failovers.
    fn raise_epoch(&mut self) {
        let primaries = self.watched.iter();
        let epochs = primaries.flat_map(|primary| [primary.config_epoch, primary.leader_epoch]);
        self.epoch = epochs.fold(self.epoch, u64::max);
    }

    fn read_option(&mut self, directive: &str, words: &[&[u8]]) -> Result<(), ErrorText> {
        let [word] = words else { return Err(UNKNOWN) };
        match directive {
            "myid" if word.len() == ID_DIGITS && is_id(word) => {
                self.id = Some(String::from_utf8_lossy(word).into_owned());
            }
            "myid" => return Err("Malformed Sentinel id in myid option."),
            "current-epoch" => self.epoch = read_epoch(word)?,
            _ => self.options.set(directive, word)?,
        }
        Ok(())
    }

    fn read_monitor(&mut self, words: &[&[u8]]) -> Result<(), ErrorText> {
        let [name, host, port, quorum] = words else {
            return Err(UNKNOWN);
        };
        let name = read_name(name)?;
        let settings = begin(quorum, &Timers::default())?;
        let address = self.options.read_address(host, port)?;
        if self.watched.iter().any(|known| known.name == name) {
            return Err("Duplicate master name.");
        }
        self.watched
            .push(PrimaryConfig::new(name, address, settings));
        Ok(())
    }

    fn read_of_primary(
        &mut self,
        directive: &str,
        words: &[&[u8]],
        is_script: &mut dyn FnMut(&str) -> bool,
    ) -> Result<(), ErrorText> {
        let row = Settings::row(directive.as_bytes()).filter(|row| row.name != "quorum");
        let expected = match directive {
            "config-epoch" | "leader-epoch" => 1,
            "known-replica" | "known-slave" => 2,
            "known-sentinel" => 3,
            _ => row.ok_or(UNKNOWN)?.words,
        };
        let Some((name, values)) = words.split_first().filter(|(_, v)| v.len() == expected) else {
            return Err(UNKNOWN);
        };
        let primary = self
            .watched
            .iter_mut()
            .find(|it| it.name.as_bytes() == *name);
        let primary = primary.ok_or("No such master with specified name.")?;
        if let Some(row) = row {
            if row.is_script && !std::str::from_utf8(values[0]).is_ok_and(&mut *is_script) {
                return Err(match row.name {
                    "notification-script" => {
                        "Notification script seems non existing or non executable."
                    }
                    _ => "Client reconfiguration script seems non existing or non executable.",
                });
            }
            return primary.settings.set(row, values);
        }
        primary.recall(directive, values)
    }
}

impl PrimaryConfig {
    /// Reads a line in which this sentinel saved its state, as opposed to a setting of the user.
    fn recall(&mut self, directive: &str, values: &[&[u8]]) -> Result<(), ErrorText> {
        let address = |host, port| Address::read(host, port).map_err(BadAddress::text);
        match (directive, values) {
            ("config-epoch", [epoch]) => self.config_epoch = read_epoch(epoch)?,
            ("leader-epoch", [epoch]) => self.leader_epoch = read_epoch(epoch)?,
            ("known-sentinel", [host, port, id]) if is_id(id) => {
                let id = String::from_utf8_lossy(id).into_owned();
                self.peers.push((id, address(host, port)?));
            }
            ("known-replica" | "known-slave", [host, port]) => {
                self.replicas.push(address(host, port)?);
            }
            _ => return Err(UNKNOWN),
        }
        Ok(())
    }
}

impl Options {
    /// Sets an option from SENTINEL CONFIG SET or from a line of the file.
    pub(crate) fn set(&mut self, name: &str, word: &[u8]) -> Result<(), ErrorText> {
        match name {
            "announce-ip" if word.is_empty() => self.announce_ip = None,
            "announce-ip" => {
                let host = read_host(word).ok_or("Invalid address in announce-ip option.")?;
                self.announce_ip = Some(host);
            }
            "announce-port" => {
                let port = std::str::from_utf8(word).unwrap_or("").parse::<u16>();
                let port = port.map_err(|_| "Invalid port in announce-port option.")?;
                self.announce_port = Some(port).filter(|port| *port > 0);
            }
            "resolve-hostnames" => self.resolve_hostnames = yes_or_no(word, RESOLVE)?,
            "announce-hostnames" => self.announce_hostnames = yes_or_no(word, ANNOUNCE)?,
            "deny-scripts-reconfig" => self.allow_scripts_reconfig = !yes_or_no(word, DENY)?,
            "sentinel-user" => self.peer_user = word.to_vec(),
            "sentinel-pass" => self.peer_password = word.to_vec(),
            _ => return Err(UNKNOWN),
        }
        Ok(())
    }

    /// Parses the address of a server. Hostnames are refused unless `resolve-hostnames` is on.
    pub(crate) fn read_address(&self, host: &[u8], port: &[u8]) -> Result<Address, ErrorText> {
        let address = Address::read(host, port).map_err(BadAddress::text)?;
        match address.is_name() && !self.resolve_hostnames {
            true => Err("Can't resolve instance hostname: resolve-hostnames is off."),
            false => Ok(address),
        }
    }
}

const RESOLVE: ErrorText = "Please specify yes or no for the resolve-hostnames option.";
const ANNOUNCE: ErrorText = "Please specify yes or no for the announce-hostnames option.";
const DENY: ErrorText = "Please specify yes or no for the deny-scripts-reconfig options.";

fn yes_or_no(word: &[u8], why: ErrorText) -> Result<bool, ErrorText> {
    match word {
        _ if word.eq_ignore_ascii_case(b"yes") => Ok(true),
        _ if word.eq_ignore_ascii_case(b"no") => Ok(false),
        _ => Err(why),
    }
}

/// Parses an epoch. A malformed one is an error: if it were read as 0, this sentinel could vote twice.
fn read_epoch(word: &[u8]) -> Result<u64, ErrorText> {
    let epoch = std::str::from_utf8(word).unwrap_or("").parse();
    epoch.map_err(|_| "An epoch must be a number.")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Config, LineError> {
        Config::read(text.as_bytes(), &mut |path| path == "/bin/true")
    }

    #[test]
    fn lines_may_stand_in_any_order() {
        let config = read(
            "port 1\n\
             sentinel down-after-milliseconds db 5\n\
             sentinel known-slave db 10.0.0.2 6379\n\
             sentinel known-sentinel db 10.0.0.3 26379 \"0123456789012345678901234567890123456789\"\n\
             sentinel monitor db primary.example 6379 2\n\
             sentinel resolve-hostnames yes\n",
        )
        .unwrap();
        let [primary] = &config.watched[..] else {
            panic!("one primary: {config:?}");
        };
        assert_eq!(primary.address.to_string(), "primary.example 6379");
        assert_eq!(primary.settings.down_after.as_millis(), 5);
        assert_eq!((primary.replicas.len(), primary.peers.len()), (1, 1));
    }

    #[test]
    fn an_error_names_the_line_number_and_the_reason() {
        let monitor = "sentinel monitor a 127.0.0.1 1 1\n";
        for (text, number, why) in [
            ("sentinel foo".to_owned(), 1, UNKNOWN),
            ("sentinel".to_owned(), 1, UNKNOWN),
            ("\nsentinel monitor a b".to_owned(), 2, UNKNOWN),
            (
                "sentinel monitor a 127.0.0.1 1 0".to_owned(),
                1,
                super::super::QUORUM,
            ),
            (
                "sentinel monitor a 127.0.0.1 99999 1".to_owned(),
                1,
                "Invalid port number.",
            ),
            (
                "sentinel myid abc".to_owned(),
                1,
                "Malformed Sentinel id in myid option.",
            ),
            ("sentinel quorum a 1".to_owned(), 1, UNKNOWN),
            (format!("{monitor}{monitor}"), 2, "Duplicate master name."),
            (
                format!("{monitor}sentinel notification-script a /none"),
                2,
                "Notification script seems non existing or non executable.",
            ),
            (
                "sentinel failover-timeout x 1".to_owned(),
                1,
                "No such master with specified name.",
            ),
        ] {
            let error = read(&text).unwrap_err();
            assert_eq!((error.number, error.why), (number, why), "{text}");
        }
    }

    #[test]
    fn the_epoch_is_never_older_than_a_vote_or_an_address() {
        let monitor = "sentinel monitor a 127.0.0.1 1 1\n";
        for (lines, epoch) in [
            ("sentinel leader-epoch a 7\nsentinel config-epoch a 5", 7),
            ("sentinel leader-epoch a 5\nsentinel config-epoch a 7", 7),
            ("sentinel leader-epoch a 7\nsentinel current-epoch 6", 7),
            ("sentinel leader-epoch a 7\nsentinel current-epoch 8", 8),
        ] {
            let config = read(&format!("{monitor}{lines}")).unwrap();
            assert_eq!(config.epoch, epoch, "{lines}");
        }
    }

    #[test]
    fn hostnames_are_refused_unless_resolve_hostnames_is_on() {
        let error = read("sentinel monitor a db.example 1 1").unwrap_err();
        assert!(error.why.contains("resolve-hostnames"), "{error}");
    }
}
