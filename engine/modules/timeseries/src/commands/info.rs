//! TS.INFO.

use super::by_label::{begin_pair, begin_pairs, reply_labels};
use super::{forbid_caching_if_linked, read_series};
use crate::chunk::Chunk;
use crate::rule::Rule;
use crate::samples::{Order, Samples};
use dovetail_command::options::is;
use dovetail_command::{Ctx, Outcome};
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::ValueType;

/// Writes the name of a field, which is a simple string here. The caller then writes the value.
fn field<'f, 'r>(reply: &'f mut Reply<'r>, name: &str) -> &'f mut Reply<'r> {
    reply.simple(name);
    reply
}

/// `TS.INFO key [DEBUG]`. Replies: a map that describes the series; with DEBUG also its chunks.
pub(super) fn info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(ctx.arity_error());
    }

    let name = args.get(1);
    let is_debug = args.try_get(2).is_some_and(|arg| is(arg, "DEBUG"));
    let default_policy = ctx.config.timeseries.duplicate_policy;
    forbid_caching_if_linked(ctx, name);
    read_series(ctx, name, &|series, links, reply| {
        let samples = &series.samples;
        let oldest = series.visible().oldest_time();
        let first = samples.first_of(oldest, u64::MAX, Order::OldestFirst);

        reply.map(if is_debug { 16 } else { 14 });
        field(reply, "totalSamples").count(series.visible().len_from(0));
        field(reply, "memoryUsage").count(series.memory());
        field(reply, "firstTimestamp").unsigned(first.map_or(0, |first| first.time));
        field(reply, "lastTimestamp").unsigned(series.visible().newest_time());
        field(reply, "retentionTime").unsigned(series.retention);
        field(reply, "chunkCount").count(samples.chunks().len().max(1));
        field(reply, "chunkSize").unsigned(samples.chunk_size.into());
        field(reply, "chunkType").simple(samples.encoding().keyword());
        let policy = series.policy.unwrap_or(default_policy);
        field(reply, "duplicatePolicy").simple(policy.keyword());
        reply_labels(field(reply, "labels"), &series.labels);
        field(reply, "sourceKey")
            .bulk_or_null(links.rule_into(name, series).and(series.source.as_ref()));
        let rules: Vec<_> = links.rules_of(name, series).collect();
        reply_rules(field(reply, "rules"), &rules);
        field(reply, "ignoreMaxTimeDiff").unsigned(series.ignore.time);
        field(reply, "ignoreMaxValDiff").double(series.ignore.value);

        if is_debug {
            field(reply, "keySelfName").bulk(name);
            reply_chunks(field(reply, "Chunks"), samples);
        }
        Ok(())
    })
}

fn reply_rules(reply: &mut Reply<'_>, rules: &[&Rule]) {
    begin_pairs(reply, rules.len());
    for rule in rules {
        begin_pair(reply, &rule.destination, 3);
        if reply.is_resp3() {
            reply.array(3);
        }
        reply.unsigned(rule.aggregation.duration);
        reply.simple(&rule.aggregation.aggregator.name().to_uppercase());
        reply.unsigned(rule.aggregation.align);
    }
}

/// Describes each chunk. As in Redis, an empty series shows one empty chunk.
fn reply_chunks(reply: &mut Reply<'_>, samples: &Samples) {
    let len = samples.chunks().len().max(1);
    reply.array(len);
    for chunk in (0..len).map(|index| samples.chunks().get(index)) {
        let len = chunk.map_or(0, Chunk::len);
        let size = chunk.map_or(samples.chunk_size, Chunk::size);

        reply.map(5);
        field(reply, "startTimestamp")
            .integer(chunk.map_or(-1, |chunk| chunk.first().time.cast_signed()));
        field(reply, "endTimestamp")
            .integer(chunk.map_or(-1, |chunk| chunk.last().time.cast_signed()));
        field(reply, "samples").count(len);
        field(reply, "size").unsigned(size.into());
        let per_sample = chunk.map_or(0.0, |_| size as f32 / len as f32);
        field(reply, "bytesPerSample").double(per_sample.into());
    }
}
