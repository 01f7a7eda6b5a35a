//! The commands `JSON.*`.
//!
//! Each command takes a path in one of two dialects. For a JSONPath it replies with an array that has an element for
//! each match. For a legacy path it replies with one result: a read for the first match, a write for the last one.

mod access;
mod arrays;
mod change;
mod errors;
mod get;
mod inspect;
mod patch;
mod remove;
mod replies;
mod scalars;
mod set;

use dovetail_context::rows::{CHANGE, DELETE, GROW, INSERT, READ, TAKE, UPDATE};
use dovetail_context::{Flags, Group, Keys, Spec};

const MATCHES: &str = "O(1) for a path of names and indexes; O(N) for a path that visits N values";
const SIZE: &str = "O(N) where N is the size of the values, plus the values that the path visits";

/// The rows of the commands. Their versions are those of the module RedisJSON.
pub(crate) const SPECS: &[Spec] = &[
    Spec::new("json.arrappend", -3, arrays::arrappend)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(GROW)
        .keys(&[Keys::first(INSERT)])
        .doc("key path value [value ...]", "Appends values to the arrays at a path."),
    Spec::new("json.arrindex", -4, inspect::arrindex)
        .of(Group::Json, "1.0.0", SIZE)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc("key path value [start [stop]]", "Returns the index of the first occurrence of a value in the arrays at a path."),
    Spec::new("json.arrinsert", -5, arrays::arrinsert)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(GROW)
        .keys(&[Keys::first(INSERT)])
        .doc("key path index value [value ...]", "Inserts values before an index into the arrays at a path."),
    Spec::new("json.arrlen", -2, inspect::arrlen)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc("key [path]", "Returns the lengths of the arrays at a path."),
    Spec::new("json.arrpop", -2, arrays::arrpop)
        .of(Group::Json, "1.0.0", SIZE)
        .flags(Flags::WRITE)
        .keys(&[Keys::first(TAKE)])
        .doc("key [FORMAT format] [path [index]]", "Removes and returns one element of each array at a path, by default the last."),
    Spec::new("json.arrtrim", 5, arrays::arrtrim)
        .of(Group::Json, "1.0.0", SIZE)
        .flags(Flags::WRITE)
        .keys(&[Keys::first(DELETE)])
        .doc("key path start stop", "Keeps only a range of the elements of the arrays at a path."),
    Spec::new("json.clear", -2, remove::clear)
        .of(Group::Json, "2.0.0", MATCHES)
        .flags(Flags::WRITE)
        .keys(&[Keys::first(DELETE)])
        .doc("key [path]", "Empties the arrays and objects at a path, and sets the numbers there to 0."),
    Spec::new("json.debug", -2, inspect::debug)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(Flags::READONLY)
        .keys(&[Keys::at(2, READ)])
        .doc("subcommand [key [path]]", "MEMORY returns the bytes of memory of the values at a path; HELP lists the subcommands."),
    Spec::new("json.del", -2, remove::del)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(Flags::WRITE)
        .keys(&[Keys::first(DELETE)])
        .doc("key [path]", "Removes the values at a path, and the key if nothing is left."),
    Spec::new("json.forget", -2, remove::del)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(Flags::WRITE)
        .keys(&[Keys::first(DELETE)])
        .doc("key [path]", "Another name for JSON.DEL."),
    Spec::new("json.get", -2, get::get)
        .of(Group::Json, "1.0.0", SIZE)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc("key [INDENT indent] [NEWLINE newline] [SPACE space] [FORMAT format] [path [path ...]]", "Returns the values at one or more paths as JSON text."),
    Spec::new("json.merge", -4, set::merge)
        .of(Group::Json, "2.6.0", SIZE)
        .flags(GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc("key path value", "Merges a patch into the values at a path, as RFC 7396 describes."),
    Spec::new("json.mget", -3, get::mget)
        .of(Group::Json, "1.0.0", SIZE)
        .flags(Flags::READONLY)
        .keys(&[Keys::range(1, -2, 1, READ)])
        .doc("key [key ...] path", "Returns the values at one path in several documents."),
    Spec::new("json.mset", -4, set::mset)
        .of(Group::Json, "2.6.0", SIZE)
        .flags(GROW)
        .keys(&[Keys::range(1, -1, 3, UPDATE)])
        .doc("key path value [key path value ...]", "Stores values at paths in several documents at once."),
    Spec::new("json.numincrby", 4, scalars::numincrby)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(Flags::WRITE)
        .keys(&[Keys::first(CHANGE)])
        .doc("key path value", "Adds a number to the numbers at a path."),
    Spec::new("json.nummultby", 4, scalars::nummultby)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(Flags::WRITE)
        .keys(&[Keys::first(CHANGE)])
        .doc("key path value", "Multiplies the numbers at a path by a number."),
    Spec::new("json.numpowby", 4, scalars::numpowby)
        .of(Group::Json, "2.0.0", MATCHES)
        .flags(Flags::WRITE)
        .keys(&[Keys::first(CHANGE)])
        .doc("key path value", "Raises the numbers at a path to a power."),
    Spec::new("json.objkeys", -2, inspect::objkeys)
        .of(Group::Json, "1.0.0", SIZE)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc("key [path]", "Returns the names of the members of the objects at a path."),
    Spec::new("json.objlen", -2, inspect::objlen)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc("key [path]", "Returns the numbers of members of the objects at a path."),
    Spec::new("json.resp", -2, get::resp)
        .of(Group::Json, "1.0.0", SIZE)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc("key [path]", "Returns the values at a path as nested arrays of the protocol."),
    Spec::new("json.set", -4, set::set)
        .of(Group::Json, "1.0.0", SIZE)
        .flags(GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc("key path value [NX | XX] [FORMAT format] [FPHA type]", "Stores a value at a path, or creates a document."),
    Spec::new("json.strappend", -3, scalars::strappend)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(GROW)
        .keys(&[Keys::first(INSERT)])
        .doc("key [path] value", "Appends a JSON string to the strings at a path."),
    Spec::new("json.strlen", -2, inspect::strlen)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc("key [path]", "Returns the lengths in bytes of the strings at a path."),
    Spec::new("json.toggle", 3, scalars::toggle)
        .of(Group::Json, "2.0.0", MATCHES)
        .flags(Flags::WRITE)
        .keys(&[Keys::first(CHANGE)])
        .doc("key path", "Negates the booleans at a path."),
    Spec::new("json.type", -2, inspect::type_of)
        .of(Group::Json, "1.0.0", MATCHES)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc("key [path]", "Returns the types of the values at a path."),
];
