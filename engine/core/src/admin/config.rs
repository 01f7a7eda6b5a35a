//! CONFIG GET, SET and REWRITE: reads and changes settings, and writes them back to the configuration file.

use super::row;
use crate::ctx::{ServerCtx, ServerHandler, ServerSpec, container, help};
use crate::{
    acl, cluster, compression, expire, parameters, persistence, process, replication, stats,
    tiering,
};
use dovetail_base::glob::{CaseFold, is_pattern, matches_within};
use dovetail_command::budget::ELEMENT_BYTES;
use dovetail_command::rows::{ADMIN, ALL_NODES};
use dovetail_command::{CmdError, Group, Outcome};
use dovetail_config::{
    Apply, Changes, Config, ConfigError, Directive, Effect, Kind, Mutability, SetError,
    Unsupported, Visibility, matching,
};
use dovetail_dataset::keyspace::{KeyspaceStats, check_database_policies};
use dovetail_resp::Args;
use dovetail_seam::eviction::PolicyEntry;
use dovetail_seam::log_event;
use dovetail_seam::parameters::Tunable;
use std::borrow::Borrow;

const PER_LINE: &str = "O(N) where N is the length of the file";
const PER_DIRECTIVE: &str = "O(N) where N is the number of directives";

const fn sub(name: &'static str, arity: i16, cost: &'static str, run: ServerHandler) -> ServerSpec {
    row(name, arity, "2.0.0", ADMIN, run).cost(cost)
}

pub(crate) const SPECS: &[ServerSpec] = &[container("config", Group::Server, "2.0.0")
    .doc("", "Reads and changes the configuration.")
    .subcommands(&[
        sub("get", -3, PER_DIRECTIVE, get)
            .history(&[("7.0.0", "Several patterns in one call.")])
            .doc(
                "parameter [parameter ...]",
                "Returns the directives that match patterns.",
            ),
        help(Group::Server, "5.0.0"),
        sub("info", -3, PER_DIRECTIVE, info)
            .since("9.2.0")
            .doc(
                "parameter [parameter ...]",
                "Describes the directives that match patterns: their values, ranges, defaults and purpose.",
            ),
        sub("resetstat", 2, "O(1)", resetstat)
            .tips(ALL_NODES)
            .doc("", "Resets the statistics to zero."),
        sub("rewrite", 2, PER_LINE, rewrite)
            .since("2.8.0")
            .tips(ALL_NODES)
            .doc(
                "",
                "Writes the current configuration to the configuration file.",
            ),
        sub("set", -4, PER_DIRECTIVE, set)
            .tips(ALL_NODES)
            .history(&[("7.0.0", "Several directives in one call.")])
            .doc(
                "parameter value [parameter value ...]",
                "Changes directives: all of them or none.",
            ),
    ])];

/// Returns the patterns of CONFIG GET or CONFIG INFO. Fails if matching them against the names of
/// all directives exceeds the work budget of the request.
fn patterns_within_budget<'a>(
    ctx: &ServerCtx<'_>,
    args: &Args<'a>,
) -> Result<Vec<&'a [u8]>, CmdError> {
    let budget = ctx.budget(args);
    let names = || dovetail_config::all().flat_map(Directive::names);
    for (index, pattern) in args.iter_from(2).filter(|arg| is_pattern(arg)).enumerate() {
        for name in names() {
            // Count the names as input, which raises the budget: a few ordinary patterns then work
            // under any limit.
            if index == 0 {
                budget.add_input(ELEMENT_BYTES + name.len() as u64);
            }
            budget.spend(1)?;
            matches_within(pattern, name.as_bytes(), CaseFold::Insensitive, &budget)?;
        }
    }
    Ok(args.iter_from(2).collect())
}

/// Replies: a map of names to values.
fn get(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let patterns = patterns_within_budget(ctx, args)?;
    let mut found = ctx.config.get(&patterns);
    for (name, value) in &mut found {
        // Monitoring programs expect a number, and the size for `auto` changes with the write rate.
        if name.eq_ignore_ascii_case(b"repl-backlog-size") {
            let bytes = ctx.server.replication.backlog_bytes(ctx.config);
            *value = bytes.to_string().into_bytes();
        }
    }

    let is_unique = |index: usize| {
        found[index + 1..]
            .iter()
            .all(|other| other.0 != found[index].0)
    };
    debug_assert!(
        (0..found.len()).all(is_unique),
        "a directive is in the map twice"
    );
    ctx.reply.map(found.len());
    for (name, value) in &found {
        ctx.reply.bulk(name);
        ctx.reply.bulk(value);
    }
    Ok(())
}

/// `CONFIG INFO pattern ...`: replies with a map for each matching directive. The fields `syntax`,
/// `default` and `summary` are additions to Valkey's.
fn info(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let patterns = patterns_within_budget(ctx, args)?;
    // A directive may match under several aliases. List it once.
    let mut rows: Vec<&Directive> = Vec::new();
    for (_, row) in matching(&patterns) {
        if rows.iter().all(|listed| listed.name != row.name) {
            rows.push(row);
        }
    }

    ctx.reply.array(rows.len());
    for row in rows {
        let accepted = accepted_values(&row.kind, ctx.config);
        let default = row.value(&Config::default());
        let fields = [
            ("name", row.name.to_owned()),
            ("type", accepted.type_name.to_owned()),
            ("flags", flags_of(row)),
            ("alias", row.aliases.join(" ")),
            ("values", accepted.keywords),
            ("range", accepted.range.unwrap_or_default()),
            ("syntax", row.syntax(ctx.config)),
            ("default", String::from_utf8_lossy(&default).into_owned()),
            ("summary", row.summary()),
        ];
        ctx.reply.map(fields.len());
        for (name, value) in fields {
            ctx.reply.field(name).bulk(value.as_bytes());
        }
    }
    Ok(())
}

/// The values that a directive accepts, as CONFIG INFO describes them.
struct AcceptedValues {
    type_name: &'static str,
    /// The allowed keywords, separated by spaces.
    keywords: String,
    /// The smallest and the largest number, as `low..high`.
    range: Option<String>,
}

impl AcceptedValues {
    const fn of_type(type_name: &'static str) -> Self {
        Self {
            type_name,
            keywords: String::new(),
            range: None,
        }
    }

    fn with_keywords(self, keywords: &[impl Borrow<str>]) -> Self {
        Self {
            keywords: keywords.join(" "),
            ..self
        }
    }

    fn numeric(range: String) -> Self {
        Self {
            range: Some(range),
            ..Self::of_type("numeric")
        }
    }
}

fn accepted_values(kind: &Kind, config: &Config) -> AcceptedValues {
    let of_type = AcceptedValues::of_type;
    let numeric = AcceptedValues::numeric;
    match kind {
        Kind::Bool => of_type("bool").with_keywords(&["yes", "no"]),
        Kind::Int { low, high } | Kind::Clamped { low, high } => numeric(format!("{low}..{high}")),
        Kind::Octal { high } => numeric(format!("0..{high:o}")),
        Kind::Memory { low, high } => numeric(format!("{low}..{high}")),
        Kind::SignedMemory => numeric(format!("-1..{}", i64::MAX)),
        Kind::MemoryOrPercent => of_type("numeric"),
        Kind::OrAuto(inner) => AcceptedValues {
            range: accepted_values(inner, config).range,
            ..of_type("special").with_keywords(&["auto"])
        },
        Kind::Choice(keywords) | Kind::Choices(keywords) => of_type("enum").with_keywords(keywords),
        Kind::Backend(selector) => of_type("enum").with_keywords(config.backend_names(*selector)),
        Kind::Text | Kind::PlainText | Kind::Checked { .. } | Kind::Secret => of_type("string"),
        Kind::Letters | Kind::List { .. } => of_type("special"),
    }
}

fn flags_of(row: &Directive) -> String {
    let flags = [
        ("modifiable", row.mutability == Mutability::Mutable),
        ("immutable", row.mutability == Mutability::StartOnly),
        ("protected", row.mutability == Mutability::Protected),
        ("sensitive", matches!(row.kind, Kind::Secret)),
        ("multi-arg", row.kind.takes_many()),
        ("hidden", row.visibility == Visibility::Hidden),
    ];
    let set = flags.iter().filter(|(_, is_set)| *is_set);
    set.map(|(name, _)| *name).collect::<Vec<_>>().join(" ")
}

fn resetstat(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    super::info::collect_lookup_counts(ctx);
    ctx.server.stats.reset(ctx.now.monotonic);
    if let Some(tier) = ctx.keyspace.tier() {
        tier.reset_stats();
    }
    ctx.keyspace.reset_compression_stats();
    ctx.server.persistence.reset_stats();
    ctx.server.replication.reset_stats();
    ctx.server.stats.cdc_mut().reset_counters();
    ctx.keyspace.stats = KeyspaceStats::default();
    ctx.server.scripts.evicted = 0;
    ctx.reply.ok();
    Ok(())
}

fn rewrite(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    rewrite_file(ctx, Config::rewrite)
}

pub(super) fn rewrite_file(ctx: &mut ServerCtx<'_>, rewrite: acl::Rewrite) -> Outcome {
    let done = acl::rewrite_config(ctx, rewrite);
    done.map_err(|why| CmdError::text(format!("ERR {why}")))?;
    ctx.reply.ok();
    Ok(())
}

/// Makes a feature follow the configuration. It is called with the old values again if a later one fails.
type ApplyConfig = fn(&mut ServerCtx<'_>, &Changes) -> Result<(), SetError>;

/// The features that react to CONFIG SET. Those that can fail come first, and of these persistence last: an AOF that was
/// turned off cannot be continued.
const FEATURES: &[ApplyConfig] = &[
    tiering::apply_config,
    compression::apply_config,
    process::apply_config,
    process::update_certificates,
    process::update_listeners,
    persistence::apply_config,
    |ctx, _| {
        follow_config(ctx);
        Ok(())
    },
    replication::apply_config,
    cluster::apply_config,
    acl::apply_config,
];

/// Sets all state that is derived from the configuration alone. The start and CONFIG SET both call this, so a directive
/// cannot work for only one of them.
pub(crate) fn follow_config(ctx: &mut ServerCtx<'_>) {
    expire::follow_config(ctx);
    stats::follow_config(ctx);
}

/// For the start and CONFIG SET: checks the directives that have names of backends within their values.
pub(crate) fn resolve_backends(
    config: &mut Config,
    tunables: &[Tunable],
    policies: &'static [PolicyEntry],
) -> Result<(), Unsupported> {
    check_database_policies(config, policies).map_err(|reason| Unsupported {
        directive: "maxmemory-policy-db",
        reason: ConfigError::Other(reason),
    })?;
    parameters::resolve(config, tunables, policies)
}

/// CONFIG SET parameter value [parameter value ...]: applies the new values before the reply. If
/// one of them fails, all values are reverted.
fn set(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if !args.len().is_multiple_of(2) {
        return Err(CmdError::Syntax);
    }
    let argv: Vec<&[u8]> = args.iter_from(2).collect();
    let pairs: Vec<(&[u8], &[u8])> = argv.chunks(2).map(|pair| (pair[0], pair[1])).collect();

    // Protected directives may be allowed only for local clients.
    let locality = super::locality(ctx);
    let refused = |error: SetError| CmdError::text(format!("ERR {error}"));
    let changes = ctx.config.set(&pairs, locality).map_err(refused)?;

    // The new values are in the configuration now, so each refusal must revert them.
    let persistence = &ctx.server.persistence;
    if changes.mention(Apply::Storage)
        && (persistence.is_loading() || persistence.is_async_loading())
    {
        changes.revert(ctx.config);
        return Err(CmdError::LOADING);
    }
    // Make `appendonly` and `aof-use-rdb-preamble` agree with `persistence-backend`. That fails if
    // this request gives one of them a contradicting value.
    if let Err((name, why)) = persistence.follow_backend(ctx.config, &|name| changes.is_given(name))
    {
        changes.revert(ctx.config);
        return Err(refused(SetError::refused(name, why)));
    }
    let (tunables, policies) = (&*ctx.server.tunables, ctx.keyspace.available_policies());
    if let Err(Unsupported {
        directive: name,
        reason,
    }) = resolve_backends(ctx.config, tunables, policies)
    {
        changes.revert(ctx.config);
        return Err(refused(SetError::Failed { name, reason }));
    }
    if let Err(why) = parameters::check_changes(changes.before(), ctx.config, tunables) {
        changes.revert(ctx.config);
        return Err(refused(SetError::refused(parameters::DIRECTIVE, why)));
    }

    // Setting the name of a certificate file again asks the server to read the file again.
    if !changes.is_empty() || changes.mention(Apply::Certificates) {
        apply(ctx, &changes).map_err(refused)?;
        log_ignored(ctx, &changes);
    }
    ctx.reply.ok();
    Ok(())
}

/// Applies the new values to all features, or else the old ones again.
fn apply(ctx: &mut ServerCtx<'_>, changes: &Changes) -> Result<(), SetError> {
    for (index, feature) in FEATURES.iter().enumerate() {
        let Err(error) = feature(ctx, changes) else {
            continue;
        };

        changes.revert(ctx.config);
        // The feature that has failed may have applied some of its values.
        for feature in &FEATURES[..=index] {
            // The same error again, such as for a certificate file that has not changed, says nothing new.
            if let Err(restore_error) = feature(ctx, changes)
                && restore_error != error
                && let SetError::Failed { reason, .. } = restore_error
            {
                let line = format!("Cannot restore the old configuration: {reason}");
                ctx.host.log(log_event::CONFIG_RESTORE_FAILED, &line);
            }
        }
        return Err(error);
    }
    Ok(())
}

/// Logs a line for each changed directive that this version accepts but does not implement.
fn log_ignored(ctx: &mut ServerCtx<'_>, changes: &Changes) {
    for (name, row) in changes.iter() {
        if let Effect::Ignored(why) = row.effect {
            let line = format!("CONFIG SET {name} has no effect in this version: {why}");
            ctx.host.log(log_event::SETTING_IGNORED, &line);
        }
    }
}
