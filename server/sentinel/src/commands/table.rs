//! The command table of a sentinel: SENTINEL, and some commands of an ordinary server, a few with another handler.

use super::{alter, check_is_operator, query, serve, server};
use dovetail_acl::Catalog;
use dovetail_command::{CmdError, CommandTable, Flags, Group, Outcome, docs};
use dovetail_core::{ServerCtx, ServerHandler, ServerSpec, commands, server_spec};
use dovetail_resp::Args;

/// Makes a command handler from a function that needs only the monitor.
macro_rules! own {
    ($run:path) => {
        |ctx, args| serve(ctx, args, $run)
    };
}

/// Like `own`, for a command that strangers may not run.
macro_rules! for_operators {
    ($run:path) => {
        |ctx, args| check_is_operator(ctx).and_then(|()| serve(ctx, args, $run))
    };
}

/// All commands of a sentinel: the same that redis-sentinel has.
pub(crate) const FAMILIES: &[&[ServerSpec]] = &[
    &[CLIENT.subcommands(&OF_CLIENT)],
    commands::COMMAND,
    &[
        ACL.subcommands(&OF_ACL),
        row(commands::CONNECTION, "auth"),
        row(commands::CONNECTION, "hello"),
        row(commands::CONNECTION, "ping"),
        row(commands::PUBSUB, "psubscribe"),
        row(commands::PUBSUB, "punsubscribe"),
        row(commands::PUBSUB, "subscribe"),
        row(commands::PUBSUB, "unsubscribe"),
        replaced(commands::INFO, "info", server::info),
        replaced(commands::PUBSUB, "publish", own!(server::publish)),
        replaced(commands::REPLICATION, "role", own!(server::role)),
        replaced(
            commands::SHUTDOWN,
            "shutdown",
            for_operators!(server::shutdown),
        )
        .doc("[NOSAVE | SAVE] [NOW] [FORCE]", "Ends the sentinel."),
        sub("sentinel", -2, missing_subcommand, "2.8.4")
            .doc("", "Shows and changes the watched primaries.")
            .subcommands(OF_SENTINEL),
    ],
];

/// The catalog of a sentinel's commands, against which ACL rules are checked.
#[must_use]
pub fn catalog() -> Catalog {
    CommandTable::new(FAMILIES, &[], &[]).catalog()
}

const ACL: ServerSpec = row(commands::ACL, "acl");
const CLIENT: ServerSpec = row(commands::CLIENT, "client");

/// The subcommands of CLIENT. Strangers may not silence the sentinel, or cut off its peers.
const OF_CLIENT: [ServerSpec; CLIENT.subcommands.len()] = {
    let all = CLIENT.subcommands;
    let run: ServerHandler = |ctx, args| run_for_operator(CLIENT.subcommands, ctx, args);
    let mut rows = *all.first_chunk().expect("the length is theirs");
    rows[position(all, "kill")].run = run;
    rows[position(all, "pause")].run = run;
    rows
};

/// The subcommands of ACL. Strangers may not run the administrative ones. Those that change users also save them.
const OF_ACL: [ServerSpec; ACL.subcommands.len()] = {
    let mut rows: [ServerSpec; _] = *ACL.subcommands.first_chunk().expect("the length is theirs");
    let mut at = 0;
    while at < rows.len() {
        if rows[at].info.flags.intersects(Flags::ADMIN) {
            rows[at].run = |ctx, args| run_for_operator(ACL.subcommands, ctx, args);
        }
        at += 1;
    }
    rows[position(ACL.subcommands, "deluser")].run = change_users;
    rows[position(ACL.subcommands, "setuser")].run = change_users;
    rows
};

const OF_SENTINEL: &[ServerSpec] = &[
sub("ckquorum", 3, own!(query::ckquorum), "2.8.4").doc("master-name", "Checks whether enough sentinels answer for the quorum, and for the majority that authorizes a failover."),
sub("config", -3, for_operators!(alter::config), "6.2.0").doc("<SET parameter value [parameter value ...] | GET parameter [parameter ...]>", "Sets or returns options of the sentinel itself."),
sub("debug", -2, for_operators!(alter::debug), "7.0.0").doc("[parameter value [parameter value ...]]", "Returns or sets periods and timeouts, in milliseconds."),
sub("failover", -3, for_operators!(alter::failover), "2.8.4").doc("master-name [COORDINATED]", "Promotes a replica without asking the other sentinels; with COORDINATED only if the primary hands over."),
sub("flushconfig", 2, for_operators!(alter::confirm_saved), "2.8.4").doc("", "Writes the configuration file, with the present state."),
GET_ADDRESS,
alias("get-primary-addr-by-name", GET_ADDRESS),
sub("help", 2, help, "6.2.0").flags(Flags::empty()).doc("", "Explains the subcommands."),
sub("info-cache", -3, own!(query::info_cache), "3.2.0").doc("master-name [master-name ...]", "Returns the last INFO of primaries and their replicas."),
IS_DOWN,
alias("is-primary-down-by-addr", IS_DOWN),
MASTER,
alias("primary", MASTER),
MASTERS,
alias("primaries", MASTERS),
sub("monitor", 6, for_operators!(alter::monitor), "2.8.4").doc("name ip port quorum", "Starts watching a primary."),
sub("myid", 2, own!(query::my_id), "6.2.0").doc("", "Returns the id of this sentinel."),
sub("pending-scripts", 2, own!(query::pending_scripts), "2.8.4").doc("", "Describes the scripts that run or wait."),
sub("remove", 3, for_operators!(alter::remove_primary), "2.8.4").doc("master-name", "Stops watching a primary."),
REPLICAS,
alias("slaves", REPLICAS),
sub("reset", 3, for_operators!(alter::reset_matching), "2.8.4").doc("pattern", "Forgets the replicas and sentinels of the primaries whose names match."),
sub("sentinels", 3, own!(query::sentinels), "2.8.4").doc("master-name", "Describes the other sentinels that watch a primary."),
sub("set", -5, for_operators!(alter::set), "2.8.4").doc("master-name option value [option value ...]", "Changes the settings of a primary."),
sub("simulate-failure", -3, for_operators!(alter::simulate_failure), "3.2.0").doc("[CRASH-AFTER-ELECTION] [CRASH-AFTER-PROMOTION] [HELP]", "Lets this sentinel crash during its next failover."),
];

const GET_ADDRESS: ServerSpec = sub(
    "get-master-addr-by-name",
    3,
    own!(query::get_address),
    "2.8.4",
)
.doc("master-name", "Returns the address of a primary.");
const IS_DOWN: ServerSpec = sub("is-master-down-by-addr", 6, own!(query::is_down), "2.8.4").doc(
    "ip port current-epoch runid",
    "Returns whether this sentinel sees a primary as down; with a run id, also votes.",
);
const MASTER: ServerSpec =
    sub("master", 3, own!(query::master), "2.8.4").doc("master-name", "Describes a primary.");
const MASTERS: ServerSpec =
    sub("masters", 2, own!(query::masters), "2.8.4").doc("", "Describes all watched primaries.");
const REPLICAS: ServerSpec = sub("replicas", 3, own!(query::replicas), "5.0.0")
    .doc("master-name", "Describes the replicas of a primary.");

const fn sub(
    name: &'static str,
    arity: i16,
    run: ServerHandler,
    since: &'static str,
) -> ServerSpec {
    server_spec(name, arity, run)
        .of(
            Group::Sentinel,
            since,
            "O(N) where N is the number of watched servers and sentinels",
        )
        .flags(Flags::ADMIN)
}

/// A subcommand under a second name. As in Redis, each name has a permission of its own.
const fn alias(name: &'static str, mut spec: ServerSpec) -> ServerSpec {
    spec.info.name = name;
    spec
}

/// The position of a command among `specs`. The build fails if there is none.
const fn position(specs: &[ServerSpec], name: &str) -> usize {
    let mut at = 0;
    while !specs[at].info.name.eq_ignore_ascii_case(name) {
        at += 1;
    }
    at
}

/// The entry of the command `name` in an ordinary server's table `specs`.
const fn row(specs: &[ServerSpec], name: &str) -> ServerSpec {
    specs[position(specs, name)]
}

/// The entry of the command `name` in `specs`, with `run` as its handler.
const fn replaced(specs: &[ServerSpec], name: &str, run: ServerHandler) -> ServerSpec {
    ServerSpec {
        run,
        ..row(specs, name)
    }
}

/// Runs one of the `subcommands` of an ordinary server, unless the client is a stranger.
fn run_for_operator(
    subcommands: &[ServerSpec],
    ctx: &mut ServerCtx<'_>,
    args: &Args<'_>,
) -> Outcome {
    check_is_operator(ctx)?;
    let name = ctx.commands.row(ctx.command).spec.name;
    (row(subcommands, name).run)(ctx, args)
}

/// Runs an ACL subcommand as an ordinary server does, then saves the users in the configuration file.
fn change_users(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    run_for_operator(ACL.subcommands, ctx, args)?;
    server::save_users(ctx);
    Ok(())
}

fn missing_subcommand(_ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    Err(CmdError::Arity("sentinel".into()))
}

fn help(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    docs::help(ctx, "sentinel");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_docs_can_describe_the_arguments_of_all_subcommands() {
        for ServerSpec { info: spec, .. } in OF_SENTINEL {
            let arguments = docs::arguments_of(spec).expect(spec.name);
            assert_eq!(
                arguments.is_empty(),
                spec.syntax.is_empty(),
                "{}",
                spec.name
            );
        }
    }
}
