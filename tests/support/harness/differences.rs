//! The list of all intended differences between the oracle, Redis 8.8.0, and Dovetail.
//!
//! Each row says which reply is correct too, and why. Every other difference is a bug of the subject. Those that
//! users can notice are also in `docs/reference/compatibility.md`.

use std::sync::OnceLock;

use crate::scores;
use crate::setup::Setup;
use crate::value::Value;

/// An intended difference.
#[derive(Clone, Copy, Debug)]
pub struct Difference {
    /// The first words of the affected commands. `*` stands for any word; an empty text means all commands.
    pub command: &'static str,
    /// The reason for the difference.
    pub reason: &'static str,
    change: Change,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    /// If `when` returns true, these error texts are as good as the reply of the oracle.
    Also {
        texts: &'static [&'static str],
        when: fn(&[Vec<u8>]) -> bool,
    },
    /// An error that quotes an argument with a NUL may quote all of it.
    WholeQuote,
    /// An error may name another library or function that exists already.
    AnyClash,
    /// An error may end with the command that describes a directive.
    Suggestion,
    /// Any positive integer is correct.
    AnyCount,
    /// Scores have the fewest digits that identify the number.
    ShortScores,
    /// If the oracle returns the first encoding, the second is also correct.
    Encoding(&'static str, &'static str),
    /// If `when` returns true, the request has a form that only Valkey accepts, so any reply is correct.
    FormOfValkey { when: fn(&[Vec<u8>]) -> bool },
    /// The reply is the same, but clients that use CLIENT TRACKING get other messages about changed keys.
    Messages,
}

const CONVERSIONS: &str = "the two servers change the encoding of a collection at other moments";

/// All intended differences.
pub const DIFFERENCES: &[Difference] = &[
    Difference {
        command: "",
        reason: "errors point to the description of a directive",
        change: Change::Suggestion,
    },
    Difference {
        command: "function",
        reason: "the oracle checks names in the order of a hash table, and reports the first clash",
        change: Change::AnyClash,
    },
    Difference {
        command: "",
        reason: "the oracle cuts quoted arguments at a NUL, because C strings end there",
        change: Change::WholeQuote,
    },
    Difference {
        command: "",
        reason: "the oracle sometimes prints a digit more than a floating-point number needs",
        change: Change::ShortScores,
    },
    Difference {
        command: "BITCOUNT",
        reason: "as in Valkey, the end of the range is optional",
        change: Change::FormOfValkey {
            when: |args| args.len() == 3,
        },
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: CONVERSIONS,
        change: Change::Encoding("listpack", "quicklist"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: CONVERSIONS,
        change: Change::Encoding("listpack", "hashtable"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: CONVERSIONS,
        change: Change::Encoding("listpack", "skiplist"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: CONVERSIONS,
        change: Change::Encoding("hashtable", "listpack"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: CONVERSIONS,
        change: Change::Encoding("quicklist", "listpack"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: CONVERSIONS,
        change: Change::Encoding("intset", "listpack"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: CONVERSIONS,
        change: Change::Encoding("intset", "hashtable"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: "in the oracle, the longest embedded string depends on the length of the key",
        change: Change::Encoding("raw", "embstr"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: "Redis 7.4 and later convert a hash for TTLs even if the command then sets none",
        change: Change::Encoding("listpackex", "listpack"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: "in the oracle, SORT converts a sorted set from its compact encoding for good",
        change: Change::Encoding("skiplist", "listpack"),
    },
    Difference {
        command: "ZRANGEBYSCORE",
        reason: "the oracle parses a bound that begins with a NUL as 0, because C strings end there",
        change: Change::Also {
            texts: &["ERR min or max is not a float"],
            when: has_nul,
        },
    },
    Difference {
        command: "ZREVRANGEBYSCORE",
        reason: "the oracle parses a bound that begins with a NUL as 0, because C strings end there",
        change: Change::Also {
            texts: &["ERR min or max is not a float"],
            when: has_nul,
        },
    },
    Difference {
        command: "ZCOUNT",
        reason: "the oracle parses a bound that begins with a NUL as 0, because C strings end there",
        change: Change::Also {
            texts: &["ERR min or max is not a float"],
            when: has_nul,
        },
    },
    Difference {
        command: "ZREMRANGEBYSCORE",
        reason: "the oracle parses a bound that begins with a NUL as 0, because C strings end there",
        change: Change::Also {
            texts: &["ERR min or max is not a float"],
            when: has_nul,
        },
    },
    Difference {
        command: "ZRANGE",
        reason: "the oracle parses a bound that begins with a NUL as 0, because C strings end there",
        change: Change::Also {
            texts: &["ERR min or max is not a float"],
            when: has_nul,
        },
    },
    Difference {
        command: "ZRANGESTORE",
        reason: "the oracle parses a bound that begins with a NUL as 0, because C strings end there",
        change: Change::Also {
            texts: &["ERR min or max is not a float"],
            when: has_nul,
        },
    },
    Difference {
        command: "SCAN",
        reason: "the oracle accepts a cursor after a plus sign or a space",
        change: Change::Also {
            texts: &["ERR invalid cursor"],
            when: has_odd_cursor,
        },
    },
    Difference {
        command: "HSCAN",
        reason: "as for SCAN",
        change: Change::Also {
            texts: &["ERR invalid cursor"],
            when: has_odd_cursor,
        },
    },
    Difference {
        command: "SSCAN",
        reason: "as for SCAN",
        change: Change::Also {
            texts: &["ERR invalid cursor"],
            when: has_odd_cursor,
        },
    },
    Difference {
        command: "ZSCAN",
        reason: "as for SCAN",
        change: Change::Also {
            texts: &["ERR invalid cursor"],
            when: has_odd_cursor,
        },
    },
    Difference {
        command: "CLIENT LIST",
        reason: "since Valkey 9 filters can be combined, so a list of ids ends differently",
        change: Change::Also {
            texts: &[
                "ERR syntax error",
                "ERR Invalid client ID",
                "ERR client-id should be greater than 0",
                "ERR Unknown client type 'TYPE'",
            ],
            when: has_odd_filters,
        },
    },
    Difference {
        command: "OBJECT REFCOUNT",
        reason: "Dovetail does not share values, so the reference count differs",
        change: Change::AnyCount,
    },
    Difference {
        command: "SWAPDB *",
        reason: "the messages say that all copies are invalid; the oracle sends none",
        change: Change::Messages,
    },
    Difference {
        command: "GETEX *",
        reason: "this is a read of the key as well",
        change: Change::Messages,
    },
    Difference {
        command: "SORT *",
        reason: "this is a read of the key as well",
        change: Change::Messages,
    },
    Difference {
        command: "BITFIELD *",
        reason: "this is a read of the key as well",
        change: Change::Messages,
    },
    Difference {
        command: "GEORADIUS *",
        reason: "this is a read of the key as well",
        change: Change::Messages,
    },
    Difference {
        command: "GEORADIUSBYMEMBER *",
        reason: "this is a read of the key as well",
        change: Change::Messages,
    },
    Difference {
        command: "SORT_RO * BY",
        reason: "the reply depends on keys that cannot be tracked, so the client is told at once not to keep it",
        change: Change::Messages,
    },
    Difference {
        command: "XACK *",
        reason: "XPENDING and XINFO show the change",
        change: Change::Messages,
    },
    Difference {
        command: "XREADGROUP *",
        reason: "XPENDING and XINFO show the change",
        change: Change::Messages,
    },
    Difference {
        command: "XCLAIM *",
        reason: "XPENDING and XINFO show the change",
        change: Change::Messages,
    },
    Difference {
        command: "XAUTOCLAIM *",
        reason: "XPENDING and XINFO show the change",
        change: Change::Messages,
    },
    Difference {
        command: "XGROUP *",
        reason: "XPENDING and XINFO show the change",
        change: Change::Messages,
    },
    Difference {
        command: "XSETID *",
        reason: "XPENDING and XINFO show the change",
        change: Change::Messages,
    },
    Difference {
        command: "SELECT *",
        reason: "a change in one database does not concern copies from another",
        change: Change::Messages,
    },
    Difference {
        command: "CLIENT TRACKING ON NOLOOP",
        reason: "the client is told of the next change by another client, also after its own one",
        change: Change::Messages,
    },
];

/// Whether this difference is allowed only for a newer redis-server that stands in for the subject.
fn is_newer_way(args: &[Vec<u8>], subject: &Value, oracle: &Value) -> bool {
    if concerns("HELLO", args) {
        return matches!((subject, oracle), (Value::Map(_), Value::Map(_)))
            || matches!((subject, oracle), (Value::Array(_), Value::Array(_)));
    }
    let is_text = |value: &Value| value == &Value::bulk("embstr") || value == &Value::bulk("raw");
    let embeds_more = concerns("OBJECT ENCODING", args) && is_text(subject) && is_text(oracle);
    let knows_types = concerns("SCAN", args) && subject.to_string().contains("unknown type name");
    embeds_more || knows_types
}

/// Whether `DOVETAIL_SERVER` names a redis-server, which runs the tests in place of Dovetail.
#[must_use]
pub fn is_stand_in() -> bool {
    static STAND_IN: OnceLock<bool> = OnceLock::new();
    *STAND_IN.get_or_init(|| {
        Setup::new("epoll").is_ok_and(|setup| setup.is_some_and(|setup| !setup.is_dovetail()))
    })
}

/// The expected reply of the subject, given the reply of the oracle.
#[must_use]
pub fn wanted(args: &[Vec<u8>], subject: &Value, oracle: &Value) -> Value {
    if is_stand_in() && is_newer_way(args, subject, oracle) {
        return subject.clone();
    }
    let mut rewritten = oracle.clone();
    for difference in DIFFERENCES.iter().filter(|row| concerns(row.command, args)) {
        match difference.change {
            Change::Also { texts, when } => {
                let is = |text: &&str| subject == &Value::Error(text.as_bytes().to_vec());
                if when(args) && texts.iter().any(is) {
                    return subject.clone();
                }
            }
            Change::AnyClash if is_clash(subject) && is_clash(oracle) => return subject.clone(),
            Change::WholeQuote => {
                let has_nul = args.iter().any(|arg| arg.contains(&0));
                if has_nul && opening(subject).is_some() && opening(subject) == opening(oracle) {
                    return subject.clone();
                }
            }
            Change::ShortScores => {
                rewritten = scores::short(args, &rewritten);
                let one_zero = |reply| scores::with_one_zero(args, reply);
                if one_zero(subject) == one_zero(&rewritten) {
                    return subject.clone();
                }
            }
            Change::Encoding(theirs, also) => {
                if oracle == &Value::bulk(theirs) && subject == &Value::bulk(also) {
                    return subject.clone();
                }
            }
            Change::FormOfValkey { when } if when(args) => return subject.clone(),
            Change::Suggestion if has_suggestion(subject, oracle) => return subject.clone(),
            Change::AnyClash
            | Change::Suggestion
            | Change::FormOfValkey { .. }
            | Change::Messages => {}
            Change::AnyCount => {
                let counts = (subject.integer(), oracle.integer());
                if let (Some(1..), Some(1..)) = counts {
                    return subject.clone();
                }
            }
        }
    }
    rewritten
}

/// Whether clients that use CLIENT TRACKING get other messages about changed keys because of this command.
#[must_use]
pub fn has_other_messages(args: &[Vec<u8>]) -> bool {
    let mut rows = DIFFERENCES.iter().filter(|row| concerns(row.command, args));
    rows.any(|row| matches!(row.change, Change::Messages))
}

/// Whether an error is that of the oracle with a suggestion at its end.
fn has_suggestion(subject: &Value, oracle: &Value) -> bool {
    matches!(subject, Value::Error(text) if oracle == &Value::Error(without_suggestions(text)))
}

/// Replies without what errors suggest at their end: the description of a directive.
#[must_use]
pub fn without_suggestions(replies: &[u8]) -> Vec<u8> {
    without(replies, b" (CONFIG INFO ", b")")
}

/// The bytes without all parts that begin with `begin` and end with `end`.
fn without(bytes: &[u8], begin: &[u8], end: &[u8]) -> Vec<u8> {
    let mut kept = Vec::new();
    let mut rest = bytes;
    while let Some(at) = position(rest, begin)
        && let Some(len) = position(&rest[at..], end)
    {
        kept.extend_from_slice(&rest[..at]);
        rest = &rest[at + len + end.len()..];
    }
    kept.extend_from_slice(rest);
    kept
}

fn position(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

fn concerns(command: &str, args: &[Vec<u8>]) -> bool {
    command
        .split_whitespace()
        .zip(args.iter().map(Some).chain(std::iter::repeat(None)))
        .all(|(word, arg)| match arg {
            Some(arg) => word == "*" || arg.eq_ignore_ascii_case(word.as_bytes()),
            None => false,
        })
}

/// Whether the cursor is not a plain unsigned number.
fn has_odd_cursor(args: &[Vec<u8>]) -> bool {
    let at = if args[0].eq_ignore_ascii_case(b"SCAN") {
        1
    } else {
        2
    };
    args.get(at)
        .is_some_and(|word| word.is_empty() || !word.iter().all(u8::is_ascii_digit))
}

/// Whether a word contains a NUL.
fn has_nul(args: &[Vec<u8>]) -> bool {
    args.iter().any(|word| word.contains(&0))
}

/// Whether CLIENT LIST has a filter twice, or an id that is not a positive number.
fn has_odd_filters(args: &[Vec<u8>]) -> bool {
    let is_id = |word: &[u8]| {
        let number = std::str::from_utf8(word)
            .ok()
            .and_then(|text| text.parse::<i64>().ok());
        number.is_some_and(|number| number > 0 && number.to_string().as_bytes() == word)
    };
    match args.get(2..).unwrap_or_default() {
        [filter, ids @ ..] if filter.eq_ignore_ascii_case(b"ID") => !ids.iter().all(|id| is_id(id)),
        [filter, value, ..] => filter.eq_ignore_ascii_case(value),
        _ => false,
    }
}

/// Whether it says that a library or a function exists already.
fn is_clash(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.ends_with(b" already exists"))
}

/// The first three words of an error.
fn opening(value: &Value) -> Option<Vec<&[u8]>> {
    match value {
        Value::Error(text) => Some(text.split(|byte| *byte == b' ').take(3).collect()),
        _ => None,
    }
}
