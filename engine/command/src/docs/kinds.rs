//! Derives the type of a command's argument from its name.

use super::syntax::Kind;
use crate::CommandInfo;
use crate::spec::Group;

const KEYS: &[&str] = &[
    "key",
    "newkey",
    "source",
    "destination",
    "destkey",
    "sourcekey",
    "key1",
    "key2",
    "dst",
    "src",
];
const DOUBLES: &[&str] = &[
    "score",
    "weight",
    "longitude",
    "latitude",
    "radius",
    "width",
    "height",
    "min",
    "max",
];
const UNIX_TIMES: &[&str] = &["unix-time-seconds", "unix-time-milliseconds"];
const INTEGERS: &[&str] = &[
    "bit",
    "client-id",
    "count",
    "db",
    "decrement",
    "destination-db",
    "end",
    "entries-added",
    "entries-read",
    "frequency",
    "increment",
    "index",
    "index1",
    "index2",
    "iterations",
    "len",
    "limit",
    "milliseconds",
    "min-match-len",
    "ms",
    "num-matches",
    "num-vertices",
    "numfields",
    "numkeys",
    "numlocal",
    "numreplicas",
    "offset",
    "port",
    "protover",
    "rank",
    "seconds",
    "slot",
    "start",
    "stop",
    "timeout",
    "ttl",
    "version",
];

/// The type of the argument `name` of a command.
pub(super) fn of(name: &str, spec: &CommandInfo) -> Kind {
    let is_ordered = matches!(spec.group, Group::SortedSet | Group::Stream);
    match name {
        "start" | "end" | "pattern" if spec.name == "argrep" => Kind::String,
        "size" if spec.group == Group::Array => Kind::Integer,
        "pattern" => Kind::Pattern,
        "cursor" if spec.name.ends_with("scan") => Kind::Integer,
        // The bounds of score, name and stream ranges are strings.
        "start" | "stop" | "end" if is_ordered && !spec.name.ends_with("rank") => Kind::String,
        "min" | "max" if spec.name.ends_with("lex") || spec.name == "zrangestore" => Kind::String,
        "timeout" if matches!(spec.group, Group::List | Group::SortedSet) => Kind::Double,
        "value" if spec.group == Group::Bitmap => Kind::Integer,
        "increment" if spec.name.ends_with("float") => Kind::Double,
        name if KEYS.contains(&name) => Kind::Key,
        name if UNIX_TIMES.contains(&name) => Kind::UnixTime,
        name if DOUBLES.contains(&name) => Kind::Double,
        name if INTEGERS.contains(&name) => Kind::Integer,
        _ => Kind::String,
    }
}
