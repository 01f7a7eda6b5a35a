//! The commands `JSON.*`.
//!
//! Each command takes a path in one of two dialects. For a JSONPath it replies with an array that has an element for
//! each match. For a legacy path it replies with one result: a read for the first match, a write for the last one.

mod access;
mod arrays;
mod change;
mod effects;
mod errors;
mod get;
mod inspect;
mod patch;
mod remove;
mod replay;
pub(crate) mod replies;
mod scalars;
mod set;

use change::run;
use dovetail_command::module::rows::{CHANGES_IN_PLACE, DELETES, Family, INSERTS, READS, UPDATES};
use dovetail_command::rows::{GROW, READ, TAKE, UPDATE};
use dovetail_command::spec::Traits;
use dovetail_command::{Flags, Group, Keys, Spec};

const MATCHES: &str = "O(1) for a path of names and indexes; O(N) for a path that visits N values";
const SIZE: &str = "O(N) where N is the size of the values, plus the values that the path visits";

/// The versions in the rows are those of the module RedisJSON.
const JSON: Family = Family(Group::Json, "1.0.0");

pub(crate) const SPECS: &[Spec] = &[
    JSON.row("json.arrappend", -3, |ctx, args| run(ctx, args, arrays::arrappend), INSERTS, MATCHES)
        .doc("key path value [value ...]", "Appends values to the arrays at a path."),
    JSON.row("json.arrindex", -4, inspect::arrindex, READS, SIZE)
        .doc("key path value [start [stop]]", "Returns the index of the first occurrence of a value in the arrays at a path."),
    JSON.row("json.arrinsert", -5, |ctx, args| run(ctx, args, arrays::arrinsert), INSERTS, MATCHES)
        .doc("key path index value [value ...]", "Inserts values before an index into the arrays at a path."),
    JSON.row("json.arrlen", -2, inspect::arrlen, READS, MATCHES)
        .doc("key [path]", "Returns the lengths of the arrays at a path."),
    Spec::new("json.arrpop", -2, |ctx, args| run(ctx, args, arrays::arrpop))
        .of(Group::Json, "1.0.0", SIZE)
        .flags(Flags::WRITE)
        .keys(&[Keys::first(TAKE)])
        .doc("key [FORMAT format] [path [index]]", "Removes and returns one element of each array at a path, by default the last."),
    JSON.row("json.arrtrim", 5, |ctx, args| run(ctx, args, arrays::arrtrim), DELETES, SIZE)
        .doc("key path start stop", "Keeps only a range of the elements of the arrays at a path."),
    JSON.since("2.0.0").row("json.clear", -2, |ctx, args| run(ctx, args, remove::clear), DELETES, MATCHES)
        .doc("key [path]", "Empties the arrays and objects at a path, and sets the numbers there to 0."),
    Spec::new("json.debug", -2, inspect::debug)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(Flags::READONLY)
        .keys(&[Keys::at(2, READ)])
        .doc("subcommand [key [path]]", "MEMORY returns the bytes of memory of the values at a path; HELP lists the subcommands."),
    JSON.row("json.del", -2, |ctx, args| run(ctx, args, remove::del), DELETES, MATCHES)
        .doc("key [path]", "Removes the values at a path, and the key if nothing is left."),
    JSON.row("json.forget", -2, |ctx, args| run(ctx, args, remove::del), DELETES, MATCHES)
        .doc("key [path]", "Another name for JSON.DEL."),
    JSON.row("json.get", -2, get::get, READS, SIZE)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .doc("key [INDENT indent] [NEWLINE newline] [SPACE space] [FORMAT format] [path [path ...]]", "Returns the values at one or more paths as JSON text."),
    JSON.since("2.6.0").row("json.merge", -4, |ctx, args| run(ctx, args, set::merge), UPDATES, SIZE)
        .doc("key path value", "Merges a patch into the values at a path, as RFC 7396 describes."),
    Spec::new("json.mget", -3, get::mget)
        .of(Group::Json, "1.0.0", SIZE)
        .flags(Flags::READONLY)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .keys(&[Keys::range(1, -2, 1, READ)])
        .doc("key [key ...] path", "Returns the values at one path in several documents."),
    Spec::new("json.mset", -4, |ctx, args| run(ctx, args, set::mset))
        .of(Group::Json, "2.6.0", SIZE)
        .flags(GROW)
        .keys(&[Keys::range(1, -1, 3, UPDATE)])
        .doc("key path value [key path value ...]", "Stores values at paths in several documents at once."),
    JSON.row("json.numincrby", 4, |ctx, args| run(ctx, args, scalars::numincrby), CHANGES_IN_PLACE, MATCHES)
        .doc("key path value", "Adds a number to the numbers at a path."),
    JSON.row("json.nummultby", 4, |ctx, args| run(ctx, args, scalars::nummultby), CHANGES_IN_PLACE, MATCHES)
        .doc("key path value", "Multiplies the numbers at a path by a number."),
    JSON.since("2.0.0").row("json.numpowby", 4, |ctx, args| run(ctx, args, scalars::numpowby), CHANGES_IN_PLACE, MATCHES)
        .doc("key path value", "Raises the numbers at a path to a power."),
    JSON.row("json.objkeys", -2, inspect::objkeys, READS, SIZE)
        .doc("key [path]", "Returns the names of the members of the objects at a path."),
    JSON.row("json.objlen", -2, inspect::objlen, READS, MATCHES)
        .doc("key [path]", "Returns the numbers of members of the objects at a path."),
    JSON.row("json.resp", -2, get::resp, READS, SIZE)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .doc("key [path]", "Returns the values at a path as nested arrays of the protocol."),
    JSON.row("json.set", -4, |ctx, args| run(ctx, args, set::set), UPDATES, SIZE)
        .doc("key path value [NX | XX] [FORMAT format] [FPHA type]", "Stores a value at a path, or creates a document."),
    JSON.row("json.strappend", -3, |ctx, args| run(ctx, args, scalars::strappend), INSERTS, MATCHES)
        .doc("key [path] value", "Appends a JSON string to the strings at a path."),
    JSON.row("json.strlen", -2, inspect::strlen, READS, MATCHES)
        .doc("key [path]", "Returns the lengths in bytes of the strings at a path."),
    JSON.since("2.0.0").row("json.toggle", 3, |ctx, args| run(ctx, args, scalars::toggle), CHANGES_IN_PLACE, MATCHES)
        .doc("key path", "Negates the booleans at a path."),
    JSON.row("json.type", -2, inspect::type_of, READS, MATCHES)
        .doc("key [path]", "Returns the types of the values at a path."),
];
