//! The requests to compare, and their variants: with other keys, bad arguments, and other options.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use dovetail_tests::generate::{Command, words};
use dovetail_tests::{Client, Value};

const FILES: [&str; 2] = [
    include_str!("../../../support/harness/writes.txt"),
    include_str!("requests.txt"),
];

/// A key that does not exist, one with a string, and one with a list.
const OTHER_KEYS: [&str; 3] = ["missing", "w", "l"];

/// All valid requests, and the commands that create their keys.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub(super) requests: Vec<Request>,
    creations: BTreeMap<Vec<u8>, Vec<Command>>,
}

/// A request that the oracle accepts.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) words: Command,
    /// Whether it is BLPOP or a similar command.
    pub(super) is_blocking: bool,
    /// The indexes of its keys.
    keys: Vec<usize>,
}

impl Catalog {
    /// Reads the files. Lines with commands or options that only other servers have are left out.
    pub(super) fn load(oracle: &mut Client) -> Result<Self> {
        let lines = FILES.iter().flat_map(|file| file.lines());
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let (creations, requests): (Vec<_>, Vec<_>) =
            lines.partition(|line| line.starts_with("= "));

        let mut catalog = Self::default();
        for line in creations {
            let command = words(&line[2..]);
            if let Some(key) = keys_of(oracle, &command)?.pop() {
                catalog.creations.entry(key).or_default().push(command);
            }
        }

        for line in requests {
            // Scripts and functions have their own comparisons.
            if line.contains(" ; ") || line.starts_with("FUNCTION") || line.starts_with("EVAL") {
                continue;
            }
            let mut reset = vec![words("FLUSHALL")];
            reset.extend(catalog.creations.values().flatten().cloned());
            for command in &reset {
                oracle.send(command)?;
            }
            for _ in &reset {
                oracle.read()?;
            }

            let request = Request::parse(oracle, line)?;
            if !oracle.call(&request.words)?.is_error() {
                catalog.requests.push(request);
            }
        }
        Ok(catalog)
    }

    /// The commands that create those of `keys` that the files define.
    pub(super) fn creation_of(&self, keys: &[Vec<u8>]) -> Vec<Command> {
        let creations = keys.iter().filter_map(|key| self.creations.get(key));
        creations.flatten().cloned().collect()
    }

    /// The request with each option repeated, swapped with the one before it, and with each option of the other
    /// requests for its command.
    pub(super) fn with_other_options(&self, request: &Request) -> Vec<Command> {
        let (head, options) = request.split_options();
        let with = |options: &[&[Vec<u8>]]| [head, &options.concat()].concat();

        let mut variants = Vec::new();
        for (at, option) in options.iter().enumerate() {
            let mut repeated = options.clone();
            repeated.insert(at, option);
            variants.push(with(&repeated));

            let mut swapped = options.clone();
            swapped.swap(at, at.saturating_sub(1));
            variants.push(with(&swapped));
        }

        let relatives = self
            .requests
            .iter()
            .filter(|other| other.words[0] == request.words[0]);
        let by_name: BTreeMap<_, _> = relatives
            .flat_map(|other| other.split_options().1)
            .map(|option| (&option[0], option))
            .collect();
        for option in by_name.into_values() {
            variants.push([&request.words, option].concat());
            variants.push([head, option, &options.concat()].concat());
        }
        variants
    }
}

impl Request {
    fn parse(oracle: &mut Client, line: &str) -> Result<Self> {
        let mut request = Vec::new();
        for word in line.split(' ') {
            request.push(match (word, word.strip_prefix("{key:")) {
                (_, Some(key)) => {
                    let payload = oracle.call(&["DUMP", key.trim_end_matches('}')])?;
                    payload.bytes().context("a payload")?.to_vec()
                }
                ("{db}", _) => b"0".to_vec(),
                ("{other}", _) => b"1".to_vec(),
                ("\"\"", _) => Vec::new(),
                _ => word.into(),
            });
        }

        let mut keys = Vec::new();
        for key in keys_of(oracle, &request)? {
            let index = (1..request.len()).find(|at| request[*at] == key && !keys.contains(at));
            keys.push(index.context("a key is an argument")?);
        }
        Ok(Self {
            is_blocking: ["BL", "BR", "BZ"]
                .iter()
                .any(|start| line.starts_with(start)),
            words: request,
            keys,
        })
    }

    /// The keys that a variant of this request uses; at least one.
    pub(super) fn keys_in(&self, variant: &Command) -> Vec<Vec<u8>> {
        let own = self.keys.iter().map(|at| self.words[*at].clone());
        let mut keys: Vec<Vec<u8>> = own.chain(OTHER_KEYS.map(Vec::from)).collect();
        keys.retain(|key| variant[1..].contains(key));
        keys.sort();
        keys.dedup();
        if keys.is_empty() {
            keys.push(b"w".to_vec());
        }
        keys
    }

    /// The request itself, and with each key in turn missing, a string, and a list.
    pub(super) fn with_other_keys(&self) -> Vec<Command> {
        let mut variants = vec![self.words.clone()];
        for at in &self.keys {
            variants.extend(OTHER_KEYS.map(|key| replaced(&self.words, *at, key)));
        }
        variants
    }

    /// The request with an argument too many, too few, or replaced, also for the other keys.
    pub(super) fn with_bad_arguments(&self) -> Vec<Command> {
        let arguments = (1..self.words.len()).filter(|at| !self.keys.contains(at));

        let mut variants = Vec::new();
        for at in arguments.clone() {
            variants.extend(["-1", "0"].map(|number| replaced(&self.words, at, number)));
        }
        for request in self.with_other_keys() {
            variants.extend(arguments.clone().map(|at| replaced(&request, at, "junk")));
            variants.push([request.clone(), words("junk")].concat());
            if request.len() > 1 {
                variants.push(request[..request.len() - 1].to_vec());
            }
        }
        variants
    }

    /// The words before the first option, and the options with their values. The files write options in capitals.
    fn split_options(&self) -> (&[Vec<u8>], Vec<&[Vec<u8>]>) {
        let is_option =
            |word: &Vec<u8>| word.len() > 1 && word[..2].iter().all(u8::is_ascii_uppercase);
        let first = (2..self.words.len()).find(|at| is_option(&self.words[*at]));
        let (head, rest) = self.words.split_at(first.unwrap_or(self.words.len()));
        (head, rest.chunk_by(|_, next| !is_option(next)).collect())
    }
}

fn keys_of(oracle: &mut Client, command: &Command) -> Result<Vec<Vec<u8>>> {
    let reply = oracle.call(&[words("COMMAND GETKEYS"), command.clone()].concat())?;
    let keys = reply.items().unwrap_or_default();
    Ok(keys
        .iter()
        .filter_map(Value::bytes)
        .map(<[u8]>::to_vec)
        .collect())
}

fn replaced(command: &Command, at: usize, word: &str) -> Command {
    let mut command = command.clone();
    command[at] = word.into();
    command
}
