//! The settings of each primary. A table has one row per option; both the configuration file and SENTINEL
//! SET use it.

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

/// Describes one option of a watched primary: its name, and how to parse and write its value.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    /// The number of words in the value of the option.
    pub(crate) words: usize,
    /// Whether the value of the option is the path of a script.
    pub(crate) is_script: bool,
    set: fn(&mut Settings, &[&[u8]]) -> Result<(), ErrorText>,
    /// Returns the option's values to write to the configuration file, one per line; none if it has its default.
    lines: fn(&Settings) -> Vec<Vec<u8>>,
}

const fn row(
    name: &'static str,
    set: fn(&mut Settings, &[&[u8]]) -> Result<(), ErrorText>,
    lines: fn(&Settings) -> Vec<Vec<u8>>,
) -> Row {
    Row {
        name,
        words: 1,
        is_script: false,
        set,
        lines,
    }
}

impl Row {
    const fn script(mut self) -> Self {
        self.is_script = true;
        self
    }

    const fn words(mut self, words: usize) -> Self {
        self.words = words;
        self
    }
}

/// All options. The quorum has no line of its own, because the `monitor` line contains it.
const ROWS: &[Row] = &[
    row(
        "down-after-milliseconds",
        |settings, words| {
            settings.down_after = span(words)?;
            Ok(())
        },
        |settings| span_line(settings.down_after, Timers::default().down_after),
    ),
    row(
        "failover-timeout",
        |settings, words| {
            settings.failover_timeout = span(words)?;
            Ok(())
        },
        |settings| {
            span_line(
                settings.failover_timeout,
                Timers::default().failover_timeout,
            )
        },
    ),
    row(
        "parallel-syncs",
        |settings, words| {
            settings.parallel_syncs = number(words).ok_or(SYNCS)?;
            Ok(())
        },
        |settings| match settings.parallel_syncs {
            1 => Vec::new(),
            many => vec![many.to_string().into_bytes()],
        },
    ),
    row(
        "quorum",
        |settings, words| {
            settings.quorum = number(words).ok_or(QUORUM)?;
            Ok(())
        },
        |_| Vec::new(),
    ),
    row(
        "notification-script",
        |settings, words| {
            settings.notification_script = path(words)?;
            Ok(())
        },
        |settings| text_line(settings.notification_script.as_ref()),
    )
    .script(),
    row(
        "client-reconfig-script",
        |settings, words| {
            settings.reconfig_script = path(words)?;
            Ok(())
        },
        |settings| text_line(settings.reconfig_script.as_ref()),
    )
    .script(),
    row(
        "auth-user",
        |settings, words| {
            settings.user = words[0].to_vec();
            Ok(())
        },
        |settings| secret_line(&settings.user),
    ),
    row(
        "auth-pass",
        |settings, words| {
            settings.password = words[0].to_vec();
            Ok(())
        },
        |settings| secret_line(&settings.password),
    ),
    row(
        "master-reboot-down-after-period",
        |settings, words| {
            settings.reboot_down_after = span_or_zero(words)?;
            Ok(())
        },
        |settings| span_line(settings.reboot_down_after, Micros(0)),
    ),
    row(
        "rename-command",
        |settings, words| settings.rename(words),
        |settings| {
            let line = |(from, to): (&String, &String)| format!("{from} {to}").into_bytes();
            settings.renamed.iter().map(line).collect()
        },
    )
    .words(2),
];

const SYNCS: ErrorText = "parallel-syncs must be a number of 1 or greater.";
/// The error for a bad quorum.
pub(crate) const QUORUM: ErrorText = "Quorum must be 1 or greater.";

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

    /// Looks up an option by its name in the table of options, ignoring case.
    pub(crate) fn row(name: &[u8]) -> Option<&'static Row> {
        let name: &[u8] = match name {
            _ if name.eq_ignore_ascii_case(b"primary-reboot-down-after-period") => {
                b"master-reboot-down-after-period"
            }
            _ => name,
        };
        let mut rows = ROWS.iter();
        rows.find(|row| row.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// Sets the option of `row` to `words`, which must have the length `row.words`.
    pub(crate) fn set(&mut self, row: &Row, words: &[&[u8]]) -> Result<(), ErrorText> {
        debug_assert_eq!(words.len(), row.words, "the caller checks the number");
        (row.set)(self, words)
    }

    /// The options that differ from their defaults, with their values as the file shows them.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (&'static str, Vec<u8>)> + '_ {
        let of_row = |row: &'static Row| (row.lines)(self).into_iter().map(|line| (row.name, line));
        ROWS.iter().flat_map(of_row)
    }

    /// The name under which this primary and its replicas know `command`, after `sentinel rename-command`.
    pub(crate) fn name_of<'a>(&'a self, command: &'a str) -> &'a str {
        let renamed = || self.renamed.get(&command.to_ascii_lowercase());
        match self.renamed.is_empty() {
            true => command,
            false => renamed().map_or(command, String::as_str),
        }
    }

    fn rename(&mut self, words: &[&[u8]]) -> Result<(), ErrorText> {
        let is_plain = |word: &&[u8]| !word.is_empty() && word.iter().all(u8::is_ascii_graphic);
        if !words.iter().all(is_plain) {
            return Err("A command's name has no spaces.");
        }
        let text = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
        let from = text(words[0]).to_ascii_lowercase();
        match words[0].eq_ignore_ascii_case(words[1]) {
            true => self.renamed.remove(&from),
            false => self.renamed.insert(from, text(words[1])),
        };
        Ok(())
    }
}

/// Parses the value of an option as a number of 1 or more.
pub(crate) fn number(words: &[&[u8]]) -> Option<u32> {
    let number = std::str::from_utf8(words[0]).ok()?.parse().ok()?;
    (1..=i32::MAX.unsigned_abs())
        .contains(&number)
        .then_some(number)
}

fn span_or_zero(words: &[&[u8]]) -> Result<Micros, ErrorText> {
    let text = std::str::from_utf8(words[0]).unwrap_or("");
    // Like Redis, accept only values that fit into 32 bits.
    let millis = text.parse::<u32>().ok();
    let millis = millis.ok_or("negative or zero time parameter.")?;
    Ok(Micros::from_millis(u64::from(millis)))
}

fn span(words: &[&[u8]]) -> Result<Micros, ErrorText> {
    match span_or_zero(words)? {
        Micros(0) => Err("negative or zero time parameter."),
        span => Ok(span),
    }
}

/// Parses the path of a script. An empty word gives `None`, which removes the script.
fn path(words: &[&[u8]]) -> Result<Option<String>, ErrorText> {
    let path = String::from_utf8(words[0].to_vec());
    let path = path.map_err(|_| "A script's name must be readable text.")?;
    Ok(Some(path).filter(|path| !path.is_empty()))
}

fn span_line(value: Micros, default: Micros) -> Vec<Vec<u8>> {
    match value == default {
        true => Vec::new(),
        false => vec![value.as_millis().to_string().into_bytes()],
    }
}

fn text_line(value: Option<&String>) -> Vec<Vec<u8>> {
    let line = |text: &String| quote_if_needed(text.as_bytes());
    value.map(line).into_iter().collect()
}

fn secret_line(value: &[u8]) -> Vec<Vec<u8>> {
    match value {
        [] => Vec::new(),
        value => vec![quote_if_needed(value)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Settings {
        Settings::new(2, &Timers::default())
    }

    fn set(settings: &mut Settings, name: &str, words: &[&str]) -> Result<(), ErrorText> {
        let row = Settings::row(name.as_bytes()).expect("the option exists");
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        settings.set(row, &words)
    }

    #[test]
    fn defaults_have_no_lines() {
        assert_eq!(settings().lines().count(), 0);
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
            let words = dovetail_config::text::split(&line).unwrap();
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            again
                .set(Settings::row(name.as_bytes()).unwrap(), &words)
                .unwrap();
        }
        assert_eq!(again, some);
        assert_eq!(again.name_of("CONFIG"), "x1");
        assert_eq!(again.name_of("INFO"), "INFO");
    }

    #[test]
    fn zero_negative_and_malformed_numbers_are_refused() {
        let mut some = settings();
        for (name, word) in [
            ("down-after-milliseconds", "0"),
            ("failover-timeout", "-1"),
            ("quorum", "0"),
            ("parallel-syncs", "x"),
        ] {
            assert!(set(&mut some, name, &[word]).is_err(), "{name} {word}");
        }
        assert_eq!(some, settings());
    }
}
