//! The flags, tips and rows that several families of commands use in their tables.

use dovetail_context::command::{CmdError, Ctx, Flags, Group, KeyFlags, Keys, Outcome, Spec, docs};
use dovetail_resp::Args;

pub(crate) const FAST_READ: Flags = Flags::READONLY.union(Flags::FAST);
pub(crate) const FAST_WRITE: Flags = Flags::WRITE.union(Flags::FAST);
/// A write that may need more memory.
pub(crate) const GROW: Flags = Flags::WRITE.union(Flags::DENYOOM);
pub(crate) const FAST_GROW: Flags = GROW.union(Flags::FAST);
/// The command also runs while the dataset is loading or stale.
pub(crate) const ANY_STATE: Flags = Flags::LOADING.union(Flags::STALE);
/// The command runs in any state of the server, but scripts cannot call it.
pub(crate) const CLIENTS_ONLY: Flags = ANY_STATE.union(Flags::NOSCRIPT);
/// The flags of an administrative command: [`CLIENTS_ONLY`] plus the flag `admin`.
pub(crate) const ADMIN: Flags = CLIENTS_ONLY.union(Flags::ADMIN);

pub(crate) const READ: KeyFlags = KeyFlags::RO.union(KeyFlags::ACCESS);
pub(crate) const UPDATE: KeyFlags = KeyFlags::RW.union(KeyFlags::UPDATE);
pub(crate) const INSERT: KeyFlags = KeyFlags::RW.union(KeyFlags::INSERT);
pub(crate) const DELETE: KeyFlags = KeyFlags::RW.union(KeyFlags::DELETE);
/// The command changes data of the key and returns them.
pub(crate) const CHANGE: KeyFlags = UPDATE.union(KeyFlags::ACCESS);
/// The command removes data from the key, and returns or moves them.
pub(crate) const TAKE: KeyFlags = DELETE.union(KeyFlags::ACCESS);
/// The command replaces the whole value.
pub(crate) const OVERWRITE: KeyFlags = KeyFlags::OW.union(KeyFlags::UPDATE);
/// The command stores a whole value, but only at a key that does not exist.
pub(crate) const CREATE: KeyFlags = KeyFlags::OW.union(KeyFlags::INSERT);
/// The key specifications of a command that moves elements from its first key to its second key.
pub(crate) const MOVED: &[Keys] = &[Keys::first(TAKE), Keys::at(2, INSERT)];

/// Command tips: the same request may get different replies.
pub(crate) const VARIES: &[&str] = &["nondeterministic_output"];
/// Tips: the order of the elements in the reply is not defined.
pub(crate) const UNORDERED: &[&str] = &["nondeterministic_output_order"];
/// Tips: the command must succeed on all nodes of a cluster.
pub(crate) const ALL_NODES: &[&str] =
    &["request_policy:all_nodes", "response_policy:all_succeeded"];
/// Tips: the command must succeed on the primaries of all shards.
pub(crate) const ALL_SHARDS: &[&str] =
    &["request_policy:all_shards", "response_policy:all_succeeded"];
/// Command tips: a client sends the command to all shards, and each shard gives a different reply.
pub(crate) const PER_SHARD: &[&str] = &[
    "nondeterministic_output",
    "request_policy:all_shards",
    "response_policy:special",
];
/// Command tips: a client needs special logic to choose the nodes for this command and to combine their replies.
pub(crate) const SPECIAL: &[&str] = &[
    "nondeterministic_output",
    "request_policy:special",
    "response_policy:special",
];

pub(crate) const PER_KEY: &str = "O(N) where N is the number of keys";

/// The row of a command that only has subcommands.
pub(crate) const fn container(name: &'static str, group: Group, since: &'static str) -> Spec {
    Spec::new(name, -2, missing_subcommand).of(group, since, "Depends on the subcommand")
}

/// The row of the subcommand HELP.
pub(crate) const fn help(group: Group, since: &'static str) -> Spec {
    Spec::new("help", 2, reply_help)
        .of(group, since, "O(1)")
        .flags(ANY_STATE)
        .doc("", "Explains the subcommands.")
}

fn missing_subcommand(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    Err(CmdError::Arity(ctx.command_name().into()))
}

fn reply_help(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let container = ctx
        .command_name()
        .split('|')
        .next()
        .unwrap_or_default()
        .to_owned();
    docs::help(ctx, &container);
    Ok(())
}
