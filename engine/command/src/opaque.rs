//! Error messages for opaque values and unknown commands, which say which module is missing.
//!
//! A value is *opaque* if this server cannot read it: the server keeps its bytes, and saves them as it loaded them.

use crate::keys::find_key;
use crate::options::is;
use crate::{CmdError, CommandId, Ctx, Module};
use dovetail_dataset::value::module::{Opaque, StoredType, boxed};
use dovetail_resp::Args;
use dovetail_seam::value_type::{ModuleValue as _, TypeName};

/// Advice for the operator when an AOF contains a command of a module that this server does not have.
pub const LOG_ADVICE: &str = "run BGREWRITEAOF with aof-use-rdb-preamble yes on the server that wrote the log, while no \
    client uses the module; this server keeps the data of any module in a snapshot";

/// A widely used module of Redis. This server may lack the module, or only some of its types.
struct Foreign {
    /// The name in the reply of MODULE LIST on servers that have it.
    name: &'static str,
    /// The names of its types, separated by spaces.
    types: &'static str,
    /// Its commands, separated by spaces. A word that ends with a dot stands for all commands that begin with it.
    commands: &'static str,
    /// The cargo feature that builds it into Dovetail, if there is one.
    feature: Option<&'static str>,
}

const FOREIGN: &[Foreign] = &[
    Foreign {
        name: "search",
        types: "ft_index0 ft_invidx ft_tagidx numericdx scdtype00 trietype0 Vk-Search",
        commands: "FT. _FT.",
        feature: Some("search"),
    },
    Foreign {
        name: "ReJSON",
        types: "ReJSON-RL",
        commands: "JSON.",
        feature: Some("json"),
    },
    Foreign {
        name: "bf",
        types: "MBbloom-- bloomfltr MBbloomCF CMSk-TYPE TopK-TYPE TDIS-TYPE",
        commands: "BF. CF. CMS. TOPK. TDIGEST.",
        feature: Some("bloom"),
    },
    Foreign {
        name: "timeseries",
        types: "TSDB-TYPE",
        commands: "TS.",
        feature: Some("timeseries"),
    },
    Foreign {
        name: "vectorset",
        types: "vectorset",
        commands: "VADD VCARD VDIM VEMB VGETATTR VINFO VISMEMBER VLINKS VRANDMEMBER VRANGE VREM VSETATTR VSIM",
        feature: Some("vectorset"),
    },
    Foreign {
        name: "graph",
        types: "graphdata graphmeta",
        commands: "GRAPH.",
        feature: None,
    },
    Foreign {
        name: "redisgears_2",
        types: "GearsType",
        commands: "TFCALL TFCALLASYNC TFUNCTION _RG_INTERNALS.",
        feature: None,
    },
];

/// The module among `modules` that has the type `name`, whatever the version of the type.
#[must_use]
pub fn module_with_type<'m>(modules: &[&'m Module], name: TypeName) -> Option<&'m Module> {
    let wanted = module_name(modules, name)?;
    modules.iter().copied().find(|module| module.name == wanted)
}

/// The name of the module that has the type `name`: one of `modules`, or a widely used one.
#[must_use]
pub fn module_name(modules: &[&Module], name: TypeName) -> Option<&'static str> {
    let has_type = |module: &&Foreign| {
        module
            .types
            .split(' ')
            .any(|listed| listed == name.as_str())
    };
    let mut own = modules.iter();
    let own = own.find(|module| {
        module
            .types
            .iter()
            .any(|value_type| value_type.name == name)
    });
    own.map(|module| module.name)
        .or_else(|| Some(FOREIGN.iter().find(has_type)?.name))
}

/// Whether data of the type `stored` is opaque although its module is among `modules`. Clients expect such data to work.
#[must_use]
pub fn has_unreadable_format(modules: &[&Module], stored: StoredType) -> bool {
    stored.opaque_version.is_some() && module_with_type(modules, stored.name).is_some()
}

/// Names an opaque type, and says why a server with `modules` cannot read it. The text begins with "the type".
#[must_use]
pub fn describe(modules: &[&Module], carried: StoredType) -> String {
    let name = carried.name;
    if module_with_type(modules, name).is_some() {
        let version = carried.opaque_version.unwrap_or_default();
        return format!(
            "the type {name} in format version {version}, which this server cannot read"
        );
    }
    match module_name(modules, name) {
        Some(module) => format!("the type {name} of {}", missing(module)),
        None => format!("the type {name} of {UNNAMED}"),
    }
}

/// Stands for a missing module whose name is not known.
const UNNAMED: &str = "a module that this server does not have";

fn missing(module: &str) -> String {
    let text = format!("the module '{module}', which this server does not have");
    let row = FOREIGN.iter().find(|foreign| foreign.name == module);
    match row.and_then(|foreign| foreign.feature) {
        Some(feature) => {
            format!("{text}: build it with `cargo build --release --features {feature}`")
        }
        None => text,
    }
}

/// The row of [`FOREIGN`] that has the command `name`. `None` also if that module is among `modules`.
fn foreign_with_command(modules: &[&Module], name: &[u8]) -> Option<&'static Foreign> {
    let is_match = |listed: &str| {
        if listed.ends_with('.') {
            name.get(..listed.len())
                .is_some_and(|prefix| is(prefix, listed))
        } else {
            is(name, listed)
        }
    };
    let found = FOREIGN
        .iter()
        .find(|foreign| foreign.commands.split(' ').any(is_match));
    found.filter(|foreign| modules.iter().all(|module| module.name != foreign.name))
}

/// Whether the command `name` belongs to a module of Dovetail that is not among `modules`.
pub(crate) fn needs_feature(modules: &[&Module], name: &[u8]) -> bool {
    foreign_with_command(modules, name).is_some_and(|foreign| foreign.feature.is_some())
}

/// The name under which this server knows a propagated command. Redis 8 runs each change of a search index as an internal
/// command, such as `_FT.SYNUPDATE`, and propagates that. Its arguments are those of the command without the underscore.
pub(crate) fn public_name(name: &[u8]) -> &[u8] {
    match name.first_chunk::<4>() {
        Some(prefix) if prefix.eq_ignore_ascii_case(b"_FT.") => &name[1..],
        _ => name,
    }
}

/// For a command `name` that a server with `modules` does not know, a text such as "the module 'graph', which this
/// server does not have". `None` if the name does not look like that of a missing module's command.
#[must_use]
pub fn module_of_command(modules: &[&Module], name: &[u8]) -> Option<String> {
    if let Some(foreign) = foreign_with_command(modules, name) {
        return Some(missing(foreign.name));
    }

    // By convention, the commands of a module share a prefix that ends with a dot.
    let name = public_name(name);
    let prefix = &name[..=name.iter().position(|byte| *byte == b'.')?];
    let families = modules.iter().flat_map(|module| module.families);
    let mut specs = families.copied().flatten();
    let is_own = specs.any(|spec| {
        let start = spec.info.name.as_bytes().get(..prefix.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(prefix))
    });
    (!is_own).then(|| UNNAMED.to_owned())
}

/// Says that `key` holds an opaque value, and of which type; `None` if it holds none.
fn about_key(ctx: &Ctx<'_>, key: &[u8]) -> Option<String> {
    let entry = ctx.keyspace.peek_db(ctx.db).peek(&ctx.keyspace.key(key))?;
    // Opaque values are never cold.
    if entry.is_cold() {
        return None;
    }
    let carried = StoredType::carried(boxed::<Opaque>(entry)?.id());
    let what = describe(ctx.commands.modules(), carried);
    Some(format!("the key holds a value of {what}"))
}

/// If `command` may have failed with `error` because one of its keys holds an opaque value, says which module that
/// value needs. The commands of modules have their own errors for a wrong type, so each of their errors counts.
#[cold]
#[must_use]
pub fn reason_for_error(
    ctx: &Ctx<'_>,
    command: CommandId,
    args: &Args<'_>,
    error: &CmdError,
) -> Option<String> {
    let row = ctx.commands.row(command);
    if row.module.is_none() && !error.line().starts_with(b"WRONGTYPE") {
        return None;
    }

    let mut reason = None;
    let found = find_key(row.spec, args, |key| {
        reason = about_key(ctx, args.get(key.index));
        reason.is_some()
    });
    found.ok().and(reason)
}

/// If the unknown command in `args` belongs to a widely used module, or names a key with an opaque value, says which
/// module it needs. Only a client that may read the key learns about its value.
#[must_use]
pub fn reason_for_unknown_command(
    ctx: &Ctx<'_>,
    args: &Args<'_>,
    is_authenticated: bool,
) -> Option<String> {
    if let Some(foreign) = foreign_with_command(ctx.commands.modules(), args.get(0)) {
        return Some(format!("it needs {}", missing(foreign.name)));
    }

    let key = args.try_get(1)?;
    let may_read = is_authenticated && ctx.user().is_none_or(|user| user.may_read(ctx.db, key));
    if may_read { about_key(ctx, key) } else { None }
}
