//! Loads that were recorded: the output of MONITOR, or the trace of a cache.
//!
//! The requests of all clients become one sequence, which is repeated. Those that would block, change the server, or
//! depend on other requests of the same client are left out.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use dovetail_engine::command::{Flags, Group};
use dovetail_engine::commands::FAMILIES;
use dovetail_resp::split_args;

use super::keys::key_name;
use super::request::Request;
use crate::record::add_new;
use crate::report::print_text;
use crate::trace::{Format, Trace};

/// The most requests that are used from a recording. They must all fit into the memory of the generator.
const MAX_REQUESTS: usize = 100_000;

/// A recording is cut to a multiple of this many requests, so that it divides evenly into pipelines of usual depths.
const MULTIPLE: usize = 64;

/// The groups of commands that can be replayed, because their results depend only on the dataset.
const GROUPS: &[Group] = &[
    Group::Bitmap,
    Group::Generic,
    Group::Geo,
    Group::Hash,
    Group::Hyperloglog,
    Group::List,
    Group::Set,
    Group::SortedSet,
    Group::Stream,
    Group::String,
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Recording {
    pub(crate) requests: Vec<Request>,
    /// How many keys must exist before the load starts. Their names are `key:` and a number below this count.
    pub(crate) keys: u32,
}

/// Whether the value of the parameter `workload` is a file path, and so names a recording to replay.
pub(crate) fn is_path(text: &str) -> bool {
    text.contains('/') || Path::new(text).is_file()
}

/// Reads the output of MONITOR, or a trace, whose requests become GETs.
pub(crate) fn read(path: &str) -> Result<Recording> {
    if Format::of(Path::new(path)).is_none() {
        let bytes = fs::read(path).context(path.to_owned())?;
        return Ok(monitor(path, &bytes)?.of_usable_length());
    }
    let mut keys = Trace::named(path)?.keys;
    keys.truncate(MAX_REQUESTS);
    let get = |&key: &u32| Request::literal(&["GET", &key_name(key)]);
    let recording = Recording {
        requests: keys.iter().map(get).collect(),
        keys: keys.iter().max().map_or(0, |most| most + 1),
    };
    Ok(recording.of_usable_length())
}

/// Parses lines such as `1339518083.107412 [0 127.0.0.1:60866] "SET" "name" "value"`.
fn monitor(path: &str, bytes: &[u8]) -> Result<Recording> {
    let mut requests = Vec::new();
    let mut left_out = Vec::new();
    for (line, number) in bytes.split(|&byte| byte == b'\n').zip(1..) {
        // The output of redis-cli has an OK before the first request.
        if line.trim_ascii().is_empty() || line.trim_ascii() == b"OK" {
            continue;
        }
        let Some((client, args)) = request(line) else {
            bail!(
                "{path}, line {number}: this is not a line of MONITOR, such as \
                 1339518083.107412 [0 127.0.0.1:60866] \"GET\" \"name\""
            );
        };
        // Skip commands that a script has called: replaying the script calls them again.
        if client.ends_with(b" lua") {
            continue;
        }
        let name = String::from_utf8_lossy(&args[0]).to_ascii_lowercase();
        if !is_usable(&name) {
            add_new(&mut left_out, [name]);
            continue;
        }
        requests.push(Request::literal(&args));
        if requests.len() == MAX_REQUESTS {
            break;
        }
    }
    if !left_out.is_empty() {
        let names = left_out.join(", ");
        print_text(&format!(
            "{path}: skipped, because they block, administer the server or depend on connection state: {names}"
        ));
    }
    if requests.is_empty() {
        bail!("{path} has no request that can be repeated");
    }
    Ok(Recording { requests, keys: 0 })
}

/// Parses a line of MONITOR into the client and the arguments of its command.
fn request(line: &[u8]) -> Option<(&[u8], Vec<Vec<u8>>)> {
    let from = line.iter().position(|&byte| byte == b'[')? + 1;
    let until = from + line[from..].windows(2).position(|pair| pair == b"] ")?;
    let args = split_args::split(line[until + 2..].trim_ascii_end()).ok()?;
    (!args.is_empty()).then_some((&line[from..until], args))
}

/// Whether a command can be replayed: its result must depend only on the dataset.
fn is_usable(name: &str) -> bool {
    let mut rows = FAMILIES.iter().copied().flatten();
    let row = rows.find(|row| row.info.name == name);
    row.is_some_and(|row| {
        GROUPS.contains(&row.info.group) && !row.info.flags.intersects(Flags::BLOCKING)
    })
}

impl Recording {
    fn of_usable_length(mut self) -> Self {
        let length = self.requests.len();
        if length > MULTIPLE {
            self.requests.truncate(length - length % MULTIPLE);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Vec<Request>, String> {
        let recording = monitor("m.txt", text.as_bytes()).map_err(|error| error.to_string())?;
        Ok(recording.requests)
    }

    #[test]
    fn requests_of_monitor_are_repeated_as_they_were() {
        let text = "OK\n1339518083.107412 [0 127.0.0.1:60866] \"SET\" \"a b\" \"\\x00\\\"\\r\\n\"\r\n\
            1339518083.2 [0 [::1]:6379] \"get\" \"] x\"\n\
            1339518083.3 [0 lua] \"incr\" \"n\"\n\
            1339518083.4 [0 127.0.0.1:1] \"blpop\" \"q\" \"0\"\n\
            1339518083.5 [0 127.0.0.1:1] \"CONFIG\" \"SET\" \"save\" \"\"\n";
        let set = Request::literal(&["SET", "a b", "\x00\"\r\n"]);
        let get = Request::literal(&["get", "] x"]);
        assert_eq!(parse(text).unwrap(), [set, get]);
    }

    #[test]
    fn file_without_requests_is_refused_with_its_line() {
        let error = parse("1.0 [0 x:1] \"get\" \"a\"\nhello\n").unwrap_err();
        assert!(error.starts_with("m.txt, line 2: "), "{error}");
        let error = parse("1.0 [0 x:1] \"multi\"\n").unwrap_err();
        assert!(error.contains("no request"), "{error}");
        let error = read("no/such/file").unwrap_err().to_string();
        assert!(error.contains("no/such/file"), "{error}");
    }

    #[test]
    fn length_suits_pipelines() {
        let recording = |length| Recording {
            requests: vec![Request::literal(&["PING"]); length],
            keys: 0,
        };
        assert_eq!(recording(130).of_usable_length(), recording(128));
        assert_eq!(recording(5).of_usable_length(), recording(5));
    }
}
