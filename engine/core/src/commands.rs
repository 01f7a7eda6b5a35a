//! The command table of the core: the commands of all features, and those that a sentinel reuses.

use crate::ctx::ServerSpec;

/// The commands that need the whole server. Each feature declares its own.
pub static SERVER_FAMILIES: &[&[ServerSpec]] = &[
    crate::transaction::commands::SPECS,
    crate::client::commands::SPECS,
    crate::cluster::commands::SPECS,
    crate::client::connection_commands::SPECS,
    crate::pubsub::commands::SPECS,
    crate::migrate::command::SPECS,
    crate::replication::wait::SPECS,
    crate::replication::commands::SPECS,
    crate::scripting::commands::SPECS,
    crate::scripting::commands::CONTAINER_SPECS,
    crate::scripting::function_commands::SPECS,
    crate::scripting::function_commands::CONTAINER_SPECS,
    crate::acl::commands::SPECS,
    crate::admin::command::SPECS,
    crate::admin::config::SPECS,
    crate::admin::debug::SPECS,
    crate::admin::flush::SPECS,
    crate::stats::hotkeys::commands::SPECS,
    crate::admin::info::SPECS,
    crate::stats::latency::commands::SPECS,
    crate::admin::lolwut::SPECS,
    crate::memory::commands::SPECS,
    crate::admin::misc::SPECS,
    crate::persistence::commands::SPECS,
    crate::shutdown::command::SPECS,
    crate::stats::slowlog::commands::SPECS,
];

pub use crate::admin::info::sections;
pub use crate::admin::{has_given_password, is_stranger};

/// The commands that a server has in addition if it starts with `quorum-members`.
pub const DISCOVERY: &[ServerSpec] = crate::replication::DISCOVERY_COMMANDS;

/// The commands that a server has in addition if it starts with `enable-test-commands`.
pub const TEST: &[ServerSpec] = crate::testing::commands::SPECS;

/// ACL.
pub const ACL: &[ServerSpec] = crate::acl::commands::SPECS;
/// CLIENT.
pub const CLIENT: &[ServerSpec] = crate::client::commands::SPECS;
/// COMMAND.
pub const COMMAND: &[ServerSpec] = crate::admin::command::SPECS;
/// The connection commands, such as AUTH, HELLO and PING.
pub const CONNECTION: &[ServerSpec] = crate::client::connection_commands::SPECS;
/// INFO.
pub const INFO: &[ServerSpec] = crate::admin::info::SPECS;
/// Publish and subscribe.
pub const PUBSUB: &[ServerSpec] = crate::pubsub::commands::SPECS;
/// The replication commands, such as ROLE.
pub const REPLICATION: &[ServerSpec] = crate::replication::commands::SPECS;
/// SHUTDOWN.
pub const SHUTDOWN: &[ServerSpec] = crate::shutdown::command::SPECS;
