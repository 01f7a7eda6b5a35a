//! The commands of Redis and Valkey that this server does not have yet.
//!
//! They are no typing errors, and a configuration file may forbid them with `rename-command`. A test of the command
//! table compares the list with the public one.

const NAMES: &[&str] = &["backup", "sentinel"];

/// Commands of later versions that are left out on purpose: each would need a new data type or mechanism.
const LEFT_OUT: &[&str] = &[
    "arcount",
    "ardel",
    "ardelrange",
    "arget",
    "argetrange",
    "argrep",
    "arinfo",
    "arinsert",
    "arlastitems",
    "arlen",
    "armget",
    "armset",
    "arnext",
    "arop",
    "arring",
    "arscan",
    "arseek",
    "arset",
    "bitconvert",
    "bitrangeintarray",
    "bitroarop",
    "bless",
    "himport",
    "phdel",
    "phget",
    "phgetall",
    "phmget",
    "phmset",
    "phpathcount",
    "phpathdel",
    "phpathexists",
    "phpathscan",
    "phprefixes",
    "phscan",
    "phset",
    "vadd",
    "vcard",
    "vdim",
    "vemb",
    "vgetattr",
    "vinfo",
    "vismember",
    "vlinks",
    "vrandmember",
    "vrange",
    "vrem",
    "vsetattr",
    "vsim",
];

/// Whether Redis or Valkey have a command `name` that this server does not have yet, ignoring case.
#[must_use]
pub fn is_not_yet_here(name: &[u8]) -> bool {
    let mut names = NAMES.iter().chain(LEFT_OUT);
    names.any(|known| known.as_bytes().eq_ignore_ascii_case(name))
}
