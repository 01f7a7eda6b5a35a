//! The commands, one file or folder per family.
//!
//! Each file begins with its rows, `SPECS`. The handlers and their helpers follow. A handler that only chooses a
//! variant of a shared function, such as LPUSH, may be a closure in its row.
//!
//! A family does not import another family: shared parts are in `common` and in `context`.

#![forbid(unsafe_code)]

mod acl;
mod bitmaps;
mod client;
mod cluster;
mod common;
mod connection;
mod geo;
mod hashes;
mod hyperloglog;
mod keys;
mod lists;
mod pubsub;
mod replication;
mod scripting;
mod server;
mod sets;
mod streams;
mod strings;
mod transactions;
mod zsets;

use dovetail_context::{Document, Spec, rows};

/// The parts that a sentinel reuses: some families of commands, and the text of INFO.
pub mod shared {
    use super::{Spec, acl, client, connection, pubsub, replication, server};

    pub use server::info::sections;

    /// ACL.
    pub const ACL: &[Spec] = acl::SPECS;
    /// CLIENT.
    pub const CLIENT: &[Spec] = client::SPECS;
    /// COMMAND.
    pub const COMMAND: &[Spec] = server::command::SPECS;
    /// The connection commands, such as AUTH, HELLO and PING.
    pub const CONNECTION: &[Spec] = connection::SPECS;
    /// INFO.
    pub const INFO: &[Spec] = server::info::SPECS;
    /// Publish and subscribe.
    pub const PUBSUB: &[Spec] = pubsub::SPECS;
    /// The replication commands, such as ROLE.
    pub const REPLICATION: &[Spec] = replication::SPECS;
    /// SHUTDOWN.
    pub const SHUTDOWN: &[Spec] = server::shutdown::SPECS;
}

/// The documents that the server offers over HTTP.
pub static DOCUMENTS: &[Document] = server::status::DOCUMENTS;

/// The commands of all families.
pub static FAMILIES: &[&[Spec]] = &[
    transactions::SPECS,
    client::SPECS,
    cluster::SPECS,
    connection::SPECS,
    pubsub::SPECS,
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
    hyperloglog::SPECS,
    geo::SPECS,
    geo::search::SPECS,
    keys::basic::SPECS,
    keys::expiry::SPECS,
    keys::scan::SPECS,
    keys::sort::SPECS,
    keys::transfer::SPECS,
    keys::dump::SPECS,
    keys::migrate::SPECS,
    keys::object::SPECS,
    keys::wait::SPECS,
    replication::SPECS,
    scripting::SPECS,
    scripting::CONTAINER_SPECS,
    scripting::functions::SPECS,
    scripting::functions::CONTAINER_SPECS,
    acl::SPECS,
    server::command::SPECS,
    server::config::SPECS,
    server::debug::SPECS,
    server::flush::SPECS,
    server::hotkeys::SPECS,
    server::info::SPECS,
    server::latency::SPECS,
    server::lolwut::SPECS,
    server::memory::SPECS,
    server::misc::SPECS,
    server::saving::SPECS,
    server::shutdown::SPECS,
    server::slowlog::SPECS,
];
