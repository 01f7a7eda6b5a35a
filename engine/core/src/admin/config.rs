//! CONFIG GET, SET and REWRITE: reads and changes settings, and writes them back to the configuration file.

use super::row;
use crate::acl::apply_requirepass;
use crate::cluster::await_cluster;
use crate::ctx::{ServerCtx, ServerHandler, ServerSpec, container, help};
use crate::expire::update_expiry;
use crate::replication::roles;
use dovetail_base::glob::{CaseFold, is_pattern, matches_within};
use dovetail_command::budget::ELEMENT_BYTES;
use dovetail_command::ctx::HostError;
use dovetail_command::options::is;
use dovetail_command::rows::{ADMIN, ALL_NODES};
use dovetail_command::{CmdError, Group, Outcome};
use dovetail_config::{
    Changes, Config, Directive, Effect, Kind, Mutability, SetError, Visibility, find, matching,
};
use dovetail_resp::Args;
use dovetail_seam::log_event;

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

/// The patterns of CONFIG GET or INFO, if the budget pays for matching them with the names of all directives.
fn afford_patterns<'a>(ctx: &ServerCtx<'_>, args: &Args<'a>) -> Result<Vec<&'a [u8]>, CmdError> {
    let budget = ctx.budget(args);
    let names = || dovetail_config::all().flat_map(Directive::names);
    for (index, pattern) in args.iter_from(2).filter(|it| is_pattern(it)).enumerate() {
        for name in names() {
            // The names are input, so that a few usual patterns work under any limit.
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
    let patterns = afford_patterns(ctx, args)?;
    let found = ctx.config.get(&patterns);
    let is_unique = |at: usize| found[at + 1..].iter().all(|other| other.0 != found[at].0);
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

/// Replies: an array with a map for each directive. The fields `syntax`, `default` and `summary` are additions to
/// Valkey's.
fn info(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let patterns = afford_patterns(ctx, args)?;
    let mut rows: Vec<&Directive> = Vec::new();
    for (_, row) in matching(&patterns) {
        if rows.iter().all(|known| known.name != row.name) {
            rows.push(row);
        }
    }
    ctx.reply.array(rows.len());
    for row in rows {
        let (kind, values, range) = syntax_of(&row.kind, ctx.config);
        let default = row.value(&Config::default());
        let fields = [
            ("name", row.name.to_owned()),
            ("type", kind.to_owned()),
            ("flags", flags_of(row)),
            ("alias", row.aliases.join(" ")),
            ("values", values),
            ("range", range),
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

/// Describes a directive's values for CONFIG INFO: the type name, the allowed words, and the numeric range.
fn syntax_of(kind: &Kind, config: &Config) -> (&'static str, String, String) {
    let number = |range: String| ("numeric", String::new(), range);
    match kind {
        Kind::Bool => ("bool", "yes no".to_owned(), String::new()),
        Kind::Int { low, high } | Kind::Clamped { low, high } => number(format!("{low}..{high}")),
        Kind::Octal { high } => number(format!("0..{high:o}")),
        Kind::Memory { low, high } => number(format!("{low}..{high}")),
        Kind::SignedMemory => number(format!("-1..{}", i64::MAX)),
        Kind::MemoryOrPercent => number(String::new()),
        Kind::OrAuto(inner) => ("special", "auto".to_owned(), syntax_of(inner, config).2),
        Kind::Choice(words) | Kind::Choices(words) => ("enum", words.join(" "), String::new()),
        Kind::Backend(selector) => (
            "enum",
            config.backend_names(*selector).join(" "),
            String::new(),
        ),
        Kind::Text | Kind::PlainText | Kind::Checked { .. } | Kind::Secret => {
            ("string", String::new(), String::new())
        }
        Kind::Letters | Kind::List { .. } => ("special", String::new(), String::new()),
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
    ctx.server.stats.reset();
    ctx.server.stats.tiered.reset(ctx.now.monotonic);
    if let Some(tier) = ctx.keyspace.tier() {
        tier.reset_stats();
    }
    ctx.server.replication.reset_stats();
    let stats = &mut ctx.keyspace.stats;
    stats.hits = 0;
    stats.misses = 0;
    stats.expired = 0;
    stats.evicted = 0;
    stats.lazily_freed = 0;
    ctx.reply.ok();
    Ok(())
}

fn rewrite(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    rewrite_file(ctx, Config::rewrite)
}

/// A function that computes the new text of the configuration file from the settings, the old text and the ACL
/// users.
type Rewrite = fn(&Config, &[u8], Option<&[Vec<u8>]>) -> Vec<u8>;

pub(super) fn rewrite_file(ctx: &mut ServerCtx<'_>, rewrite: Rewrite) -> Outcome {
    let done = rewrite_quietly(ctx, rewrite);
    done.map_err(|HostError(why)| CmdError::text(format!("ERR {why}")))?;
    ctx.reply.ok();
    Ok(())
}

/// Rewrites the configuration file, without a reply.
pub(super) fn rewrite_quietly(ctx: &mut ServerCtx<'_>, rewrite: Rewrite) -> Result<(), HostError> {
    let config = &*ctx.config;
    let users = if config.security.aclfile.is_empty() {
        ctx.acl.config_lines(&config.security)
    } else {
        Vec::new()
    };
    ctx.host
        .rewrite_config(&mut |old| rewrite(config, old, Some(&users)))
}

/// Directives that say where the dataset is stored. They may not change while the dataset is being loaded, or is
/// about to be replaced by another dataset.
const REFUSED_WHILE_LOADING: &[&str] = &["appendonly", "persistence-backend", "dir"];

/// Effects: the new values are applied before the reply. If one of them fails, all values are reverted.
fn set(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if !args.len().is_multiple_of(2) {
        return Err(CmdError::Syntax);
    }
    let argv: Vec<&[u8]> = args.iter_from(2).collect();
    let pairs: Vec<(&[u8], &[u8])> = argv.chunks(2).map(|pair| (pair[0], pair[1])).collect();
    let needs_dataset = |name| REFUSED_WHILE_LOADING.iter().any(|it| is(name, it));
    debug_assert!(
        REFUSED_WHILE_LOADING
            .iter()
            .all(|name| find(name.as_bytes()).is_some_and(|(_, row)| row.aliases.is_empty())),
        "a client could set the directive by its alias"
    );
    let is_loading =
        ctx.server.persistence.is_loading() || ctx.server.persistence.is_async_loading();
    if is_loading && pairs.iter().any(|(name, _)| needs_dataset(name)) {
        return Err(CmdError::LOADING);
    }
    let locality = super::locality(ctx);
    let refused = |error: SetError| CmdError::text(format!("ERR {error}"));
    let changes = ctx.config.set(&pairs, locality).map_err(refused)?;
    let is_given = |directive: &str| pairs.iter().any(|(name, _)| is(name, directive));
    if let Err((name, why)) = ctx.server.persistence.follow_backend(ctx.config, &is_given) {
        changes.revert(ctx.config);
        return Err(refused(SetError::refused(name, why)));
    }
    // Setting the name of a certificate file again asks the server to read the file again.
    let sets_tls = pairs
        .iter()
        .any(|(name, _)| name.to_ascii_lowercase().starts_with(b"tls-"));
    if changes.is_empty() && !sets_tls {
        ctx.reply.ok();
        return Ok(());
    }
    let poller = match apply_to_process(ctx, &changes, sets_tls) {
        Ok(poller) => poller,
        Err((name, HostError(why))) => {
            changes.revert(ctx.config);
            // The process may have applied some values already: apply the old ones again.
            if let Err(HostError(why)) = ctx.host.reconfigure(ctx.config) {
                let line = format!("Cannot restore the old configuration: {why}");
                ctx.host.log(log_event::CONFIG_RESTORE_FAILED, &line);
            }
            if sets_tls {
                // Ignore errors: if the old certificate files cannot be read any more, the loaded certificates stay
                // in use.
                let _ignored = ctx.host.update_certificates(ctx.config);
            }
            let asked = find(pairs[0].0).map_or("", |(name, _)| name);
            let name = if name.is_empty() { asked } else { name };
            return Err(refused(SetError::refused(name, why)));
        }
    };
    if poller.is_some() {
        ctx.server.effects().switch_poller = poller;
    }
    apply_to_engine(ctx, &changes);
    log_ignored(ctx, &changes);
    if changes.contains("appendonly") || changes.contains("persistence-backend") {
        ctx.server.effects().switch_log = Some(changes);
    } else {
        ctx.reply.ok();
    }
    Ok(())
}

/// Logs a line for each changed directive that this version accepts but does not implement.
fn log_ignored(ctx: &mut ServerCtx<'_>, changes: &Changes) {
    for (name, row) in changes.iter() {
        if let Effect::Later(why) = row.effect {
            let line = format!("CONFIG SET {name} has no effect in this version: {why}");
            ctx.host.log(log_event::SETTING_IGNORED, &line);
        }
    }
}

/// Directives that say where the server listens.
const OF_LISTENERS: [&str; 5] = ["port", "bind", "metrics-port", "metrics-bind", "tls-port"];

/// Applies the changed directives that affect the process, which may fail. Returns the new poller if its directive
/// has changed.
///
/// # Errors
/// The directive that failed, and the reason.
fn apply_to_process(
    ctx: &mut ServerCtx<'_>,
    changes: &Changes,
    sets_tls: bool,
) -> Result<Option<&'static str>, (&'static str, HostError)> {
    let blame = |suspects: &[&str]| {
        debug_assert!(
            suspects
                .iter()
                .all(|name| find(name.as_bytes()).is_some_and(|(_, row)| row.name == *name)),
            "the error would name another directive, because one of these does not exist: {suspects:?}"
        );
        let suspect = changes.iter().find(|(_, row)| suspects.contains(&row.name));
        let suspect = suspect.or_else(|| changes.iter().next());
        suspect.map_or("", |(name, _)| name)
    };
    let mut poller = None;
    if changes.contains("poller") {
        let name = ctx.config.network.poller.as_str();
        let chosen = ctx.host.choose_poller(name);
        poller = Some(chosen.map_err(|why| ("poller", why))?);
    }
    let done = ctx.host.reconfigure(ctx.config);
    let suspects = ["maxclients", "oom-score-adj-values", "oom-score-adj", "dir"];
    done.map_err(|why| (blame(&suspects), why))?;
    if sets_tls {
        let done = ctx.host.update_certificates(ctx.config);
        done.map_err(|why| (blame(&[]), why))?;
    }
    if sets_tls || OF_LISTENERS.iter().any(|name| changes.contains(name)) {
        let closed = ctx.host.update_listeners(ctx.config);
        let closed = closed.map_err(|why| (blame(&OF_LISTENERS), why))?;
        ctx.server.effects().close_listeners = Some(closed);
    }
    Ok(poller)
}

/// Whether a change of the directive `name` affects the cluster bus or the other nodes.
fn concerns_cluster(name: &str) -> bool {
    let others = ["port", "tls-port", "tls-cluster", "availability-zone"];
    name.starts_with("cluster-") || others.contains(&name)
}

/// Applies the changes to the engine, which cannot fail. Directives that are read from the
/// configuration on each use need nothing here.
fn apply_to_engine(ctx: &mut ServerCtx<'_>, changes: &Changes) {
    ctx.keyspace
        .set_notify(ctx.config.observe.notify_keyspace_events);
    ctx.keyspace.configure(ctx.config);
    ctx.server.stats.apply(ctx.config);
    ctx.server.persistence.apply(ctx.config);
    update_expiry(ctx);
    ctx.server.replication.apply(ctx.config);
    ctx.server
        .replication
        .update_restriction(ctx.now.monotonic, ctx.config);
    if ctx.server.replication.waits_for_acks() {
        roles::start_streaming(ctx);
    }
    let of_sockets = [
        "tcp-keepalive",
        "max-new-connections-per-cycle",
        "max-new-tls-connections-per-cycle",
        "maxclients",
        "bind-source-addr",
        "io-threads",
        "io-threads-always-active",
    ];
    if of_sockets.iter().any(|name| changes.contains(name)) {
        ctx.server.effects().apply_socket_options = true;
    }
    if changes.contains("io-threads") {
        ctx.host.check_io_threads(ctx.config);
    }
    if changes.iter().any(|(_, row)| concerns_cluster(row.name)) {
        await_cluster(ctx);
        if let Some(bus) = &mut ctx.server.cluster {
            bus.configure(ctx.config);
        }
    }
    if changes.contains("client-output-buffer-limit") || changes.contains("repl-backlog-size") {
        ctx.server.replication.forget_overruns();
    }
    if changes.contains("requirepass") {
        apply_requirepass(ctx);
    }
    let most = ctx.config.security.acllog_max_len;
    ctx.acl.log.limit(most);
}
