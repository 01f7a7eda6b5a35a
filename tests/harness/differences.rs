//! The list of all intended differences between the oracle, Redis 7.0.15, and Dovetail.
//!
//! Dovetail aims at the replies of Redis 7.2.4. Each row gives the reply of the oracle, the expected reply,
//! and the reason. Every other difference is a bug of the subject.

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
    /// An error text of the oracle is replaced by this one.
    Text {
        oracle: &'static str,
        wanted: &'static str,
    },
    /// An error text of the oracle is replaced by one of these.
    OneOf {
        oracle: &'static str,
        wanted: &'static [&'static str],
    },
    /// If `when` returns true, these error texts are as good as the reply of the oracle.
    Also {
        texts: &'static [&'static str],
        when: fn(&[Vec<u8>]) -> bool,
    },
    /// An error that quotes an argument with a NUL may quote all of it.
    WholeQuote,
    /// An error may name another library or function that exists already.
    AnyClash,
    /// An error may end with the name of the nearest command.
    Suggestion,
    /// A request that the rules of the user do not allow is refused in the words of 7.2.
    Denial,
    /// Any positive integer is correct.
    AnyCount,
    /// Scores have the fewest digits that identify the number.
    ShortScores,
    /// If the oracle returns the first encoding, the second is also correct.
    Encoding(&'static str, &'static str),
    /// If `when` returns true, this error is expected instead of the reply of the oracle.
    Refused {
        wanted: &'static str,
        when: fn(&[Vec<u8>]) -> bool,
    },
    /// Any reply is accepted if the oracle does not know the command.
    Accepted,
    /// The reply is the same, but clients that use CLIENT TRACKING get other messages about changed keys.
    Messages,
}

/// All intended differences.
pub const DIFFERENCES: &[Difference] = &[
    Difference {
        command: "HELLO",
        reason: "7.2 includes the protocol version in the text",
        change: Change::Text {
            oracle: "NOAUTH HELLO must be called with the client already authenticated, \
                otherwise the HELLO AUTH <user> <pass> option can be used to authenticate the \
                client and select the RESP protocol version at the same time",
            wanted: "NOAUTH HELLO must be called with the client already authenticated, \
                otherwise the HELLO <proto> AUTH <user> <pass> option can be used to \
                authenticate the client and select the RESP protocol version at the same time",
        },
    },
    Difference {
        command: "COMMAND GETKEYS *",
        reason: "since 7.2 the command may have no arguments",
        change: Change::OneOf {
            oracle: "ERR wrong number of arguments for 'command|getkeys' command",
            wanted: GETKEYS_ALONE,
        },
    },
    Difference {
        command: "COMMAND GETKEYSANDFLAGS *",
        reason: "since 7.2 the command may have no arguments",
        change: Change::OneOf {
            oracle: "ERR wrong number of arguments for 'command|getkeysandflags' command",
            wanted: GETKEYS_ALONE,
        },
    },
    Difference {
        command: "XREAD",
        reason: "7.2 names the command and the id `+`",
        change: Change::Text {
            oracle: "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.",
            wanted: "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be \
                specified.",
        },
    },
    Difference {
        command: "XREADGROUP",
        reason: "7.2 names the command and the id `>`",
        change: Change::Text {
            oracle: "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.",
            wanted: "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be \
                specified.",
        },
    },
    Difference {
        command: "",
        reason: "errors suggest the nearest command, or the description of a directive",
        change: Change::Suggestion,
    },
    Difference {
        command: "",
        reason: "7.2 names the user whose rules do not allow a request",
        change: Change::Denial,
    },
    Difference {
        command: "function",
        reason: "the oracle checks names in the order of a hash table, and reports the first clash",
        change: Change::AnyClash,
    },
    Difference {
        command: "function list",
        reason: "the oracle prints line breaks at the end of this error as spaces",
        change: Change::Also {
            texts: &["ERR Unknown argument "],
            when: |args| args.iter().any(|arg| arg == b"\r\n"),
        },
    },
    Difference {
        command: "",
        reason: "the oracle cuts quoted arguments at a NUL, because C strings end there",
        change: Change::WholeQuote,
    },
    Difference {
        command: "",
        reason: "7.2 prints floating-point numbers with the fewest digits that identify them",
        change: Change::ShortScores,
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: "since 7.2 small sets of strings are listpacks",
        change: Change::Encoding("hashtable", "listpack"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: "Redis 7.4 and later convert a hash for TTLs even if the command then sets none",
        change: Change::Encoding("listpackex", "listpack"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: "since 7.2 a list that fits into one node is a listpack",
        change: Change::Encoding("quicklist", "listpack"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: "since 7.2 the number of arguments decides whether a new set begins as an intset",
        change: Change::Encoding("intset", "listpack"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: "since 7.2 the number of arguments decides whether a new set begins as an intset",
        change: Change::Encoding("intset", "hashtable"),
    },
    Difference {
        command: "OBJECT ENCODING",
        reason: "since 7.2 the number of arguments decides whether a hash leaves its compact encoding",
        change: Change::Encoding("listpack", "hashtable"),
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
        command: "OBJECT ENCODING",
        reason: "since 7.2 the number of given members also decides the encoding of a sorted set",
        change: Change::Encoding("listpack", "skiplist"),
    },
    Difference {
        command: "CONFIG SET set-max-listpack-entries",
        reason: "new in 7.2, with listpacks for sets",
        change: Change::Accepted,
    },
    Difference {
        command: "CONFIG SET set-max-listpack-value",
        reason: "new in 7.2, with listpacks for sets",
        change: Change::Accepted,
    },
    Difference {
        command: "ZRANK * *",
        reason: "WITHSCORE is new in 7.2",
        change: Change::Refused {
            wanted: "ERR syntax error",
            when: has_odd_fourth_word,
        },
    },
    Difference {
        command: "ZREVRANK * *",
        reason: "WITHSCORE is new in 7.2",
        change: Change::Refused {
            wanted: "ERR syntax error",
            when: has_odd_fourth_word,
        },
    },
    Difference {
        command: "SCAN",
        reason: "old servers accept cursors with signs or spaces and empty ones; newer servers refuse them",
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
        command: "BLPOP",
        reason: "7.0 treats a timeout that overflows as negative",
        change: Change::Also {
            texts: &["ERR timeout is out of range"],
            when: has_huge_timeout,
        },
    },
    Difference {
        command: "BRPOP",
        reason: "7.0 treats a timeout that overflows as negative",
        change: Change::Also {
            texts: &["ERR timeout is out of range"],
            when: has_huge_timeout,
        },
    },
    Difference {
        command: "BLMOVE",
        reason: "7.0 treats a timeout that overflows as negative",
        change: Change::Also {
            texts: &["ERR timeout is out of range"],
            when: has_huge_timeout,
        },
    },
    Difference {
        command: "BLMPOP",
        reason: "7.0 treats a timeout that overflows as negative",
        change: Change::Also {
            texts: &["ERR timeout is out of range"],
            when: has_huge_timeout,
        },
    },
    Difference {
        command: "BRPOPLPUSH",
        reason: "7.0 treats a timeout that overflows as negative",
        change: Change::Also {
            texts: &["ERR timeout is out of range"],
            when: has_huge_timeout,
        },
    },
    Difference {
        command: "BZPOPMIN",
        reason: "7.0 treats a timeout that overflows as negative",
        change: Change::Also {
            texts: &["ERR timeout is out of range"],
            when: has_huge_timeout,
        },
    },
    Difference {
        command: "BZPOPMAX",
        reason: "7.0 treats a timeout that overflows as negative",
        change: Change::Also {
            texts: &["ERR timeout is out of range"],
            when: has_huge_timeout,
        },
    },
    Difference {
        command: "BZMPOP",
        reason: "7.0 treats a timeout that overflows as negative",
        change: Change::Also {
            texts: &["ERR timeout is out of range"],
            when: has_huge_timeout,
        },
    },
    Difference {
        command: "LREM",
        reason: "newer servers refuse the smallest integer, because it cannot be negated",
        change: Change::Also {
            texts: &[
                "ERR value is out of range, value must between -9223372036854775807 and \
                9223372036854775807",
            ],
            when: has_least_number,
        },
    },
    Difference {
        command: "LPOS",
        reason: "newer servers refuse the smallest integer, because it cannot be negated",
        change: Change::Also {
            texts: &[
                "ERR value is out of range, value must between -9223372036854775807 and \
                9223372036854775807",
            ],
            when: has_least_number,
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

const GETKEYS_ALONE: &[&str] = &[
    "ERR Invalid command specified",
    "ERR The command has no key arguments",
    "ERR Invalid number of arguments specified for command",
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
            Change::Text {
                oracle: theirs,
                wanted,
            } => {
                if oracle == &Value::Error(theirs.as_bytes().to_vec()) {
                    return Value::Error(wanted.as_bytes().to_vec());
                }
            }
            Change::OneOf {
                oracle: theirs,
                wanted,
            } => {
                let same = |text: &str| Value::Error(text.as_bytes().to_vec());
                if oracle == &same(theirs) {
                    return if wanted.iter().any(|text| subject == &same(text)) {
                        subject.clone()
                    } else {
                        same(wanted[0])
                    };
                }
            }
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
            Change::Refused { wanted, when } => {
                if oracle.is_error() && when(args) {
                    return Value::Error(wanted.as_bytes().to_vec());
                }
            }
            Change::Accepted => return Value::Simple(b"OK".to_vec()),
            Change::Suggestion if has_suggestion(subject, oracle) => return subject.clone(),
            Change::Denial if is_same_denial(subject, oracle) => return subject.clone(),
            Change::AnyClash | Change::Suggestion | Change::Denial | Change::Messages => {}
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

/// Whether both refuse a request because of the rules of the user, and for the same reason.
fn is_same_denial(subject: &Value, oracle: &Value) -> bool {
    let ours = subject.text();
    let theirs = oracle.text();
    let about = |name| {
        theirs
            == format!(
                "NOPERM this user has no permissions to access one of the {name}s used as arguments"
            )
            && ours == format!("NOPERM No permissions to access a {name}")
    };
    let rest = theirs.strip_prefix("NOPERM this user has no permissions to run");
    let names_command = rest.is_some_and(|rest| {
        ours.starts_with("NOPERM User ")
            && ours.ends_with(&format!(" has no permissions to run{rest}"))
    });
    subject.is_error() && (about("key") || about("channel") || names_command)
}

/// Whether an error is that of the oracle with the nearest command at its end.
fn has_suggestion(subject: &Value, oracle: &Value) -> bool {
    matches!(subject, Value::Error(text) if oracle == &Value::Error(without_suggestions(text)))
}

/// Replies without what errors suggest at their end: the nearest command, or the description of a directive.
#[must_use]
pub fn without_suggestions(replies: &[u8]) -> Vec<u8> {
    let kept = without(replies, b"(did you mean '", b"'?)");
    without(&kept, b" (CONFIG INFO ", b")")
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

/// Whether a word is a number that is too large for any timeout.
fn has_huge_timeout(args: &[Vec<u8>]) -> bool {
    args.iter().any(|word| word == b"1e400")
}

/// Whether a word is the smallest 64-bit integer.
fn has_least_number(args: &[Vec<u8>]) -> bool {
    args.iter().any(|word| word == b"-9223372036854775808")
}

/// Whether ZRANK has a fourth word that is not an option.
fn has_odd_fourth_word(args: &[Vec<u8>]) -> bool {
    args.len() == 4 && !args[3].eq_ignore_ascii_case(b"WITHSCORE")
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
