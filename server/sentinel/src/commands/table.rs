//! The tables of all commands and subcommands.

use super::{Call, CommandResult, alter, info, query, server};
use crate::sentinel::Sentinel;
use dovetail_acl::Categories;

/// The handler of a command that needs the watcher only.
macro_rules! watching {
    ($run:path) => {
        |sentinel, call| $run(&mut sentinel.watcher, call)
    };
}

/// A row of the table: one command or subcommand.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) name: &'static str,
    pub(crate) aliases: &'static [&'static str],
    /// The number of words in a request, including the name. A negative arity `-n` means at least `n`.
    pub(crate) arity: i64,
    pub(crate) summary: &'static str,
    pub(crate) categories: Categories,
    pub(crate) subcommands: &'static [Self],
    pub(crate) run: fn(&mut Sentinel, &mut Call<'_>) -> CommandResult,
}

impl Command {
    /// Whether a request may have this many words.
    pub(crate) fn takes(&self, words: usize) -> bool {
        let words = i64::try_from(words).unwrap_or(i64::MAX);
        if self.arity < 0 {
            words >= -self.arity
        } else {
            words == self.arity
        }
    }

    /// Whether clients may run it before they have logged in.
    pub(crate) fn needs_no_login(&self) -> bool {
        matches!(self.name, "auth" | "hello")
    }

    const fn of(mut self, categories: Categories) -> Self {
        self.categories = categories;
        self
    }

    const fn with(mut self, subcommands: &'static [Self]) -> Self {
        self.subcommands = subcommands;
        self
    }

    const fn also_called(mut self, aliases: &'static [&'static str]) -> Self {
        self.aliases = aliases;
        self
    }
}

const fn row(
    name: &'static str,
    arity: i64,
    run: fn(&mut Sentinel, &mut Call<'_>) -> CommandResult,
    summary: &'static str,
) -> Command {
    Command {
        name,
        aliases: &[],
        arity,
        summary,
        categories: Categories::SLOW,
        subcommands: &[],
        run,
    }
}

const SLOW: Categories = Categories::SLOW;
const FAST: Categories = Categories::FAST;
const CONNECTION: Categories = Categories::CONNECTION;
const PUBSUB: Categories = Categories::PUBSUB;
const DANGEROUS: Categories = Categories::DANGEROUS;
/// For operators.
const ADMIN: Categories = Categories::ADMIN.union(DANGEROUS);

/// What commands about other connections need.
const OTHERS: Categories = SLOW.union(ADMIN).union(CONNECTION);
const HELP: &str = "\nPrint this help.";

/// A subcommand for operators.
const fn admin(
    name: &'static str,
    arity: i64,
    run: fn(&mut Sentinel, &mut Call<'_>) -> CommandResult,
    summary: &'static str,
) -> Command {
    row(name, arity, run, summary).of(SLOW.union(ADMIN))
}

/// A subcommand about the client's own connection.
const fn own(
    name: &'static str,
    arity: i64,
    run: fn(&mut Sentinel, &mut Call<'_>) -> CommandResult,
    summary: &'static str,
) -> Command {
    row(name, arity, run, summary).of(SLOW.union(CONNECTION))
}

/// All commands.
pub(crate) const COMMANDS: &[Command] = &[
    row(
        "acl",
        -2,
        Sentinel::no_subcommand,
        "Manages users and what they may do",
    )
    .with(OF_ACL),
    row("auth", -2, Sentinel::auth, "Authenticates the client").of(FAST.union(CONNECTION)),
    row(
        "client",
        -2,
        Sentinel::no_subcommand,
        "Lists, names and closes connections",
    )
    .with(OF_CLIENT),
    row(
        "command",
        -1,
        watching!(server::command_info),
        "Describes the commands",
    )
    .of(SLOW.union(CONNECTION))
    .with(OF_COMMAND),
    row("hello", -1, Sentinel::hello, "Selects the protocol version").of(FAST.union(CONNECTION)),
    row(
        "info",
        -1,
        info::info,
        "Returns information about the sentinel",
    )
    .of(SLOW.union(DANGEROUS)),
    row(
        "ping",
        -1,
        Sentinel::ping_back,
        "Returns PONG or the given message",
    )
    .of(FAST.union(CONNECTION)),
    row(
        "psubscribe",
        -2,
        Sentinel::psubscribe,
        "Subscribes to channels by pattern",
    )
    .of(SLOW.union(PUBSUB)),
    row(
        "publish",
        3,
        watching!(server::publish),
        "Receives the hello of another sentinel",
    )
    .of(FAST.union(PUBSUB)),
    row(
        "punsubscribe",
        -1,
        Sentinel::punsubscribe,
        "Unsubscribes from patterns",
    )
    .of(SLOW.union(PUBSUB)),
    row(
        "role",
        1,
        watching!(server::role),
        "Lists the watched primaries",
    )
    .of(FAST.union(ADMIN)),
    row(
        "sentinel",
        -2,
        Sentinel::no_subcommand,
        "Shows and changes the watched primaries",
    )
    .of(SLOW.union(ADMIN))
    .with(OF_SENTINEL),
    row(
        "shutdown",
        -1,
        watching!(server::shutdown),
        "Stops the sentinel",
    )
    .of(SLOW.union(ADMIN)),
    row(
        "subscribe",
        -2,
        Sentinel::subscribe,
        "Subscribes to channels",
    )
    .of(SLOW.union(PUBSUB)),
    row(
        "unsubscribe",
        -1,
        Sentinel::unsubscribe,
        "Unsubscribes from channels",
    )
    .of(SLOW.union(PUBSUB)),
];

/// The subcommands of ACL.
const OF_ACL: &[Command] = &[
    row(
        "cat",
        -2,
        Sentinel::acl_cat,
        "[<category>]\nList the categories, or the commands of a category.",
    ),
    admin(
        "deluser",
        -3,
        Sentinel::acl_deluser,
        "<username> [<username> ...]\nRemove users, and close their connections.",
    ),
    admin(
        "dryrun",
        -4,
        Sentinel::acl_dryrun,
        "<username> <command> [<arg> ...]\nCheck whether a user may run a command, without running it.",
    ),
    row(
        "genpass",
        -2,
        Sentinel::acl_genpass,
        "[<bits>]\nMake a password that nobody can guess.",
    ),
    admin(
        "getuser",
        3,
        Sentinel::acl_getuser,
        "<username>\nReturn the rules of a user.",
    ),
    row("help", 2, watching!(server::help), HELP),
    admin(
        "list",
        2,
        Sentinel::acl_list,
        "\nReturn all users with their rules.",
    ),
    admin(
        "load",
        2,
        Sentinel::acl_load,
        "\nReplace all users by those in the ACL file.",
    ),
    admin(
        "log",
        -2,
        Sentinel::acl_log,
        "[<count>|RESET]\nShow the commands and logins that were denied lately.",
    ),
    admin(
        "save",
        2,
        Sentinel::acl_save,
        "\nWrite all users to the ACL file.",
    ),
    admin(
        "setuser",
        -3,
        Sentinel::acl_setuser,
        "<username> [<rule> ...]\nAdd a user, or change its rules.",
    ),
    admin(
        "users",
        2,
        Sentinel::acl_users,
        "\nReturn the names of all users.",
    ),
    row(
        "whoami",
        2,
        Sentinel::acl_whoami,
        "\nReturn the user of this connection.",
    ),
];

/// The subcommands of CLIENT.
const OF_CLIENT: &[Command] = &[
    own("getname", 2, Sentinel::client_getname, "\nReturn the name of this connection."),
    own("help", 2, watching!(server::help), HELP),
    own("id", 2, Sentinel::client_id, "\nReturn the number of this connection."),
    own("info", 2, Sentinel::client_info, "\nReturn information about this connection."),
    admin("kill", -3, Sentinel::client_kill, "<ip:port>|<filter> <value> [<filter> <value> ...]\nClose connections by ADDR, LADDR, ID, TYPE or USER; SKIPME no includes this one.").of(OTHERS),
    admin("list", -2, Sentinel::client_list, "\nReturn information about all connections.").of(OTHERS),
    admin("no-evict", 3, Sentinel::client_flag, "(ON|OFF)\nAccepted for client libraries: it has no effect.").of(OTHERS),
    own("no-touch", 3, Sentinel::client_flag, "(ON|OFF)\nAccepted for client libraries: it has no effect."),
    own("setinfo", 4, Sentinel::client_setinfo, "<option> <value>\nSet the name (LIB-NAME) or version (LIB-VER) of the client library."),
    own("setname", 3, Sentinel::client_setname, "<name>\nSet the name of this connection."),
];

/// The subcommands of COMMAND.
const OF_COMMAND: &[Command] = &[
    own(
        "count",
        2,
        watching!(server::command_count),
        "\nReturn the number of commands.",
    ),
    own(
        "docs",
        -2,
        watching!(server::command_docs),
        "[<command-name> ...]\nReturn the documentation of commands.",
    ),
    own("help", 2, watching!(server::help), HELP),
    own(
        "info",
        -2,
        watching!(server::command_info),
        "[<command-name> ...]\nReturn details about commands.",
    ),
    own(
        "list",
        2,
        watching!(server::command_list),
        "\nReturn the names of all commands.",
    ),
];

/// The subcommands of SENTINEL.
const OF_SENTINEL: &[Command] = &[
    admin(
        "ckquorum",
        3,
        watching!(query::ckquorum),
        "<master-name>\n\
         Check if the current Sentinel configuration is able to reach the quorum\n\
         needed to failover a master and the majority needed to authorize the\n\
         failover.",
    ),
    admin(
        "config",
        -3,
        watching!(alter::config),
        "SET <param> <value> [<param> <value> ...] | GET <param> [<param> ...]\n\
         Set or get global Sentinel configuration parameters.",
    ),
    admin(
        "debug",
        -2,
        watching!(alter::debug),
        "[<param> <value> ...]\n\
         Show a list of configurable time parameters and their values (milliseconds).\n\
         Or update current configurable parameters values (one or more).",
    ),
    admin(
        "get-master-addr-by-name",
        3,
        watching!(query::get_address),
        "<master-name>\n\
         Return the ip and port number of the master with that name.",
    )
    .also_called(&["get-primary-addr-by-name"]),
    admin(
        "failover",
        -3,
        watching!(alter::failover),
        "<master-name> [COORDINATED]\n\
         Manually failover a master node without asking for agreement from other\n\
         Sentinels. With COORDINATED only if the master can hand over itself.",
    ),
    admin(
        "flushconfig",
        2,
        watching!(alter::confirm_saved),
        "\nForce Sentinel to rewrite its configuration on disk, including the current\n\
         Sentinel state.",
    ),
    admin(
        "info-cache",
        -3,
        watching!(query::info_cache),
        "<master-name>\n\
         Return last cached INFO output from masters and all its replicas.",
    ),
    admin(
        "is-master-down-by-addr",
        6,
        watching!(query::is_down),
        "<ip> <port> <current-epoch> <runid>\n\
         Check if the master specified by ip:port is down from current Sentinel's\n\
         point of view.",
    )
    .also_called(&["is-primary-down-by-addr"]),
    admin(
        "master",
        3,
        watching!(query::master),
        "<master-name>\nShow the state and info of the specified master.",
    )
    .also_called(&["primary"]),
    admin(
        "masters",
        2,
        watching!(query::masters),
        "\nShow a list of monitored masters and their state.",
    )
    .also_called(&["primaries"]),
    admin(
        "monitor",
        6,
        watching!(alter::monitor),
        "<name> <ip> <port> <quorum>\n\
         Start monitoring a new master with the specified name, ip, port and quorum.",
    ),
    admin(
        "myid",
        2,
        watching!(query::my_id),
        "\nReturn the ID of the Sentinel instance.",
    ),
    admin(
        "pending-scripts",
        2,
        watching!(query::pending_scripts),
        "\nGet pending scripts information.",
    ),
    admin(
        "remove",
        3,
        watching!(alter::remove_primary),
        "<master-name>\nRemove master from Sentinel's monitor list.",
    ),
    admin(
        "replicas",
        3,
        watching!(query::replicas),
        "<master-name>\nShow a list of replicas for this master and their state.",
    )
    .also_called(&["slaves"]),
    admin(
        "reset",
        3,
        watching!(alter::reset_matching),
        "<pattern>\nReset masters for specific master name matching this pattern.",
    ),
    admin(
        "sentinels",
        3,
        watching!(query::sentinels),
        "<master-name>\nShow a list of Sentinel instances for this master and their state.",
    ),
    admin(
        "set",
        -5,
        watching!(alter::set),
        "<master-name> <option> <value> [<option> <value> ...]\n\
         Set configuration parameters for certain masters.",
    ),
    admin(
        "simulate-failure",
        -3,
        watching!(alter::simulate_failure),
        "[CRASH-AFTER-ELECTION] [CRASH-AFTER-PROMOTION] [HELP]\n\
         Simulate a Sentinel crash.",
    ),
    row("help", 2, watching!(server::help), HELP),
];
