//! The `compression` section of INFO, with its metrics for `/metrics`.

use crate::admin::{InfoFields, View, counter, gauge, ratio};
use dovetail_dataset::keyspace::compression::CompressionReport;

/// Writes the `compression` section of INFO: how much memory compression saves, and how much work it causes.
pub(crate) fn compression(view: &View<'_, '_>, out: &mut InfoFields) {
    let ctx = view.ctx;
    out.put("compression_backend", &ctx.config.compression.backend);
    if ctx.keyspace.uses_compression() {
        let report = ctx.keyspace.compression_report();
        sizes(&report, out);
        dictionaries(&report, out);
        traffic(&report, out);
    }
}

/// Writes how many strings are compressed, and to what size.
fn sizes(report: &CompressionReport, out: &mut InfoFields) {
    let strings = report.strings;
    let (stored, raw) = (strings.stored_bytes as u64, strings.plain_bytes as u64);

    let metric = gauge("compression_values")
        .own("compression_values")
        .help("Compressed strings in memory.");
    out.export(metric, strings.hot);
    let metric = gauge("compression_cold_values")
        .own("compression_cold_values")
        .help("Compressed strings that are only on disk.");
    out.export(metric, strings.cold);

    let metric = gauge("compression_stored_bytes")
        .own("compression_stored_bytes")
        .help("The size of the compressed strings in memory.");
    out.export_size(metric, stored);
    let metric = gauge("compression_raw_bytes")
        .own("compression_raw_bytes")
        .help("The size of the compressed strings in memory before compression.");
    out.export_size(metric, raw);
    let factor = ratio(raw, stored);
    out.put("compression_ratio", format_args!("{factor:.2}"));
}

/// Writes the state of the dictionaries and of the background work.
fn dictionaries(report: &CompressionReport, out: &mut InfoFields) {
    let metric = gauge("compression_dictionaries")
        .own("compression_dictionaries")
        .help("Dictionaries in memory: the current one, and older ones that strings still need.");
    out.export(metric, report.dictionaries);
    out.put("compression_dictionary_bytes", report.dictionary_bytes);
    let metric = gauge("compression_dictionaries_memory")
        .own("compression_dictionaries_memory_bytes")
        .help("The memory of all dictionaries, with the working memory of their backends.");
    out.export_size(metric, report.dictionaries_memory as u64);
    let metric = gauge("compression_samples_memory")
        .own("compression_samples_memory_bytes")
        .help("The memory of the samples for the next dictionary.");
    out.export_size(metric, report.samples_memory as u64);

    let metric = counter("compression_trainings")
        .own("compression_trainings_total")
        .help("Dictionaries that were trained, whether or not they were better.");
    out.export(metric, report.stats.trainings);

    out.put(
        "compression_training_in_progress",
        u8::from(report.is_training),
    );
    let metric = gauge("compression_sweep_in_progress")
        .own("compression_sweep_in_progress")
        .help("Whether existing strings are being converted in the background.");
    out.export(metric, u8::from(report.is_sweeping));
}

/// Writes how often strings were compressed and decompressed.
fn traffic(report: &CompressionReport, out: &mut InfoFields) {
    let metric = counter("compression_total_compressed")
        .own("compression_compressed_total")
        .help("Strings that were compressed.");
    out.export(metric, report.stats.compressed);
    let metric = counter("compression_total_incompressible")
        .own("compression_incompressible_total")
        .help("Strings that were stored uncompressed because they would not shrink enough.");
    out.export(metric, report.stats.incompressible);

    let metric = counter("compression_cache_hits")
        .own("compression_cache_hits_total")
        .help("Reads of compressed strings that found an uncompressed copy.");
    out.export(metric, report.cache.hits);
    let metric = counter("compression_cache_misses")
        .own("compression_cache_misses_total")
        .help("Reads that decompressed their string.");
    out.export(metric, report.cache.misses);
    let metric = gauge("compression_cache_bytes")
        .own("compression_cache_bytes")
        .help("The memory of the uncompressed copies of frequently read strings.");
    out.export_size(metric, report.cache.bytes as u64);
}
