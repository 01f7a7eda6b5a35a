//! The data commands, one file or folder per family.
//!
//! Each file begins with its rows, `SPECS`. The handlers and their helpers follow. A handler that only chooses a
//! variant of a shared function, such as LPUSH, may be a closure in its row.
//!
//! A family does not import another family: shared parts are in `common` and in `dovetail_command`.

#![forbid(unsafe_code)]

mod arrays;
mod bitmaps;
mod common;
mod geo;
mod hashes;
mod hyperloglog;
mod keys;
mod lists;
mod sets;
mod streams;
mod strings;
mod zsets;

use dovetail_command::Spec;

/// The commands of all data types, and those on keys.
pub static FAMILIES: &[&[Spec]] = &[
    strings::SPECS,
    strings::set::SPECS,
    strings::compare::SPECS,
    strings::many::SPECS,
    strings::counters::SPECS,
    strings::increx::SPECS,
    strings::edit::SPECS,
    strings::lcs::SPECS,
    bitmaps::SPECS,
    bitmaps::ranges::SPECS,
    bitmaps::operations::SPECS,
    bitmaps::fields::SPECS,
    hashes::fields::SPECS,
    hashes::counters::SPECS,
    hashes::scan::SPECS,
    hashes::expiry::SPECS,
    lists::push_pop::SPECS,
    lists::move_many::SPECS,
    lists::index::SPECS,
    sets::members::SPECS,
    sets::scan::SPECS,
    sets::algebra::SPECS,
    sets::sizes::SPECS,
    sets::expiry::SPECS,
    zsets::change::SPECS,
    zsets::read::SPECS,
    zsets::ranges::SPECS,
    zsets::algebra::SPECS,
    zsets::pops::SPECS,
    zsets::transfer::SPECS,
    zsets::scan::SPECS,
    streams::add::SPECS,
    streams::idempotent::SPECS,
    streams::read::SPECS,
    streams::groups::SPECS,
    streams::read_group::SPECS,
    streams::acks::SPECS,
    streams::pending::SPECS,
    streams::claim::SPECS,
    streams::info::SPECS,
    arrays::write::SPECS,
    arrays::read::SPECS,
    arrays::aggregate::SPECS,
    arrays::grep::SPECS,
    hyperloglog::SPECS,
    geo::SPECS,
    geo::search::SPECS,
    keys::basic::SPECS,
    keys::expiry::SPECS,
    keys::scan::SPECS,
    keys::sort::SPECS,
    keys::transfer::SPECS,
    keys::dump::SPECS,
    keys::object::SPECS,
    keys::presize::SPECS,
];
