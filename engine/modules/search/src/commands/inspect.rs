//! The commands that show indexes and settings: FT.INFO, FT._LIST, FT.TAGVALS and FT.CONFIG.

use super::cluster;
use super::common::{self, SINCE, UNKNOWN_INDEX};
use super::stats::IndexStats;
use super::valkey;
use crate::arguments::whole_number;
use crate::catalog::{CURSORS_MAX, Catalog, Cursors, Failures, Index};
use crate::schema::vector::{COMPONENTS, FLAT, METRICS, VAMANA, name_of};
use crate::schema::{Field, FieldKind, Members, Schema, surface_name};
use crate::text::Language;
use dovetail_base::number::parse_i64;
use dovetail_command::acl::KeyAccess;
use dovetail_command::module::resumable::{self, Continuation, SliceResult};
use dovetail_command::module::shards::{self, BAD_ANSWER};
use dovetail_command::module::state;
use dovetail_command::options::is;
use dovetail_command::rows::{UNORDERED, VARIES};
use dovetail_command::spec::{Categories, Traits};
use dovetail_command::{CmdError, Ctx, Flags, Group, Outcome, Spec};
use dovetail_config::{Choice as _, OnSearchTimeout, Scorer, Search};
use dovetail_resp::{Args, Reply};
use dovetail_seam::index::{FieldIndex, VectorSettings};

pub(super) const SPECS: &[Spec] = &[
    Spec::new("ft.info", -2, |ctx, args| valkey::adapt(ctx, args, info))
        .of(Group::Search, SINCE, "O(K) for K fields")
        .flags(Flags::READONLY)
        .tips(VARIES)
        .doc(
            "index",
            "Returns the definition and the statistics of an index.",
        ),
    Spec::new("ft._list", 1, list)
        .of(Group::Search, SINCE, "O(N) for N indexes")
        .flags(Flags::READONLY)
        .categories(Categories::ADMIN)
        .tips(UNORDERED)
        .doc(
            "",
            "Returns the names of all indexes that the user may query.",
        ),
    Spec::new("ft.tagvals", 3, super::tags::tag_values)
        .of(Group::Search, SINCE, "O(N) for N different tags")
        .flags(Flags::READONLY)
        .categories(Categories::READ.union(Categories::DANGEROUS))
        .traits(Traits::BOUNDS_OWN_REPLY)
        .doc("index field", "Returns the different tags in a field."),
    Spec::new("ft.config", -3, config)
        .of(Group::Search, SINCE, "O(1)")
        .flags(Flags::ADMIN)
        .doc(
            "<GET option | SET option value>",
            "Returns or changes a setting of search.",
        ),
];

/// Writes a name as Redis does in FT.INFO: as a simple string, or as a bulk string if it has a line break or is not
/// UTF-8.
fn name(reply: &mut Reply<'_>, text: impl AsRef<[u8]>) {
    match std::str::from_utf8(text.as_ref()) {
        Ok(text) if !text.contains(['\r', '\n']) => reply.simple(text),
        _ => reply.bulk(text.as_ref()),
    }
}

/// Writes an array of names.
fn names(reply: &mut Reply<'_>, all: &[impl AsRef<[u8]>]) {
    reply.array(all.len());
    all.iter().for_each(|item| name(reply, item));
}

/// A map whose keys are simple strings, and whose length is known at its end.
struct Map<'m, 'r> {
    reply: &'m mut Reply<'r>,
    start: usize,
    pairs: usize,
}

impl<'m, 'r> Map<'m, 'r> {
    fn begin(reply: &'m mut Reply<'r>) -> Self {
        Self {
            start: reply.position(),
            reply,
            pairs: 0,
        }
    }

    /// Writes a key. The caller writes its value.
    fn member(&mut self, key: &str) -> &mut Reply<'r> {
        self.pairs += 1;
        self.reply.simple(key);
        self.reply
    }

    fn name(&mut self, key: &str, value: impl AsRef<[u8]>) {
        name(self.member(key), value);
    }

    fn end(self) {
        self.reply.map_since(self.start, self.pairs);
    }
}

fn info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let missing = valkey::unknown_index(ctx);
    if shards::is_spread(ctx) {
        let gathered = cluster::gather(ctx, "INFO", args, Some(missing(args.get(1))))?;
        if let (answers, Some(index)) = gathered {
            let mut stats = IndexStats::default();
            for (_, answer) in answers {
                stats.add_answer(answer).ok_or(BAD_ANSWER)?;
            }
            describe(ctx, &index.borrow(), stats);
        }
    } else {
        cluster::await_slots(ctx)?;
        let index = common::open(ctx, args.get(1), missing)?;
        let stats = IndexStats::of(ctx, &index.borrow());
        describe(ctx, &index.borrow(), stats);
    }
    Ok(())
}

/// `INFO index`: the [`IndexStats`] of this shard.
pub(super) fn info_part(ctx: &mut Ctx<'_>, args: &Args<'_>, _: &mut Continuation) -> SliceResult {
    let index = common::open(ctx, args.get(1), |_| UNKNOWN_INDEX)?;
    IndexStats::of(ctx, &index.borrow()).answer(&mut ctx.reply);
    Ok(())
}

/// Writes the reply of FT.INFO.
fn describe(ctx: &mut Ctx<'_>, index: &Index, mut stats: IndexStats) {
    let schema = index.schema();
    // `failures` has those of the whole index first, and then those of each field.
    stats
        .failures
        .resize_with(1 + schema.fields.len(), Failures::default);
    let catalog = state::<Catalog>(ctx);
    let mut map = Map::begin(&mut ctx.reply);

    map.name("index_name", &schema.name);
    names(map.member("index_options"), &schema.options.names());
    definition(map.member("index_definition"), schema);
    map.member("attributes").array(schema.fields.len());
    for (position, field) in schema.fields.iter().enumerate() {
        let is_lossy = index
            .field_index(position)
            .is_some_and(FieldIndex::is_lossy);
        attribute(map.reply, field, &catalog.borrow().members, is_lossy);
    }

    sizes(&mut map, &stats);
    map.member("hash_indexing_failures")
        .unsigned(stats.failures[0].count);
    map.member("total_indexing_time").double(0.0);
    map.member("indexing").integer((stats.scans > 0).into());
    // The share is only an estimate, because keys come and go. It stays below 1, which clients take for the end of the
    // scan.
    let share = (stats.scanned as f64 / stats.keys.max(1) as f64).min(0.99);
    map.member("percent_indexed")
        .double(if stats.scans > 0 { share } else { 1.0 });
    map.member("number_of_uses").unsigned(stats.uses);
    map.member("cleaning").integer(0);
    garbage(map.member("gc_stats"));

    let cursors = &catalog.borrow().cursors;
    cursor_stats(map.member("cursor_stats"), cursors, &schema.name);
    if let Some(stop_words) = schema.stop_words.own_words() {
        map.member("stopwords_list").bulks(stop_words);
    }
    dialect_stats(map.member("dialect_stats"), &stats);

    let waits_for_memory = stats.blocked_scans > 0;
    failures(
        &mut map,
        &stats.failures[0],
        waits_for_memory.then_some("OOM failure"),
    );
    map.member("field statistics").array(schema.fields.len());
    for (field, field_failures) in schema.fields.iter().zip(&stats.failures[1..]) {
        let mut statistics = begin_field(map.reply, field);
        failures(&mut statistics, field_failures, None);
        statistics.end();
    }
    map.end();
}

/// Writes the numbers of open cursors: of all indexes, and of the one with `index_name`.
fn cursor_stats(reply: &mut Reply<'_>, cursors: &Cursors, index_name: &[u8]) {
    let mut map = Map::begin(reply);
    map.member("global_idle").count(cursors.len());
    map.member("global_total").count(cursors.len());
    map.member("index_capacity").count(CURSORS_MAX);
    map.member("index_total")
        .count(cursors.count_of(index_name));
    map.end();
}

/// Writes for each dialect whether a query has used it.
fn dialect_stats(reply: &mut Reply<'_>, stats: &IndexStats) {
    let mut map = Map::begin(reply);
    for (dialect, nodes) in (1..).zip(stats.dialects) {
        map.member(&format!("dialect_{dialect}"))
            .integer((nodes > 0).into());
    }
    map.end();
}

fn definition(reply: &mut Reply<'_>, schema: &Schema) {
    let [filter, language_field, score_field, payload_field] = schema.optional_texts();
    let language =
        (schema.language != Language::default()).then(|| schema.language.name().as_bytes());
    let optional = |map: &mut Map<'_, '_>, key, value: Option<&[u8]>| {
        value.inspect(|value| map.name(key, value));
    };
    let mut map = Map::begin(reply);
    map.name("key_type", schema.key_type.name());
    names(map.member("prefixes"), &schema.prefixes);
    optional(&mut map, "filter", filter);
    optional(&mut map, "default_language", language);
    optional(&mut map, "language_field", language_field);
    map.member("default_score").double(schema.score);
    optional(&mut map, "score_field", score_field);
    optional(&mut map, "payload_field", payload_field);
    map.name("indexes_all", "false");
    map.end();
}

fn begin_field<'m, 'r>(reply: &'m mut Reply<'r>, field: &Field) -> Map<'m, 'r> {
    let mut map = Map::begin(reply);
    map.name("identifier", &field.path);
    map.name("attribute", &field.name);
    map
}

/// Writes the description of one field for FT.INFO.
fn attribute(reply: &mut Reply<'_>, field: &Field, members: &Members, is_lossy: bool) {
    let mut map = begin_field(reply, field);
    map.name("type", field.kind.name());
    match field.kind {
        FieldKind::Text(text) => map.member("WEIGHT").double(text.weight),
        FieldKind::Tag(tags) => map.name("SEPARATOR", tags.separator.as_slice()),
        FieldKind::Numeric | FieldKind::Geo => {}
        FieldKind::Shape { is_spherical } => map.name("coord_system", surface_name(is_spherical)),
        FieldKind::Vector(algorithm, settings) => {
            vector_attributes(&mut map, algorithm, &settings);
            let backend = members.backend_of(algorithm);
            if is_lossy || backend != algorithm {
                map.name("served_by", backend.to_ascii_uppercase());
                map.name(
                    "vectors_in_index",
                    if is_lossy { "QUANTIZED" } else { "EXACT" },
                );
            }
        }
    }

    let flags = field.flags();
    if map.reply.is_resp3() {
        names(map.member("flags"), &flags);
        map.end();
    } else {
        // In RESP2, the flags follow the pairs in the same array.
        flags.iter().for_each(|flag| map.reply.simple(flag));
        map.reply
            .array_since(map.start, 2 * map.pairs + flags.len());
    }
}

/// Adds the settings of a vector field to its description.
fn vector_attributes(map: &mut Map<'_, '_>, algorithm: &str, settings: &VectorSettings) {
    map.name("algorithm", algorithm.to_ascii_uppercase());
    map.name("data_type", name_of(COMPONENTS, &settings.component));
    map.member("dim").count(settings.dimension);
    map.name("distance_metric", name_of(METRICS, &settings.metric));

    let numbers = match algorithm {
        FLAT => &[][..],
        VAMANA => &[
            ("graph_max_degree", settings.links),
            ("construction_window_size", settings.ef_construction),
            ("search_window_size", settings.ef_runtime),
        ],
        _ => &[
            ("M", settings.links),
            ("ef_construction", settings.ef_construction),
        ],
    };
    for (key, number) in numbers {
        map.member(key).count(*number);
    }
    if algorithm == VAMANA {
        map.name("epsilon", settings.epsilon.to_string());
    }

    let Some(compression) = settings.compression else {
        return;
    };
    map.name("compression", compression.name);
    if let Some(reduce) = compression.reduce {
        map.member("reduce").count(reduce);
    }
    if let Some(threshold) = compression.training_threshold {
        map.member("training_threshold").count(threshold);
    }
}

/// Writes the counts and the memory. Figures for structures that only Redis has are 0.
fn sizes(map: &mut Map<'_, '_>, stats: &IndexStats) {
    let inverted = &stats.inverted;
    let tables = stats.table_bytes;
    let total = inverted.bytes + stats.vector_bytes + stats.shape_bytes + tables.total();
    let megabytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let mean = |sum: u64, count: u64| match count {
        0 => f64::NAN,
        _ => sum as f64 / count as f64,
    };
    let records_per_doc = mean(inverted.records, stats.documents);
    let bytes_per_record = mean(inverted.bytes, inverted.records);

    map.member("num_docs").unsigned(stats.documents);
    map.member("max_doc_id").unsigned(stats.last_sequence);
    map.member("num_terms").unsigned(inverted.terms);
    map.member("num_records").unsigned(inverted.records);
    map.member("inverted_sz_mb")
        .double(megabytes(inverted.bytes));
    map.member("vector_index_sz_mb")
        .double(megabytes(stats.vector_bytes));
    map.member("total_inverted_index_blocks").integer(0);

    for (key, value) in [
        ("offset_vectors_sz_mb", 0.0),
        ("doc_table_size_mb", megabytes(tables.documents)),
        ("sortable_values_size_mb", megabytes(tables.sort_values)),
        ("key_table_size_mb", megabytes(tables.keys)),
        ("tag_overhead_sz_mb", 0.0),
        ("text_overhead_sz_mb", 0.0),
        ("total_index_memory_sz_mb", megabytes(total)),
        ("geoshapes_sz_mb", megabytes(stats.shape_bytes)),
        ("records_per_doc_avg", records_per_doc),
        ("bytes_per_record_avg", bytes_per_record),
        ("offsets_per_term_avg", mean(0, inverted.records)),
        ("offset_bits_per_record_avg", mean(0, inverted.records)),
    ] {
        map.member(key).double(value);
    }
}

/// Writes the statistics of a garbage collector that never has to run.
fn garbage(reply: &mut Reply<'_>) {
    let mut map = Map::begin(reply);
    for key in [
        "bytes_collected",
        "total_ms_run",
        "total_cycles",
        "average_cycle_time_ms",
        "last_run_time_ms",
        "gc_numeric_trees_missed",
        "gc_blocks_denied",
    ] {
        // No cycle has run, so there is no average.
        let is_average = key == "average_cycle_time_ms";
        map.member(key)
            .double(if is_average { f64::NAN } else { 0.0 });
    }
    map.end();
}

/// Adds the member `Index Errors`. `scan_status` says why the scan has stopped, if it has.
fn failures(outer: &mut Map<'_, '_>, failures: &Failures, scan_status: Option<&str>) {
    let last = failures.last.as_ref();
    let mut map = Map::begin(outer.member("Index Errors"));
    map.member("indexing failures").unsigned(failures.count);
    map.name(
        "last indexing error",
        last.map_or("N/A", |(error, _)| error),
    );
    map.member("last indexing error key")
        .bulk(last.map_or(b"N/A", |(_, key)| key));
    if let Some(status) = scan_status {
        map.name("background indexing status", status);
    }
    map.end();
}

fn list(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if shards::is_spread(ctx) {
        cluster::reply_union(ctx, "LIST", args, None, |to, index| name(to, index))
    } else {
        resumable::run(ctx, args, list_part)
    }
}

/// `LIST ""`: the indexes of this node that the client may use.
pub(super) fn list_part(ctx: &mut Ctx<'_>, _: &Args<'_>, _: &mut Continuation) -> SliceResult {
    let catalog = state::<Catalog>(ctx);
    let catalog = catalog.borrow();
    let may_use = |name: &&[u8]| {
        let index = catalog.resolve(name);
        index.is_some_and(|index| {
            common::check_acl(ctx, index.borrow().schema(), KeyAccess::READ).is_ok()
        })
    };
    let names: Vec<_> = catalog.names().filter(may_use).collect();
    ctx.reply.set(names.len());
    names
        .iter()
        .for_each(|index_name| name(&mut ctx.reply, index_name));
    Ok(())
}

/// The names of the settings with their values.
fn settings(config: &Search) -> [(&'static str, String); 9] {
    let most = |limit: i64| match limit {
        ..0 => "unlimited".to_owned(),
        _ => limit.to_string(),
    };
    let expansions = config.max_prefix_expansions;
    [
        ("MINPREFIX", config.min_prefix.to_string()),
        ("MAXSEARCHRESULTS", most(config.max_search_results)),
        ("MAXAGGREGATERESULTS", most(config.max_aggregate_results)),
        ("MAXEXPANSIONS", expansions.to_string()),
        ("MAXPREFIXEXPANSIONS", expansions.to_string()),
        ("TIMEOUT", config.timeout_ms.to_string()),
        ("ON_TIMEOUT", config.on_timeout.keyword().to_owned()),
        ("DEFAULT_DIALECT", config.default_dialect.to_string()),
        ("DEFAULT_SCORER", config.default_scorer.keyword().to_owned()),
    ]
}

/// `FT.CONFIG GET {option | *}` and `FT.CONFIG SET option value`.
fn config(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let option = args.get(2);
    if is(args.get(1), "SET") {
        if args.len() > 4 {
            return Err(ctx.arity_error());
        }
        set(&mut ctx.config.search, option, args.try_get(3)).map_err(CmdError::fixed)?;
        ctx.reply.ok();
        return Ok(());
    }
    if !is(args.get(1), "GET") {
        return Err(CmdError::fixed("No such configuration action"));
    }

    let mut chosen = settings(&ctx.config.search).to_vec();
    chosen.retain(|(name, _)| option == b"*" || is(option, name));
    let is_resp3 = ctx.reply.is_resp3();
    let reply = &mut ctx.reply;

    if is_resp3 {
        reply.map(chosen.len())
    } else {
        reply.array(chosen.len())
    }
    for (option, value) in chosen {
        if !is_resp3 {
            reply.array(2);
        }
        reply.simple(option);
        reply.bulk(value.as_bytes());
    }
    Ok(())
}

/// The options that only tune parts of Redis that this server lacks, and change no result.
const TUNING_OPTIONS: &str = "BG_INDEX_SLEEP_GAP FORK_GC_CLEAN_THRESHOLD FORK_GC_RETRY_INTERVAL FORK_GC_RUN_INTERVAL \
    FORKGC_SLEEP_BEFORE_EXIT GCSCANSIZE INDEXER_YIELD_EVERY_OPS MIN_OPERATION_WORKERS UNION_ITERATOR_HEAP VSS_MAX_RESIZE WORKERS";

/// Sets one option of FT.CONFIG. The error is the text for the client.
fn set(config: &mut Search, option: &[u8], arg: Option<&[u8]>) -> Result<(), &'static str> {
    let value = arg.unwrap_or_default();
    let at_least = |least| whole_number(arg, least..=usize::MAX).map(|number| number as u64);
    // Any negative number means no limit.
    let limit = || match parse_i64(value) {
        Some(..0) => Ok(-1),
        _ => at_least(0).map(u64::cast_signed),
    };

    match option.to_ascii_uppercase().as_slice() {
        b"MAXSEARCHRESULTS" => config.max_search_results = limit()?,
        b"MAXAGGREGATERESULTS" => config.max_aggregate_results = limit()?,
        b"MINPREFIX" => config.min_prefix = at_least(1)?,
        b"MAXEXPANSIONS" | b"MAXPREFIXEXPANSIONS" => config.max_prefix_expansions = at_least(0)?,
        b"TIMEOUT" => config.timeout_ms = at_least(0)?,
        b"ON_TIMEOUT" => {
            let mut policies = OnSearchTimeout::VALUES.iter();
            let policy = policies.find(|policy| is(value, policy.keyword()));
            if *policy.ok_or("Invalid ON_TIMEOUT value")? != OnSearchTimeout::Fail {
                return Err("ON_TIMEOUT must be FAIL: this server returns no partial results");
            }
        }
        b"DEFAULT_DIALECT" => {
            let dialect = u32::try_from(at_least(1)?)
                .ok()
                .filter(|dialect| *dialect <= 4);
            config.default_dialect =
                dialect.ok_or("Default dialect version cannot be higher than 4")?;
        }
        b"DEFAULT_SCORER" => {
            config.default_scorer = Scorer::named(value).ok_or("Invalid default scorer value")?;
        }
        name if TUNING_OPTIONS
            .split(' ')
            .any(|known| known.as_bytes() == name) =>
        {
            at_least(0)?;
        }
        _ => return Err("Invalid option"),
    }
    Ok(())
}
