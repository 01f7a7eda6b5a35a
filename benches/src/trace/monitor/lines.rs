//! Parses the lines of MONITOR.

use std::io::BufRead;
use std::time::Duration;

use anyhow::{Context as _, Result};
use dovetail_engine::command::options::is;
use dovetail_resp::split_args;

use crate::load::recorded::RECORDER;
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
        let end = line.windows(3).position(|window| window == b"] \"")?;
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

/// Reads a file with the output of `redis-cli MONITOR`.
#[derive(Debug)]
pub(crate) struct Lines<R> {
    reader: R,
    text: Vec<u8>,
    number: u64,
    /// Set if the file has ended in the middle of a line, as it may if redis-cli was interrupted.
    pub(crate) is_cut: bool,
}

impl<R: BufRead> Lines<R> {
    pub(crate) const fn new(reader: R) -> Self {
        Self {
            reader,
            text: Vec::new(),
            number: 0,
            is_cut: false,
        }
    }

    /// The next line with a command. `None` at the end of the file.
    pub(crate) fn read(&mut self) -> Result<Option<Line>> {
        loop {
            self.text.clear();
            self.number += 1;
            if self.reader.read_until(b'\n', &mut self.text)? == 0 {
                return Ok(None);
            }

            // The output of redis-cli begins with OK.
            let text = self.text.trim_ascii();
            if text.is_empty() || text == b"OK" {
                continue;
            }
            if !self.text.ends_with(b"\n") {
                self.is_cut = true;
                return Ok(None);
            }

            let line = Line::parse(text).with_context(|| {
                format!(
                    "line {}: this is not a line of MONITOR, such as \
                     1339518083.107412 [0 127.0.0.1:60866] \"GET\" \"name\"",
                    self.number
                )
            })?;
            line.mark().map_or(Ok(()), version::ensure_known)?;
            return Ok(Some(line));
        }
    }
}
