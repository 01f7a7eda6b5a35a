//! Reads the `sentinel` lines of the configuration file, in any order.

use super::settings::{ErrorText, UNKNOWN, names_script, value_args};
use super::{
    Config, ID_DIGITS, Options, PrimaryConfig, Settings, is_id, is_option, number, read_name, text,
};
use crate::address::{Address, read_host};
use crate::timers::Timers;
use dovetail_config::invisible;
use dovetail_config::text::{first_words, lines, split};
use std::fmt;

/// A line of the configuration file that was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LineError {
    /// The number of the line, from 1.
    pub number: usize,
    /// The line, without surrounding white space and without anything that may be a password.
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

/// The text of a refused line. Only a known directive without a password is shown with its values.
fn redacted(line: &[u8]) -> String {
    // An invisible character may join this line to one with a password.
    let may_be_joined = invisible::advice(line).is_some();
    let line = text(line);
    let directive = line.split_ascii_whitespace().nth(1).unwrap_or_default();
    let directive = directive.to_ascii_lowercase();

    let is_known = is_option(&directive)
        || value_args(&directive).is_some()
        || directive == "monitor"
        || directive.starts_with("known-")
        || directive.ends_with("-epoch");
    let is_login = directive.ends_with("-pass") || directive.ends_with("-user");
    if is_known && !is_login && !may_be_joined && !line.contains("://") {
        line
    } else {
        first_words(&line, 2)
    }
}

/// The pass in which a line is read. Later passes depend on earlier ones: `monitor` needs
/// `resolve-hostnames`, and all settings of a primary need its `monitor` line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    Options,
    Monitor,
    Rest,
}

impl Config {
    /// Whether a line of the file begins with `sentinel`.
    #[must_use]
    pub fn is_ours(line: &[u8]) -> bool {
        let arg = line.split(u8::is_ascii_whitespace).next();
        arg.is_some_and(|arg| arg.eq_ignore_ascii_case(b"sentinel"))
    }

    /// Reads all `sentinel` lines of `file`. `is_script` returns whether a path is an executable file.
    ///
    /// # Errors
    /// Returns the first line that is refused.
    pub fn read(file: &[u8], is_script: &mut dyn FnMut(&str) -> bool) -> Result<Self, LineError> {
        let mut config = Self::default();
        for pass in [Pass::Options, Pass::Monitor, Pass::Rest] {
            for (number, line) in lines(file).filter(|(_, line)| Self::is_ours(line)) {
                if let Err(why) = config.read_line(line, pass, is_script) {
                    let line = redacted(line);
                    return Err(LineError { number, line, why });
                }
            }
        }
        for (_, line) in lines(file) {
            config.read_comment(line);
        }
        config.raise_epoch();
        Ok(config)
    }

    /// Reads a line if its directive belongs to `pass`.
    fn read_line(
        &mut self,
        line: &[u8],
        pass: Pass,
        is_script: &mut dyn FnMut(&str) -> bool,
    ) -> Result<(), ErrorText> {
        let argv = split(line).map_err(|_| "Unbalanced quotes in configuration line")?;
        let argv: Vec<&[u8]> = argv.iter().skip(1).map(Vec::as_slice).collect();
        let (directive, argv) = argv.split_first().ok_or(UNKNOWN)?;
        let directive = text(directive).to_ascii_lowercase();
        match (pass, is_option(&directive), directive == "monitor") {
            (Pass::Options, true, _) => self.read_option(&directive, argv),
            (Pass::Monitor, _, true) => self.read_monitor(argv),
            (Pass::Rest, false, false) => self.read_of_primary(&directive, argv, is_script),
            _ => Ok(()),
        }
    }

    /// Raises the current epoch to the highest `leader-epoch` or `config-epoch`, because an edited file may lack
    /// `current-epoch`. With an older epoch, this sentinel could not vote for itself, and other sentinels would
    /// ignore its failovers.
    fn raise_epoch(&mut self) {
        let primaries = self.watched.iter();
        let epochs = primaries.flat_map(|primary| [primary.config_epoch, primary.leader_epoch]);
        self.epoch = epochs.fold(self.epoch, u64::max);
    }

    fn read_option(&mut self, directive: &str, argv: &[&[u8]]) -> Result<(), ErrorText> {
        let [arg] = argv else { return Err(UNKNOWN) };
        match directive {
            "myid" if arg.len() == ID_DIGITS && is_id(arg) => self.id = Some(text(arg)),
            "myid" => return Err("Malformed Sentinel id in myid option."),
            "current-epoch" => self.epoch = read_epoch(arg)?,
            _ => self.options.set(directive, arg)?,
        }
        Ok(())
    }

    fn read_monitor(&mut self, argv: &[&[u8]]) -> Result<(), ErrorText> {
        let [name, host, port, quorum] = argv else {
            return Err(UNKNOWN);
        };
        let name = read_name(name)?;
        let settings = Settings::with_quorum(quorum, &Timers::default())?;
        let address = Address::read(host, port)?;
        if address.is_name() && !self.options.resolve_hostnames {
            return Err("Can't resolve instance hostname: resolve-hostnames is off.");
        }
        if self.watched.iter().any(|known| known.name == name) {
            return Err("Duplicate master name.");
        }
        self.watched
            .push(PrimaryConfig::new(name, address, settings));
        Ok(())
    }

    /// Applies a directive about one primary. `argv` has the primary's name, and then the values.
    fn read_of_primary(
        &mut self,
        directive: &str,
        argv: &[&[u8]],
        is_script: &mut dyn FnMut(&str) -> bool,
    ) -> Result<(), ErrorText> {
        let expected = match directive {
            "config-epoch" | "leader-epoch" => 1,
            "known-replica" | "known-slave" => 2,
            // Old versions of Redis have written no id. As in Redis, that sentinel is left to be discovered again.
            "known-sentinel" if argv.len() == 3 => return Ok(()),
            "known-sentinel" => 3,
            // The `monitor` line has the quorum.
            "quorum" => return Err(UNKNOWN),
            _ => value_args(directive).ok_or(UNKNOWN)?,
        };
        let Some((name, values)) = argv
            .split_first()
            .filter(|(_, values)| values.len() == expected)
        else {
            return Err(UNKNOWN);
        };

        let mut primaries = self.watched.iter_mut();
        let primary = primaries.find(|primary| primary.name.as_bytes() == *name);
        let primary = primary.ok_or("No such master with specified name.")?;

        if names_script(directive) && !str::from_utf8(values[0]).is_ok_and(is_script) {
            return Err(match directive {
                "notification-script" => {
                    "Notification script seems non existing or non executable."
                }
                _ => "Client reconfiguration script seems non existing or non executable.",
            });
        }

        let address = || Address::read(values[0], values[1]);
        match directive {
            "config-epoch" => primary.config_epoch = read_epoch(values[0])?,
            "leader-epoch" => primary.leader_epoch = read_epoch(values[0])?,
            "known-replica" | "known-slave" => primary.add_replica(address()?),
            "known-sentinel" if !is_id(values[2]) => return Err(UNKNOWN),
            "known-sentinel" => primary.peers.push((text(values[2]), address()?)),
            _ => primary.settings.set(directive, values)?,
        }
        Ok(())
    }
}

impl PrimaryConfig {
    /// An included file is never rewritten, so it may repeat a replica, or name one that has become the primary. The sentinel
    /// would make that primary a replica of itself.
    fn add_replica(&mut self, address: Address) {
        if address != self.address && !self.replicas.contains(&address) {
            self.replicas.push(address);
        }
    }
}

impl Options {
    /// Sets an option from SENTINEL CONFIG SET or from a line of the file.
    pub(crate) fn set(&mut self, name: &str, arg: &[u8]) -> Result<(), ErrorText> {
        match name {
            "announce-ip" if arg.is_empty() => self.announce_ip = None,
            "announce-ip" => {
                let host = read_host(arg).ok_or("Invalid address in announce-ip option.")?;
                self.announce_ip = Some(host);
            }
            "announce-port" => {
                let port: u16 = number(arg).ok_or("Invalid port in announce-port option.")?;
                self.announce_port = Some(port).filter(|port| *port > 0);
            }
            "resolve-hostnames" => self.resolve_hostnames = yes_or_no(arg, RESOLVE)?,
            "announce-hostnames" => self.announce_hostnames = yes_or_no(arg, ANNOUNCE)?,
            "deny-scripts-reconfig" => self.allow_scripts_reconfig = !yes_or_no(arg, DENY)?,
            "sentinel-user" => self.peer_user = arg.to_vec(),
            "sentinel-pass" => self.peer_password = arg.to_vec(),
            _ => return Err(UNKNOWN),
        }
        Ok(())
    }
}

const RESOLVE: ErrorText = "Please specify yes or no for the resolve-hostnames option.";
const ANNOUNCE: ErrorText = "Please specify yes or no for the announce-hostnames option.";
const DENY: ErrorText = "Please specify yes or no for the deny-scripts-reconfig options.";

fn yes_or_no(arg: &[u8], why: ErrorText) -> Result<bool, ErrorText> {
    match arg {
        _ if arg.eq_ignore_ascii_case(b"yes") => Ok(true),
        _ if arg.eq_ignore_ascii_case(b"no") => Ok(false),
        _ => Err(why),
    }
}

/// Parses an epoch. A malformed one is an error: if it were read as 0, this sentinel could vote twice.
fn read_epoch(arg: &[u8]) -> Result<u64, ErrorText> {
    number(arg).ok_or("An epoch must be a number.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::settings::QUORUM;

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
    fn a_name_in_any_language_and_a_sentinel_without_an_id_are_accepted() {
        let name = "caf\u{e9}";
        let text = format!(
            "sentinel monitor {name} 10.0.0.1 1 2\nsentinel known-sentinel {name} 10.0.0.2 26379"
        );
        let config = read(&text).unwrap();
        assert_eq!(config.watched[0].name, name);
        assert!(config.watched[0].peers.is_empty());
    }

    #[test]
    fn a_replica_counts_once_and_is_never_the_primary() {
        let config = read(
            "sentinel known-replica a 10.0.0.2 1\n\
             sentinel known-slave a 10.0.0.3 1\n\
             sentinel monitor a 10.0.0.2 1 2\n\
             sentinel known-replica a 10.0.0.3 1\n",
        )
        .unwrap();
        let replica = Address::read(b"10.0.0.3", b"1").unwrap();
        assert_eq!(config.watched[0].replicas, [replica]);
    }

    #[test]
    fn an_error_shows_no_password() {
        for (line, shown) in [
            ("sentinel auth-pass nosuch pw", "sentinel auth-pass ..."),
            ("sentinel auth-pas db pw", "sentinel auth-pas ..."),
            ("sentinel sentinel-pass \"pw", "sentinel sentinel-pass ..."),
            ("sentinel sentinel-pass=pw", "sentinel sentinel-pass..."),
            ("sentinel monitor a b", "sentinel monitor a b"),
            (
                "sentinel announce-port 1\u{feff}sentinel sentinel-pass pw",
                "sentinel announce-port ...",
            ),
        ] {
            assert_eq!(read(line).unwrap_err().line, shown);
        }
    }

    #[test]
    fn an_error_names_the_line_number_and_the_reason() {
        let monitor = "sentinel monitor a 127.0.0.1 1 1\n";
        let refuses = |text: &str, number: usize, why: &str| {
            let error = read(text).unwrap_err();
            assert_eq!((error.number, error.why), (number, why), "{text}");
        };
        refuses("sentinel foo", 1, UNKNOWN);
        refuses("sentinel", 1, UNKNOWN);
        refuses("\nsentinel monitor a b", 2, UNKNOWN);
        refuses("sentinel monitor a 127.0.0.1 1 0", 1, QUORUM);
        let why = "Invalid port number.";
        refuses("sentinel monitor a 127.0.0.1 99999 1", 1, why);
        let why = "Malformed Sentinel id in myid option.";
        refuses("sentinel myid abc", 1, why);
        refuses("sentinel quorum a 1", 1, UNKNOWN);
        refuses(&monitor.repeat(2), 2, "Duplicate master name.");
        let text = format!("{monitor}sentinel notification-script a /none");
        let why = "Notification script seems non existing or non executable.";
        refuses(&text, 2, why);
        let why = "No such master with specified name.";
        refuses("sentinel failover-timeout x 1", 1, why);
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
