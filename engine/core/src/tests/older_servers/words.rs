//! Whether a record has only a command and options that Redis 7.0 knows, or sets the TTLs of hash fields.

use crate::commands::SERVER_FAMILIES;
use crate::tests::FAMILIES;
use dovetail_aof::write;
use dovetail_command::CommandTable;
use dovetail_command::docs::syntax::{self, Argument, Kind};
use std::collections::BTreeMap;

/// The arguments of a propagated command.
pub(super) type Record = Vec<Vec<u8>>;

const COMMANDS: &str = include_str!("redis7.txt");
/// The newer commands that a record may have, for the TTLs of hash fields. They have no conditions or relative times.
const FIELD_TTLS: [&str; 3] = [
    "HPEXPIREAT key time FIELDS count field [field ...]",
    "HPERSIST key FIELDS count field [field ...]",
    "HSETEX key <PXAT time | KEEPTTL> FIELDS count field value [field value ...]",
];

/// The records in `bytes`.
pub(super) fn records_of(bytes: &[u8]) -> Vec<Record> {
    let mut rest = bytes;
    let mut records = Vec::new();
    while !rest.is_empty() {
        let count = length(&mut rest);
        let words = (0..count).map(|_| {
            let len = length(&mut rest);
            let (word, after) = rest.split_at(len);
            rest = &after[2..];
            word.to_vec()
        });
        records.push(words.collect());
    }
    records
}

/// Takes a line with a length.
fn length(rest: &mut &[u8]) -> usize {
    let end = rest.iter().position(|byte| *byte == b'\r').unwrap();
    let digits = str::from_utf8(&rest[1..end]).unwrap();
    *rest = &rest[end + 2..];
    digits.parse().unwrap()
}

/// A record for a message.
pub(super) fn shown(record: &Record) -> String {
    let words = record.iter().map(|word| word.escape_ascii().to_string());
    words.collect::<Vec<_>>().join(" ")
}

/// The commands that a server knows, with their arguments.
pub(super) struct Language(BTreeMap<String, Vec<Argument>>);

impl Language {
    pub(super) fn of_redis_7() -> Self {
        let lines = COMMANDS.lines().filter(|line| !line.starts_with('#'));
        let commands = lines.chain(FIELD_TTLS).map(|line| {
            let containers = ["XGROUP ", "FUNCTION "];
            let words = 1 + usize::from(containers.iter().any(|name| line.starts_with(name)));
            let name: Vec<&str> = line.split(' ').take(words).collect();
            let name = name.join(" ");
            let arguments = syntax::parse(line[name.len()..].trim_start()).unwrap();
            (name, arguments)
        });
        Self(commands.collect())
    }

    /// Whether all arguments of a record are known. An optional record must have a newer command.
    pub(super) fn has(&self, record: &Record) -> bool {
        let mut optional = Vec::new();
        let name = record.get(4).map_or(&[][..], Vec::as_slice);
        write::optional(&mut optional, &[name, b"", b""]);
        let head = &records_of(&optional)[0][..3];
        if record.starts_with(head) {
            let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
            let command = table.find(&record[4]);
            return command.is_some_and(|command| table.row(command).is_newer);
        }
        let text = |word: &Vec<u8>| String::from_utf8_lossy(word).into_owned();
        let words: Vec<String> = record.iter().map(text).collect();
        (1..=2.min(words.len())).any(|words_of_name| {
            let (name, rest) = words.split_at(words_of_name);
            let found = self.0.get(&name.join(" ").to_uppercase());
            found.is_some_and(|arguments| after_all(arguments, rest, 0).contains(&rest.len()))
        })
    }
}

/// Where `arguments` may end that begin at index `at`. Neighbouring options may have any order.
fn after_all(arguments: &[Argument], words: &[String], at: usize) -> Vec<usize> {
    let mut ends = vec![at];
    let is_option = |argument: &Argument| argument.is_optional;
    for group in arguments.chunk_by(|one, next| one.is_optional && next.is_optional) {
        if !is_option(&group[0]) {
            ends = ends
                .iter()
                .flat_map(|at| after(&group[0], words, *at))
                .collect();
            continue;
        }
        for _ in group {
            let next: Vec<usize> = ends
                .iter()
                .flat_map(|at| group.iter().flat_map(|option| after(option, words, *at)))
                .collect();
            ends.extend(next);
            ends.sort_unstable();
            ends.dedup();
        }
    }
    ends
}

/// Where an argument may end that begins at index `at`.
fn after(argument: &Argument, words: &[String], at: usize) -> Vec<usize> {
    let behind_token = |at: usize| match &argument.token {
        None => Some(at),
        Some(token) => {
            let found = words
                .get(at)
                .is_some_and(|word| word.eq_ignore_ascii_case(token));
            found.then_some(at + 1)
        }
    };
    let once = |at: usize| match argument.kind {
        Kind::PureToken => vec![at],
        Kind::OneOf => {
            let choices = argument.arguments.iter();
            choices
                .flat_map(|choice| after(choice, words, at))
                .collect()
        }
        Kind::Block => after_all(&argument.arguments, words, at),
        _ => {
            let fits = words
                .get(at)
                .is_some_and(|word| may_be(&argument.name, word));
            fits.then_some(at + 1).into_iter().collect()
        }
    };
    let mut ends: Vec<usize> = behind_token(at).into_iter().flat_map(once).collect();
    if argument.repeats {
        let mut at = 0;
        while let Some(end) = ends.get(at).copied() {
            let next = if argument.repeats_token {
                behind_token(end)
            } else {
                Some(end)
            };
            for next in next.into_iter().flat_map(once) {
                if !ends.contains(&next) {
                    ends.push(next);
                }
            }
            at += 1;
        }
    }
    ends
}

/// Whether a token can be the value of this argument. Numbers and ids tell options from values.
fn may_be(name: &str, word: &str) -> bool {
    let numbers = [
        "id",
        "last-id",
        "score",
        "threshold",
        "numkeys",
        "count",
        "limit",
        "index",
        "offset",
    ];
    let is_infinite = word
        .trim_start_matches(['+', '-'])
        .eq_ignore_ascii_case("inf");
    !numbers.contains(&name)
        || is_infinite
        || word.starts_with(|first: char| "+-.0123456789".contains(first))
}
