//! INFO: figures about the server, in sections of `field:value` lines.
//!
//! Shape: a section is a row of [`SECTIONS`] and a function that writes its fields with `put`. The
//! figures of the process are read once per call.
//! Source: redis.io/commands/info; field names as Redis 7.2 and Valkey 9 have them.

mod clients;
mod memory;
mod persistence;
mod replication;
mod server;
mod stats;
pub(super) mod tiered;

use crate::common::db_indexes;
use crate::rows::{ANY_STATE, PER_SHARD};
use dovetail_context::ctx::{ProcessStats, TlsCertificates};
use dovetail_context::{Ctx, Group, Outcome, Spec};
use dovetail_resp::Args;
use dovetail_seam::value_type::ModuleValue as _;
use std::fmt::{Display, Write};

pub(crate) const SPECS: &[Spec] = &[Spec::new("info", -1, info)
    .of(Group::Server, "1.0.0", "O(1)")
    .flags(ANY_STATE)
    .categories(dovetail_context::Categories::DANGEROUS)
    .tips(PER_SHARD)
    .history(&[("7.0.0", "Several sections in one call.")])
    .doc(
        "[section [section ...]]",
        "Returns figures about the server, in sections.",
    )];

/// The data from which the sections of INFO are written.
pub(super) struct View<'a, 'c> {
    /// The context of the command.
    pub(super) ctx: &'a Ctx<'c>,
    /// The current statistics of the process.
    pub(super) facts: ProcessStats,
    /// The certificates for encrypted connections.
    pub(super) certificates: TlsCertificates,
}

impl<'a, 'c> View<'a, 'c> {
    /// Collects the current data for INFO.
    pub(super) fn of(ctx: &'a mut Ctx<'c>) -> Self {
        collect_lookup_counts(ctx);
        let facts = ctx.facts();
        let stats = &mut ctx.observed.stats;
        stats.peak_memory = stats.peak_memory.max(facts.used_memory);
        let certificates = ctx.host.tls_certificates();
        Self {
            ctx,
            facts,
            certificates,
        }
    }
}

/// The lines of one section.
#[derive(Debug, Default)]
struct InfoFields(String);

impl InfoFields {
    /// Adds a line `name:value`.
    fn put(&mut self, name: impl Display, value: impl Display) {
        // Writing to a string cannot fail.
        let _ = write!(self.0, "{name}:{value}\r\n");
    }

    /// Adds the field `name` with a number of bytes, and the field `name_human` with a form such as `1.50M`.
    fn put_size(&mut self, name: &str, bytes: u64) {
        self.put(name, bytes);
        self.put(format_args!("{name}_human"), human(bytes));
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
}

struct Section {
    /// The title of the section in the reply. It is also the argument that selects the section, in upper or lower
    /// case.
    title: &'static str,
    shown: Shown,
    put: fn(&View<'_, '_>, &mut InfoFields),
}

const fn section(
    title: &'static str,
    shown: Shown,
    put: fn(&View<'_, '_>, &mut InfoFields),
) -> Section {
    Section { title, shown, put }
}

/// All sections, in the order of the reply.
const SECTIONS: &[Section] = &[
    section("Server", Shown::ByDefault, server::server),
    section("Clients", Shown::ByDefault, clients::clients),
    section("Memory", Shown::ByDefault, memory::memory),
    section("Persistence", Shown::ByDefault, persistence::persistence),
    section("Tiered", Shown::WithTiering, tiered::tiered),
    section("Threads", Shown::ByDefault, server::threads),
    section("Stats", Shown::ByDefault, stats::stats),
    section("Replication", Shown::ByDefault, replication::replication),
    section("CPU", Shown::ByDefault, server::cpu),
    section("Modules", Shown::ByDefault, modules),
    section("Commandstats", Shown::WithAll, stats::commandstats),
    section("Errorstats", Shown::ByDefault, stats::errorstats),
    section("Latencystats", Shown::WithAll, stats::latencystats),
    section("Cluster", Shown::ByDefault, cluster),
    section("Keyspace", Shown::ByDefault, stats::keyspace),
    section("Hotkeys", Shown::ByDefault, stats::hotkeys),
    section("TLS", Shown::WithAll, server::tls),
    section("Conditions", Shown::WithAll, conditions),
    section("Debug", Shown::ByName, stats::debug),
];

/// Replies: verbatim text; empty when none of the given sections exists.
fn info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let text = sections(ctx, args, |_| true);
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// The text of the sections that `args` asks for and whose titles `is_offered` accepts.
pub fn sections(ctx: &mut Ctx<'_>, args: &Args<'_>, is_offered: fn(&str) -> bool) -> String {
    let has_tier = ctx.keyspace.tier().is_some();
    let wanted: Vec<&Section> = SECTIONS
        .iter()
        .filter(|section| is_offered(section.title) && is_wanted(section, args, has_tier))
        .collect();
    let view = View::of(ctx);
    let mut text = String::new();
    for section in wanted {
        let mut fields = InfoFields::default();
        (section.put)(&view, &mut fields);
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        let _ = write!(text, "# {}\r\n{}", section.title, fields.0);
    }
    text
}

/// The `name:value` lines of all INFO fields that are available without iterating over clients or keys.
pub(super) fn counters(view: &View<'_, '_>) -> String {
    let sections = [
        server::server,
        clients::counts,
        memory::memory,
        persistence::persistence,
        stats::stats,
        replication::replication,
        server::cpu,
        cluster,
    ];
    let mut fields = InfoFields::default();
    for put in sections {
        put(view, &mut fields);
    }
    fields.0
}

/// Writes an INFO field for each current problem that needs an operator's attention, the worst first.
fn conditions(view: &View<'_, '_>, out: &mut InfoFields) {
    for condition in view.ctx.observed.conditions.present() {
        out.put(condition.name, &condition.text);
    }
}

/// Writes a line for each module, and for each block of data that a missing module has written beside the keys.
fn modules(view: &View<'_, '_>, out: &mut InfoFields) {
    for module in view.ctx.commands.modules() {
        let (name, version) = (module.name, module.version);
        let rest = "api=1,filters=0,usedby=[],using=[],options=[]";
        out.put("module", format_args!("name={name},ver={version},{rest}"));
    }
    let (blocks, states) = (view.ctx.keyspace.module_blocks(), view.ctx.modules);
    let carried = blocks.iter().filter(|it| !states.reads_block(it.data.id()));
    for (index, block) in carried.enumerate() {
        let (id, place, bytes) = (block.data.id(), block.place.name(), block.file_bytes);
        let (name, version) = (id.name(), id.version());
        out.put(
            format_args!("carried_block{index}"),
            format_args!("type={name},version={version},place={place},bytes={bytes}"),
        );
    }
}

/// Writes the `cluster` section of INFO: `cluster_enabled`, and the fields of CLUSTER INFO.
fn cluster(view: &View<'_, '_>, out: &mut InfoFields) {
    let bus = view.ctx.cluster.as_deref();
    out.put("cluster_enabled", u8::from(bus.is_some()));
    for (name, value) in bus.iter().flat_map(|bus| bus.info_fields()) {
        out.put(name, value);
    }
}

fn is_wanted(section: &Section, args: &Args<'_>, has_tier: bool) -> bool {
    let by_default =
        section.shown == Shown::ByDefault || (section.shown == Shown::WithTiering && has_tier);
    if args.len() == 1 {
        return by_default;
    }
    args.iter_from(1)
        .any(|word| match word.to_ascii_lowercase().as_slice() {
            b"default" => by_default,
            b"all" | b"everything" => by_default || section.shown == Shown::WithAll,
            name => name.eq_ignore_ascii_case(section.title.as_bytes()),
        })
}

/// Adds the lookup counters of all databases to the statistics of the keyspace.
pub(super) fn collect_lookup_counts(ctx: &mut Ctx<'_>) {
    for index in db_indexes(ctx.keyspace) {
        let (hits, misses) = ctx.keyspace.db(index).take_lookups();
        ctx.keyspace.stats.hits += hits;
        ctx.keyspace.stats.misses += misses;
    }
}

/// Formats a number of bytes for humans: `1.50M`.
pub(super) fn human(bytes: u64) -> String {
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
#[expect(clippy::cast_precision_loss, reason = "numbers for display")]
pub(super) fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 {
        0.0
    } else {
        part as f64 / whole as f64
    }
}

/// The signed difference of two sizes.
pub(super) fn difference(one: u64, other: u64) -> i64 {
    let signed = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
    signed(one) - signed(other)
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
