//! Parses a transcript into its settings, cases and steps.

use anyhow::{Context, Result, bail, ensure};

use super::pattern::escaped;
use super::replies::Protocol;
use crate::oracle::NewerServer;

/// The content of one file.
#[derive(Debug)]
pub(super) struct Transcript {
    /// The names and values of the directives with which Dovetail starts.
    pub(super) config: Vec<(String, String)>,
    /// The reference servers that must give the same replies.
    pub(super) peers: Vec<NewerServer>,
    /// Each case runs once in each of these protocols.
    pub(super) protocols: Vec<Protocol>,
    pub(super) cases: Vec<Case>,
}

/// Steps that begin with an empty dataset and new connections.
#[derive(Debug)]
pub(super) struct Case {
    pub(super) name: String,
    pub(super) steps: Vec<Step>,
}

/// A command with its replies, or messages that arrive without a command.
#[derive(Debug)]
pub(super) struct Step {
    /// The line as it is written, and its index in the file.
    pub(super) line: String,
    pub(super) line_index: usize,
    /// The digit that names the connection.
    pub(super) connection: char,
    pub(super) command: Option<Vec<Vec<u8>>>,
    /// Whether the command is sent again until its replies are the expected ones.
    pub(super) repeats: bool,
    pub(super) expected: Vec<Expected>,
}

/// An expected reply.
#[derive(Debug)]
pub(super) struct Expected {
    /// The reply with its continuation lines, and with the prefix of its protocol if it has one.
    pub(super) text: String,
    /// The indexes of its lines in the file.
    pub(super) line_indexes: Vec<usize>,
}

impl Transcript {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut transcript = Self {
            config: Vec::new(),
            peers: Vec::new(),
            protocols: vec![Protocol::Resp2, Protocol::Resp3],
            cases: Vec::new(),
        };
        for (index, line) in text.lines().enumerate() {
            let added = transcript.add_line(index, line);
            added.with_context(|| format!("line {}", index + 1))?;
        }
        ensure!(!transcript.cases.is_empty(), "the file has no case");
        Ok(transcript)
    }

    /// Adds a line of the file to the settings, or to the last case.
    fn add_line(&mut self, index: usize, line: &str) -> Result<()> {
        if line.is_empty() || line.starts_with("//") {
            return Ok(());
        }
        if line.starts_with('@') {
            return self.add_setting(line);
        }
        if let Some(name) = line.strip_prefix("# ") {
            self.cases.push(Case {
                name: name.to_owned(),
                steps: Vec::new(),
            });
            return Ok(());
        }

        let case = self.cases.last_mut().context("no case has begun")?;
        if let Some(step) = Step::parse(index, line)? {
            case.steps.push(step);
            return Ok(());
        }

        let step = case.steps.last_mut().context("a reply without a command")?;
        match (line.strip_prefix(' '), step.expected.last_mut()) {
            (Some(continuation), Some(reply)) => {
                reply.text.push_str(continuation);
                reply.line_indexes.push(index);
            }
            _ => step.expected.push(Expected {
                text: line.to_owned(),
                line_indexes: vec![index],
            }),
        }
        Ok(())
    }

    fn add_setting(&mut self, line: &str) -> Result<()> {
        ensure!(self.cases.is_empty(), "a setting after the first case");
        match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
            ["@config", name, value] => self.config.push((name.to_owned(), value.to_owned())),
            ["@peer", "redis-8.8"] => self.peers.push(NewerServer::Redis88),
            ["@protocol", "resp2"] => self.protocols = vec![Protocol::Resp2],
            _ => bail!("unknown setting `{line}`"),
        }
        Ok(())
    }
}

impl Step {
    /// The step that `line` begins, or `None` if the line is a reply.
    fn parse(line_index: usize, line: &str) -> Result<Option<Self>> {
        let (connection, rest) = match line.chars().next() {
            Some(digit) if digit.is_ascii_digit() => (digit, &line[1..]),
            _ => ('1', line),
        };
        let command = match rest.strip_prefix("> ").or(rest.strip_prefix("~> ")) {
            Some(command) => Some(split_args(command)?),
            None if rest == "<" => None,
            None => return Ok(None),
        };
        Ok(Some(Self {
            line: line.to_owned(),
            line_index,
            connection,
            command,
            repeats: rest.starts_with('~'),
            expected: Vec::new(),
        }))
    }

    /// The lines that are expected in `protocol`, without their prefixes.
    pub(super) fn replies(&self, protocol: Protocol) -> Vec<&str> {
        let other = match protocol {
            Protocol::Resp2 => Protocol::Resp3,
            Protocol::Resp3 => Protocol::Resp2,
        };
        let texts = self.expected.iter().map(|reply| reply.text.as_str());
        texts
            .filter(|text| !text.starts_with(other.prefix()))
            .map(|text| text.strip_prefix(protocol.prefix()).unwrap_or(text))
            .collect()
    }
}

/// Splits at spaces; arguments in double quotes may contain spaces and escapes.
fn split_args(text: &str) -> Result<Vec<Vec<u8>>> {
    let mut args = Vec::new();
    let mut rest = text.as_bytes();
    while let Some(&first) = rest.first() {
        if first == b' ' {
            rest = &rest[1..];
        } else if first == b'"' {
            let (arg, after) = quoted(&rest[1..])?;
            args.push(arg);
            rest = after;
        } else {
            let end = rest.iter().position(|b| *b == b' ').unwrap_or(rest.len());
            args.push(rest[..end].to_vec());
            rest = &rest[end..];
        }
    }
    Ok(args)
}

/// Reads an argument up to its closing quote. Returns it and the remaining text.
fn quoted(text: &[u8]) -> Result<(Vec<u8>, &[u8])> {
    let mut arg = Vec::new();
    let mut rest = text;
    loop {
        let (&byte, after) = rest.split_first().context("no closing quote")?;
        rest = after;
        match byte {
            b'"' => return Ok((arg, rest)),
            b'\\' => {
                let (byte, after) = escaped(rest)?;
                arg.push(byte);
                rest = after;
            }
            byte => arg.push(byte),
        }
    }
}

#[test]
fn an_error_names_its_line() {
    let error = |text| format!("{:#}", Transcript::parse(text).unwrap_err());
    assert_eq!(error("// a\n> PING\n"), "line 2: no case has begun");
    assert_eq!(error("# a\n+OK\n"), "line 2: a reply without a command");
    assert_eq!(error("@pear a\n"), "line 1: unknown setting `@pear a`");
    assert_eq!(error("// a\n"), "the file has no case");
}
