//! INFO: metrics about the server, in sections of `field:value` lines.
//!
//! Shape: a section is a row of [`SECTIONS`] and a function that writes its fields to
//! [`InfoFields`]. The metrics of the process are read at most once per call.
//! Source: redis.io/commands/info; field names as Redis 7.2 and Valkey 9 have them.

mod backends;
mod fields;
mod keysizes;
mod reports;
mod server;

pub(crate) use fields::{
    InfoFields, Metric, MetricKind, Sample, SampleValue, Samples, counter, gauge,
};

use super::row;
use crate::client::SessionFlags;
use crate::ctx::{ServerCtx, ServerSpec};
use crate::memory::facts;
use crate::stats::CommandStats;
use crate::{cdc, client, cluster, compression, memory, persistence, replication, stats, tiering};
use dovetail_command::Outcome;
use dovetail_command::ctx::{ProcessStats, TlsCertificates};
use dovetail_command::options::{db_indexes, is};
use dovetail_command::rows::{ANY_STATE, PER_SHARD};
use dovetail_resp::Args;
use dovetail_seam::host::Headroom;
use dovetail_seam::value_type::ModuleValue as _;

pub(crate) const SPECS: &[ServerSpec] = &[row("info", -1, "1.0.0", ANY_STATE, info)
    .categories(dovetail_command::Categories::DANGEROUS)
    .tips(PER_SHARD)
    .history(&[("7.0.0", "Several sections in one call.")])
    .doc(
        "[section [section ...]]",
        "Returns figures about the server, in sections.",
    )];

/// The data from which the sections of INFO are written.
pub(crate) struct View<'a, 'c> {
    pub(crate) ctx: &'a ServerCtx<'c>,
    /// INFO fills this only for [`PROCESS_SECTIONS`].
    pub(crate) facts: ProcessStats,
    /// The same. `None` also if the host does not know its memory.
    pub(crate) headroom: Option<Headroom>,
    /// The certificates for encrypted connections.
    pub(crate) certificates: TlsCertificates,
}

impl<'a, 'c> View<'a, 'c> {
    pub(crate) fn of(ctx: &'a mut ServerCtx<'c>) -> Self {
        let facts = facts(ctx);
        ctx.server.stats.note_memory(facts.used_memory, ctx.now);
        let headroom = Headroom::measure(ctx.host);
        Self {
            headroom,
            ..Self::with_facts(ctx, facts)
        }
    }

    fn with_facts(ctx: &'a mut ServerCtx<'c>, facts: ProcessStats) -> Self {
        collect_lookup_counts(ctx);
        let certificates = ctx.host.tls_certificates();
        Self {
            ctx,
            facts,
            headroom: None,
            certificates,
        }
    }

    /// How many clients wait in a blocking command. The client of a suspended script does not count.
    pub(crate) fn blocked_clients(&self) -> usize {
        let busy = usize::from(self.ctx.server.is_unit_suspended());
        self.ctx.server.clients.blocked() - busy
    }

    /// The name and the statistics of each command that was called or rejected.
    pub(crate) fn used_commands(&self) -> impl Iterator<Item = (&str, &CommandStats)> {
        let rows = self.ctx.commands.rows().map(|(_, row)| &*row.full_name);
        let all = rows.zip(self.ctx.server.stats.commands());
        all.filter(|(_, stats)| stats.calls + stats.rejected + stats.failed > 0)
    }
}

/// Says which INFO requests include a section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shown {
    /// The section is included even when INFO has no arguments.
    ByDefault,
    /// The section is included only if INFO names it, or is called with `all` or `everything`.
    WithAll,
    /// The section is included only if INFO names it.
    ByName,
    /// Like `ByDefault` if the server has a store for cold values, and like `ByName` otherwise.
    WithTiering,
    /// Like `ByDefault` if values in memory are compressed, and like `ByName` otherwise.
    WithCompression,
    /// Like `ByDefault` if change data capture is on, and like `ByName` otherwise.
    WithCdc,
}

/// The title of a section, when it is shown, and the function that writes its fields. The title is also the argument
/// that selects the section, in upper or lower case, and with `_` for a space.
type Section = (&'static str, Shown, fn(&View<'_, '_>, &mut InfoFields));

/// All sections, in the order of the reply.
const SECTIONS: &[Section] = &[
    ("Server", Shown::ByDefault, server::server),
    ("Clients", Shown::ByDefault, client::info::clients),
    ("Memory", Shown::ByDefault, memory::info::memory),
    (
        "Persistence",
        Shown::ByDefault,
        persistence::info::persistence,
    ),
    ("Tiered", Shown::WithTiering, tiering::info::tiered),
    (
        "Compression",
        Shown::WithCompression,
        compression::info::compression,
    ),
    ("Threads", Shown::ByDefault, server::threads),
    ("Stats", Shown::ByDefault, stats::info::stats),
    (
        "Replication",
        Shown::ByDefault,
        replication::info::replication,
    ),
    ("CDC", Shown::WithCdc, cdc::info),
    ("CPU", Shown::ByDefault, server::cpu),
    ("Modules", Shown::ByDefault, modules),
    ("Commandstats", Shown::WithAll, stats::info::commandstats),
    ("Errorstats", Shown::ByDefault, stats::info::errorstats),
    ("Latencystats", Shown::WithAll, stats::info::latencystats),
    ("Cluster", Shown::ByDefault, cluster::info::cluster),
    ("Cluster Info", Shown::WithAll, cluster::info::cluster_info),
    ("Keyspace", Shown::ByDefault, stats::info::keyspace),
    ("Hotkeys", Shown::ByDefault, stats::info::hotkeys),
    ("TLS", Shown::WithAll, server::tls),
    ("Backends", Shown::WithAll, backends::backends),
    ("Conditions", Shown::WithAll, conditions),
    ("Debug", Shown::ByName, stats::info::debug),
];

/// The sections that show metrics of the process. Reading those takes several syscalls, which cost more than most sections.
const PROCESS_SECTIONS: [&str; 2] = ["Memory", "CPU"];

/// Room for the text of all sections on most servers, so that it is not copied as it grows.
const TEXT_BYTES: usize = 12 << 10;

/// Replies: verbatim text; empty when none of the given sections exists.
fn info(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    // A sentinel has no role in replication, and no keys.
    if ctx
        .server
        .clients
        .has_flag(ctx.conn, SessionFlags::DISCOVERY)
    {
        let text = sections(ctx, args, |title| title == "Server");
        ctx.reply.verbatim("txt", text.as_bytes());
        return Ok(());
    }

    let mut sizes = None;
    if args.iter_from(1).any(|name| is(name, "keysizes")) {
        sizes = Some(keysizes::count(ctx)?);
    }

    let mut out = InfoFields::appending_to(sections(ctx, args, |_| true));
    if let Some(sizes) = sizes {
        out.begin_section("Keysizes");
        sizes.put(&mut out);
    }
    ctx.reply.verbatim("txt", out.into_text().as_bytes());
    Ok(())
}

/// The text of the sections that `args` asks for and whose titles `is_offered` accepts.
pub fn sections(ctx: &mut ServerCtx<'_>, args: &Args<'_>, is_offered: fn(&str) -> bool) -> String {
    let shows_process = SECTIONS.iter().any(|&(title, shown, _)| {
        PROCESS_SECTIONS.contains(&title) && is_wanted(title, shown, args, ctx)
    });
    let view = if shows_process {
        View::of(ctx)
    } else {
        View::with_facts(ctx, ProcessStats::default())
    };

    let mut out = InfoFields::appending_to(String::with_capacity(TEXT_BYTES));
    for &(title, shown, put) in SECTIONS {
        if is_offered(title) && is_wanted(title, shown, args, view.ctx) {
            out.begin_section(title);
            put(&view, &mut out);
        }
    }
    if is_offered("Modules") {
        reports::put_wanted(view.ctx, args, &mut out);
    }
    out.into_text()
}

/// The metrics that the sections export. It leaves out what would iterate over keys.
pub(crate) fn samples(view: &View<'_, '_>) -> Samples {
    let sections = [
        server::server,
        client::info::clients,
        memory::info::memory,
        persistence::info::persistence,
        stats::info::stats,
        replication::info::replication,
        server::cpu,
        cluster::info::cluster,
        cluster::info::cluster_info,
        tiering::info::tiered,
        compression::info::compression,
        cdc::info,
    ];
    InfoFields::samples_of(|out| {
        for section in sections {
            section(view, out);
        }
    })
}

/// Writes an INFO field for each current problem that needs an operator's attention, the worst first.
fn conditions(view: &View<'_, '_>, out: &mut InfoFields) {
    for condition in view.ctx.server.stats.alerts().present() {
        out.put(condition.name, condition);
    }
}

/// Writes a line for each module, and for each block of data that a missing module has written beside the keys.
fn modules(view: &View<'_, '_>, out: &mut InfoFields) {
    for module in view.ctx.commands.modules() {
        let name = module.name;
        let version = module.version;
        let rest = "api=1,filters=0,usedby=[],using=[],options=[]";
        out.put("module", format_args!("name={name},ver={version},{rest}"));
    }

    let blocks = view.ctx.keyspace.module_blocks();
    let states = view.ctx.modules;
    let carried = blocks
        .iter()
        .filter(|block| !states.reads_block(block.data.id()));
    for (index, block) in carried.enumerate() {
        let id = block.data.id();
        let place = block.position.name();
        let bytes = block.file_bytes;
        let name = id.name();
        let version = id.version();
        out.put(
            format_args!("carried_block{index}"),
            format_args!("type={name},version={version},place={place},bytes={bytes}"),
        );
    }
}

/// Whether the arguments of INFO select the section `title`.
fn is_wanted(title: &str, shown: Shown, args: &Args<'_>, ctx: &ServerCtx<'_>) -> bool {
    let by_default = match shown {
        Shown::ByDefault => true,
        Shown::WithTiering => ctx.keyspace.tier().is_some(),
        Shown::WithCompression => ctx.keyspace.uses_compression(),
        Shown::WithCdc => ctx.server.stats.cdc().is_on(),
        Shown::WithAll | Shown::ByName => false,
    };
    if args.len() == 1 {
        return by_default;
    }

    let with_all = by_default || shown == Shown::WithAll;
    args.iter_from(1).any(|arg| {
        names_section(arg, title)
            || (by_default && is(arg, "default"))
            || (with_all && (is(arg, "all") || is(arg, "everything")))
    })
}

/// Whether `arg` is `title` in any case, with `_` for a space.
fn names_section(arg: &[u8], title: &str) -> bool {
    let name = title.bytes().map(|byte| match byte {
        b' ' => b'_',
        _ => byte.to_ascii_lowercase(),
    });
    name.eq(arg.iter().map(u8::to_ascii_lowercase))
}

/// Adds the lookup counters of all databases to the statistics of the keyspace.
pub(super) fn collect_lookup_counts(ctx: &mut ServerCtx<'_>) {
    for index in db_indexes(ctx.keyspace) {
        let (hits, misses) = ctx.keyspace.db(index).take_lookups();
        ctx.keyspace.stats.hits += hits;
        ctx.keyspace.stats.misses += misses;
    }
}

/// Formats a number of bytes for humans: `1.50M`.
pub(crate) fn human(bytes: u64) -> String {
    const UNITS: [(u64, &str); 5] = [
        (1 << 50, "P"),
        (1 << 40, "T"),
        (1 << 30, "G"),
        (1 << 20, "M"),
        (1 << 10, "K"),
    ];
    match UNITS.iter().find(|(size, _)| bytes >= *size) {
        None => format!("{bytes}B"),
        Some((size, unit)) => format!("{:.2}{unit}", ratio(bytes, *size)),
    }
}

/// `part` divided by `whole`; 0 if `whole` is 0.
pub(crate) fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 {
        0.0
    } else {
        part as f64 / whole as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_formatted_with_a_unit() {
        assert_eq!(human(0), "0B");
        assert_eq!(human(1023), "1023B");
        assert_eq!(human(1536), "1.50K");
        assert_eq!(human(3 << 30), "3.00G");
    }
}
