//! The language of the cases, and the code that runs them.
//!
//! `# name` begins a case. `> COMMAND` sends a command on connection 1, `2> COMMAND` on connection 2, and
//! `1<` reads what is pushed to connection 1. Each line that follows is an expected reply, in the notation of
//! `replies`; an indented line continues the line before. Lines that begin with `2| ` or `3| ` apply to RESP2 or
//! RESP3 only. In replies, `\xHH`, `\n`, `\r`, `\"`, `\{` and `\\` stand for bytes, `{n}` for any number, `{~100}` for a
//! number from 97 to 100, and `{*}` for everything up to the next CRLF. `<closed>` means that the server closes the
//! connection. `~> COMMAND` repeats the command on connection 1 until the reply is the expected one.

mod replies;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use anyhow::{Context, Result, bail};

use self::replies::{Protocol, expand};
use crate::process::has_io_threads;
use crate::value::escape;
use crate::{Client, Server, tiered, until};

/// Runs all cases on one server, in both protocols.
///
/// # Errors
/// Lists the cases that fail.
pub fn run_cases_on(server: &Server, cases: &str) -> Result<()> {
    let mut faults = Vec::new();
    for case in parse(cases)? {
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            if let Err(fault) = case.run(server, protocol) {
                faults.push(format!("{} ({protocol:?}): {fault:#}", case.name));
            }
        }
    }
    if !faults.is_empty() {
        bail!("{} cases fail:\n{}", faults.len(), faults.join("\n"));
    }
    Ok(())
}

/// A case.
#[derive(Debug)]
struct Case {
    name: String,
    steps: Vec<Step>,
}

#[derive(Debug)]
struct Step {
    conn: char,
    command: Option<Vec<Vec<u8>>>,
    repeats: bool,
    shown: String,
    expected: Vec<String>,
}

/// Parses all cases in a text.
fn parse(text: &str) -> Result<Vec<Case>> {
    let mut cases: Vec<Case> = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        if let Some(name) = line.strip_prefix("# ") {
            cases.push(Case {
                name: name.to_owned(),
                steps: Vec::new(),
            });
            continue;
        }
        let case = cases
            .last_mut()
            .with_context(|| format!("no case yet at {line:?}"))?;
        match begin(line)? {
            Some(step) => case.steps.push(step),
            None => {
                let step = case
                    .steps
                    .last_mut()
                    .with_context(|| format!("no step: {line:?}"))?;
                match (line.strip_prefix(' '), step.expected.last_mut()) {
                    (Some(more), Some(reply)) => reply.push_str(more),
                    _ => step.expected.push(line.to_owned()),
                }
            }
        }
    }
    Ok(cases)
}

fn begin(line: &str) -> Result<Option<Step>> {
    let (conn, rest) = match line.strip_prefix(|c: char| c.is_ascii_digit()) {
        Some(rest) => (line.chars().next().unwrap_or('1'), rest),
        None => ('1', line),
    };
    let step = |command| Step {
        conn,
        command,
        repeats: rest.starts_with('~'),
        shown: line.to_owned(),
        expected: Vec::new(),
    };
    if rest == "<" {
        return Ok(Some(step(None)));
    }
    match rest.strip_prefix("> ").or(rest.strip_prefix("~> ")) {
        Some(command) => Ok(Some(step(Some(words(command)?)))),
        None => Ok(None),
    }
}

impl Case {
    /// Runs the case with new connections and an empty dataset.
    fn run(&self, server: &Server, protocol: Protocol) -> Result<()> {
        let mut first = server.client()?;
        first.await_clients(1)?;
        first.expect("FLUSHALL", "+OK\r\n")?;
        drop(first);
        let mut conns: BTreeMap<char, Client> = BTreeMap::new();
        for step in &self.steps {
            let client = match conns.entry(step.conn) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(match protocol {
                    Protocol::Resp2 => server.client()?,
                    Protocol::Resp3 => server.client_resp3()?,
                }),
            };
            let mut outcome = step.run(client, protocol);
            if step.repeats && outcome.is_err() {
                outcome = until("the expected reply", || Ok(step.run(client, protocol).ok()));
            }
            outcome.with_context(|| step.shown.clone())?;
            if step.expected.is_empty() && (has_io_threads() || tiered::is_on()) {
                step.await_arrival(client, server)?;
            }
        }
        for (conn, client) in &conns {
            if !client.unread().is_empty() {
                bail!("connection {conn} got more: {}", escape(client.unread()));
            }
        }
        Ok(())
    }
}

impl Step {
    /// Waits until the server has begun to run the command, which has no reply yet. Otherwise a later command of another
    /// connection may overtake it, because another thread receives it, or because it waits for cold values.
    fn await_arrival(&self, client: &Client, server: &Server) -> Result<()> {
        let Some(name) = self.command.as_ref().and_then(|words| words.first()) else {
            return Ok(());
        };
        let name = String::from_utf8_lossy(name).to_lowercase();
        let address = format!(" addr={} ", client.local_address()?);
        let mut observer = server.client()?;
        until(&format!("{name} has arrived"), || {
            let list = observer.say("CLIENT LIST")?.text();
            let line = list.lines().find(|line| line.contains(&address));
            let has_arrived = line.is_none_or(|line| line.contains(&format!(" cmd={name}")));
            let waits = tiered::is_on()
                && !observer
                    .say("INFO tiered")?
                    .text()
                    .contains("tiered_clients_waiting:0\r");
            Ok((has_arrived && !waits).then_some(()))
        })
    }

    fn run(&self, client: &mut Client, protocol: Protocol) -> Result<()> {
        if let Some(command) = &self.command {
            client.send(command)?;
        }
        let mut replies = self.replies(protocol);
        let closes = replies.pop_if(|reply| *reply == "<closed>").is_some();
        let mut lines = Vec::new();
        for reply in &replies {
            lines.extend(expand(reply, protocol)?);
        }
        let mut got = Vec::new();
        for _ in &replies {
            // Several raw lines can be one reply.
            if count_lines(&got) >= lines.len() {
                break;
            }
            let value = client
                .read()
                .with_context(|| format!("so far {}", escape(&got)))?;
            got.extend(value.encode());
        }
        let mut rest = got.as_slice();
        for line in &lines {
            let Some(after) = matched(rest, line)? else {
                bail!("\n got {}\nwant {}", escape(&got), lines.join("\\r\\n"));
            };
            rest = after;
        }
        if closes {
            let more = client.read_to_close()?;
            if !more.is_empty() {
                bail!("before closing came {}", escape(&more));
            }
        }
        if rest.is_empty() {
            Ok(())
        } else {
            bail!("too much: {}", escape(rest))
        }
    }

    fn replies(&self, protocol: Protocol) -> Vec<&str> {
        let (ours, other) = match protocol {
            Protocol::Resp2 => ("2| ", "3| "),
            Protocol::Resp3 => ("3| ", "2| "),
        };
        self.expected
            .iter()
            .filter(|line| !line.starts_with(other))
            .map(|line| line.strip_prefix(ours).unwrap_or(line))
            .collect()
    }
}

fn count_lines(bytes: &[u8]) -> usize {
    bytes.windows(2).filter(|pair| pair == b"\r\n").count()
}

/// Matches a line with its CRLF against `pattern`. Returns the remaining bytes, or `None` if it does not
/// match.
fn matched<'a>(bytes: &'a [u8], pattern: &str) -> Result<Option<&'a [u8]>> {
    let mut rest = bytes;
    let mut todo = pattern.as_bytes();
    while let Some((&first, after)) = todo.split_first() {
        todo = after;
        let byte = match first {
            b'\\' => {
                let (byte, after) = escaped(todo)?;
                todo = after;
                byte
            }
            b'{' => {
                let end = todo
                    .iter()
                    .position(|b| *b == b'}')
                    .context("no } in a pattern")?;
                let name = std::str::from_utf8(&todo[..end])?;
                todo = &todo[end + 1..];
                match wild(rest, name)? {
                    Some(after) => rest = after,
                    None => return Ok(None),
                }
                continue;
            }
            byte => byte,
        };
        match rest.strip_prefix(&[byte]) {
            Some(after) => rest = after,
            None => return Ok(None),
        }
    }
    Ok(rest.strip_prefix(b"\r\n"))
}

fn wild<'a>(rest: &'a [u8], name: &str) -> Result<Option<&'a [u8]>> {
    if name == "*" {
        let end = rest
            .windows(2)
            .position(|pair| pair == b"\r\n")
            .unwrap_or(rest.len());
        return Ok(Some(&rest[end..]));
    }
    let digits = rest.iter().take_while(|b| b.is_ascii_digit()).count();
    let number: Option<u64> = std::str::from_utf8(&rest[..digits])
        .ok()
        .and_then(|text| text.parse().ok());
    let fits = match (number, name.strip_prefix('~')) {
        (Some(_), None) if name == "n" => true,
        (Some(got), Some(most)) => {
            let most: u64 = most.parse().context("a number after ~")?;
            (most.saturating_sub(3)..=most).contains(&got)
        }
        (None, _) => false,
        _ => bail!("no wildcard is called {name:?}"),
    };
    Ok(fits.then_some(&rest[digits..]))
}

/// Parses the escape sequence after a backslash. Returns its byte and the remaining text.
fn escaped(text: &[u8]) -> Result<(u8, &[u8])> {
    let (&kind, after) = text.split_first().context("a backslash at the end")?;
    match kind {
        b'n' => Ok((b'\n', after)),
        b'r' => Ok((b'\r', after)),
        b't' => Ok((b'\t', after)),
        b'x' => {
            let digits = after.get(..2).context("two digits after \\x")?;
            let byte = u8::from_str_radix(std::str::from_utf8(digits)?, 16)?;
            Ok((byte, &after[2..]))
        }
        byte => Ok((byte, after)),
    }
}

/// Splits at spaces; words in double quotes may contain spaces and escapes.
fn words(text: &str) -> Result<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    let mut rest = text.as_bytes();
    while let Some(&first) = rest.first() {
        if first == b' ' {
            rest = &rest[1..];
        } else if first == b'"' {
            let (word, after) = quoted(&rest[1..])?;
            words.push(word);
            rest = after;
        } else {
            let end = rest.iter().position(|b| *b == b' ').unwrap_or(rest.len());
            words.push(rest[..end].to_vec());
            rest = &rest[end..];
        }
    }
    Ok(words)
}

fn quoted(text: &[u8]) -> Result<(Vec<u8>, &[u8])> {
    let mut word = Vec::new();
    let mut rest = text;
    loop {
        let (&byte, after) = rest.split_first().context("no closing quote")?;
        rest = after;
        match byte {
            b'"' => return Ok((word, rest)),
            b'\\' => {
                let (byte, after) = escaped(rest)?;
                word.push(byte);
                rest = after;
            }
            byte => word.push(byte),
        }
    }
}

#[test]
fn a_pattern_matches_only_its_bytes() {
    let whole = |bytes: &[u8], pattern: &str| matched(bytes, pattern).unwrap() == Some(&b""[..]);
    assert!(whole(b":42\r\n", ":{n}"));
    assert!(whole(b":98\r\n", ":{~100}"));
    assert!(!whole(b":96\r\n", ":{~100}"));
    assert!(whole(b"a\x00b\\\r\n", "a\\x00b\\\\"));
    assert!(whole(b"+whatever\r\n", "+{*}"));
    assert!(!whole(b"+OK\r\n", "+O"));
    assert!(crate::Value::decode(b"+OK\r\n").unwrap().is_some());
}
