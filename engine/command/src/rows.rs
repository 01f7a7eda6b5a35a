//! The flags, tips and rows that several families of commands use in their tables.

use super::{Ctx, Flags, Group, KeyFlags, Keys, Outcome, Spec, docs};
use dovetail_resp::Args;

/// A read that takes constant or logarithmic time.
pub const FAST_READ: Flags = Flags::READONLY.union(Flags::FAST);
/// A write that takes constant or logarithmic time, and needs no more memory.
pub const FAST_WRITE: Flags = Flags::WRITE.union(Flags::FAST);
/// A write that may need more memory.
pub const GROW: Flags = Flags::WRITE.union(Flags::DENYOOM);
/// A write that takes constant or logarithmic time, and may need more memory.
pub const FAST_GROW: Flags = GROW.union(Flags::FAST);
/// A write that may block the client.
pub const BLOCKING_WRITE: Flags = Flags::WRITE.union(Flags::BLOCKING);
/// A write that may block the client, and may need more memory.
pub const BLOCKING_GROW: Flags = GROW.union(Flags::BLOCKING);
/// The command also runs while the dataset is loading or stale.
pub const ANY_STATE: Flags = Flags::LOADING.union(Flags::STALE);
/// The command takes constant or logarithmic time, and also runs while the dataset is loading or stale.
pub const FAST_ANY_STATE: Flags = ANY_STATE.union(Flags::FAST);
/// The command runs in any state of the server, but scripts cannot call it.
pub const CLIENTS_ONLY: Flags = ANY_STATE.union(Flags::NOSCRIPT);
/// The flags of an administrative command: [`CLIENTS_ONLY`] plus the flag `admin`.
pub const ADMIN: Flags = CLIENTS_ONLY.union(Flags::ADMIN);

/// The command returns data of the key.
pub const READ: KeyFlags = KeyFlags::RO.union(KeyFlags::ACCESS);
/// The command changes data of the key.
pub const UPDATE: KeyFlags = KeyFlags::RW.union(KeyFlags::UPDATE);
/// The command adds data to the key.
pub const INSERT: KeyFlags = KeyFlags::RW.union(KeyFlags::INSERT);
/// The command removes data from the key.
pub const DELETE: KeyFlags = KeyFlags::RW.union(KeyFlags::DELETE);
/// The command changes data of the key and returns them.
pub const CHANGE: KeyFlags = UPDATE.union(KeyFlags::ACCESS);
/// The command removes data from the key, and returns or moves them.
pub const TAKE: KeyFlags = DELETE.union(KeyFlags::ACCESS);
/// The command replaces the whole value.
pub const OVERWRITE: KeyFlags = KeyFlags::OW.union(KeyFlags::UPDATE);
/// The command stores a whole value, but only at a key that does not exist.
pub const CREATE: KeyFlags = KeyFlags::OW.union(KeyFlags::INSERT);
/// The key specifications of a command that moves elements from its first key to its second key.
pub const MOVED: &[Keys] = &[Keys::first(TAKE), Keys::at(2, INSERT)];

/// Command tips: the same request may get different replies.
pub const VARIES: &[&str] = &["nondeterministic_output"];
/// Tips: the order of the elements in the reply is not defined.
pub const UNORDERED: &[&str] = &["nondeterministic_output_order"];
/// Tips: the command must succeed on all nodes of a cluster.
pub const ALL_NODES: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];
/// Tips: the command must succeed on the primaries of all shards.
pub const ALL_SHARDS: &[&str] = &["request_policy:all_shards", "response_policy:all_succeeded"];
/// Command tips: a client sends the command to all shards, and each shard gives a different reply.
pub const PER_SHARD: &[&str] = &[
    "nondeterministic_output",
    "request_policy:all_shards",
    "response_policy:special",
];
/// Command tips: a client needs special logic to choose the nodes for this command and to combine their replies.
pub const SPECIAL: &[&str] = &[
    "nondeterministic_output",
    "request_policy:special",
    "response_policy:special",
];

/// The time complexity of a command that does constant work for each of its keys.
pub const PER_KEY: &str = "O(N) where N is the number of keys";

/// The row of a command that only has subcommands.
#[must_use]
pub const fn container(name: &'static str, group: Group, since: &'static str) -> Spec {
    Spec::new(name, -2, missing_subcommand).of(group, since, "Depends on the subcommand")
}

/// The row of the subcommand HELP.
#[must_use]
pub const fn help(group: Group, since: &'static str) -> Spec {
    Spec::new("help", 2, reply_help)
        .of(group, since, "O(1)")
        .flags(ANY_STATE)
        .doc("", "Explains the subcommands.")
}

fn missing_subcommand(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    Err(ctx.arity_error())
}

/// The handler of the subcommand HELP.
///
/// # Errors
/// None; it has the signature of a handler.
pub fn reply_help(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let container = ctx.command_name().trim_end_matches("|help").to_owned();
    docs::help(ctx, &container);
    Ok(())
}
