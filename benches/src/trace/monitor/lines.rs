//! Parses the lines of MONITOR.

use std::time::Duration;

use anyhow::{Result, anyhow};
use dovetail_engine::command::options::is;
use dovetail_resp::split_args;

use crate::load::recorded::RECORDER;
use crate::trace::rows::{self, Text};
use crate::version;

/// A line such as `1339518083.107412 [0 127.0.0.1:60866] "SET" "name" "value"`.
#[derive(Debug)]
pub(crate) struct Line {
    /// The time since 1970.
    pub(crate) time: Duration,
    pub(crate) db: u32,
    /// The address of the client, or `lua`.
    pub(crate) client: String,
    /// At least the name of the command.
    pub(crate) args: Vec<Vec<u8>>,
}

impl Line {
    pub(crate) fn parse(line: &[u8]) -> Option<Self> {
        let end = end_of_origin(line)?;
        let (time, origin) = std::str::from_utf8(&line[..end]).ok()?.split_once(" [")?;
        let (seconds, micros) = time
            .split_once('.')
            .filter(|(_, micros)| micros.len() == 6)?;
        let (db, client) = origin.split_once(' ')?;
        Some(Self {
            time: Duration::from_secs(seconds.parse::<u32>().ok()?.into())
                + Duration::from_micros(micros.parse().ok()?),
            db: db.parse().ok()?,
            client: client.to_owned(),
            args: split_args::split(&line[end + 2..]).ok()?,
        })
    }

    /// The JSON text, if the line is one of the marks that `record` adds.
    pub(crate) fn mark(&self) -> Option<&[u8]> {
        match &self.args[..] {
            [command, text] if self.client == RECORDER && is(command, "echo") => Some(text),
            _ => None,
        }
    }
}

/// The most lines in a row that are passed over in search of a command.
const MESSAGE_LINES_MAX: u64 = 30;
/// How redis-cli's own messages begin, apart from its errors.
const MESSAGES: [&str; 5] = ["OK", "Warning: ", "(error) ", "Could not connect", "^C"];

/// Whether a file that begins with `head` is a recording of MONITOR.
pub(in crate::trace) fn is_recording(head: &[u8]) -> bool {
    let search = || -> Result<bool> {
        let mut lines = Text::decode(head)?.lines();
        while lines.number <= MESSAGE_LINES_MAX && lines.advance()? {
            // The line can be longer than `head`, so only its beginning is parsed.
            if let Some(end) = end_of_origin(lines.line()) {
                let start = [&lines.line()[..end], b"] \"GET\""].concat();
                return Ok(Line::parse(&start).is_some());
            }
        }
        Ok(false)
    };
    search().unwrap_or(false)
}

/// The position of the bracket between the client and the command.
fn end_of_origin(line: &[u8]) -> Option<usize> {
    line.windows(3).position(|window| window == b"] \"")
}

/// Whether redis-cli has printed this line itself. PowerShell puts the name of the program before an error.
fn is_message(line: &[u8]) -> bool {
    let line = String::from_utf8_lossy(line);
    line.contains("Error: ") || MESSAGES.iter().any(|start| line.starts_with(start))
}

/// Reads a file with the output of `redis-cli MONITOR`.
///
/// A shell and redis-cli add text of their own: any above the first command, and later only from one of redis-cli's
/// messages up to the next command. Other text is an error, because it may be the rest of a command that was wrapped.
pub(crate) struct Lines<'a> {
    lines: rows::Lines<'a>,
    has_command: bool,
    /// The lines that had no command, apart from redis-cli's `OK`.
    pub(crate) skipped: u64,
}

impl<'a> Lines<'a> {
    pub(crate) fn new(text: Text<'a>) -> Self {
        Self {
            lines: text.lines(),
            has_command: false,
            skipped: 0,
        }
    }

    /// The next line with a command. `None` at the end of the file.
    pub(crate) fn read(&mut self) -> Result<Option<Line>> {
        let mut first_message = None;
        while self.lines.advance()? {
            let (text, number) = (self.lines.line(), self.lines.number);
            if let Some(line) = Line::parse(text) {
                line.mark().map_or(Ok(()), version::ensure_known)?;
                self.has_command = true;
                return Ok(Some(line));
            }
            if text == b"OK" {
                continue;
            }

            self.skipped += 1;
            // A file can end in the middle of a line if its writer was interrupted.
            if text.is_empty() || self.lines.lacks_line_end() {
                continue;
            }
            let may_be_message = !self.has_command || first_message.is_some() || is_message(text);
            if !may_be_message || end_of_origin(text).is_some() {
                return Err(no_command(number));
            }
            let first = *first_message.get_or_insert(number);
            if number - first >= MESSAGE_LINES_MAX {
                return Err(no_command(first));
            }
        }

        match first_message {
            Some(first) if !self.has_command => Err(no_command(first)),
            _ => Ok(None),
        }
    }

    /// A sentence that counts the skipped lines, if there were any.
    pub(crate) fn remark(&self) -> Option<String> {
        let lines = rows::lines_without_request(self.skipped);
        (self.skipped > 0).then(|| format!("Skipped {lines}."))
    }
}

fn no_command(number: u64) -> anyhow::Error {
    anyhow!(
        "line {number}: this is not a line of MONITOR, such as 1339518083.107412 [0 127.0.0.1:60866] \"GET\" \"name\""
    )
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::trace::Input;
    use crate::trace::rows::saved_somehow;

    const GET: &str = "7.000000 [0 127.0.0.1:1] \"GET\" \"a\"";

    /// The arguments of each command, and the number of skipped lines.
    fn read(file: &[u8]) -> Result<(Vec<Vec<Vec<u8>>>, u64)> {
        let mut lines = Lines::new(Text::open(file)?);
        let mut commands = Vec::new();
        while let Some(line) = lines.read()? {
            commands.push(line.args);
        }
        Ok((commands, lines.skipped))
    }

    #[test]
    fn messages_and_the_form_of_the_file_change_no_command() {
        let above: [&[&str]; 4] = [
            &[],
            &["Warning: Using a password with '-a' or '-u' option may not be safe."],
            &["nohup: ignoring input", "", "127.0.0.1:6379> monitor"],
            &["redis-cli : Warning: Using a password", "At line:1 char:1"],
        ];
        let below: [&[&str]; 4] = [
            &[],
            &["Error: Server closed the connection"],
            &["^C", "(12.50s)"],
            &[
                "redis-cli : Error: Connection reset by peer",
                "At line:1 char:1",
            ],
        ];

        for seed in 0..100 {
            let rng = &mut SmallRng::seed_from_u64(seed);
            let (above, below) = (above.choose(rng).unwrap(), below.choose(rng).unwrap());
            let keys: Vec<_> = (0..rng.random_range(1..20))
                .map(|_| format!("Error: {},;", rng.random::<u8>()))
                .collect();
            let commands = keys
                .iter()
                .map(|key| GET.replace("\"a", &format!("\"{key}")));
            let lines: Vec<_> = (above.iter().chain(&["OK"]).map(ToString::to_string))
                .chain(commands)
                .chain(below.iter().map(ToString::to_string))
                .collect();
            let file = saved_somehow(&lines, rng);

            let args = |key: String| vec![b"GET".to_vec(), key.into_bytes()];
            let expected = keys.into_iter().map(args).collect();
            let skipped = (above.len() + below.len()) as u64;
            assert_eq!(read(&file).unwrap(), (expected, skipped), "seed {seed}");
            let head = Input::open(&file[..]).unwrap().head;
            assert!(is_recording(&head), "seed {seed}");
        }
    }

    #[test]
    fn damaged_command_is_never_taken_for_a_message() {
        let cut = &GET[..GET.len() - 1];
        for (text, line) in [
            (format!("{cut}\n{GET}\n"), 1),
            (format!("{GET}\n\"rest of a wrapped line\"\n{GET}\n"), 2),
            (format!("{GET}\nError: Server closed\n{cut}\n{GET}\n"), 3),
            (format!("{}{GET}\n", "key\n".repeat(40)), 1),
            ("OK\nNOAUTH Authentication required.\n".to_owned(), 2),
        ] {
            let error = read(text.as_bytes()).unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("line {line}: ")),
                "{text}: {error}"
            );
        }
    }
}
