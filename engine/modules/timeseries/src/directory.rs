//! A series with cold chunks in a checkpoint: all that stays in memory, and the handles of the pages.
//!
//! Settings, labels and rules are the items of a snapshot, for a series with only the newest sample. `docs/internals/formats/cold-values.md`
//! has the format.

use crate::aggregate::State;
use crate::chunk::Chunk;
use crate::samples::Samples;
use crate::saved;
use crate::series::Series;
use dovetail_base::varint;
use dovetail_seam::value_type::{
    Damaged, DirectoryReader, DirectoryWriter, ItemReader, ModuleItem, ModuleValue, collect_items,
};

/// The kinds of items.
const INTEGER: u8 = 0;
const DOUBLE: u8 = 1;
const TEXT: u8 = 2;

/// The size of a chunk that holds one sample in either encoding.
const ONE_SAMPLE_BYTES: u32 = 16;

pub(crate) fn save(series: &Series, out: &mut dyn DirectoryWriter) {
    let bytes = out.bytes();
    let (items, _) = collect_items(&head_of(series), false);
    varint::push(bytes, items.len() as u64);
    for item in &items {
        push_item(bytes, item);
    }

    // Snapshots lack the precise state of a variance, and the samples from which it follows may be cold.
    for rule in &series.rules {
        if let State::Variance(moments) = rule.accumulator.state {
            bytes.extend(moments.mean.to_le_bytes());
            bytes.extend(moments.spread.to_le_bytes());
        }
    }

    for chunk in series.samples.chunks() {
        chunk.save_directory(out);
    }
}

/// `series` with only its newest sample. How a rule is saved and loaded depends on that one.
fn head_of(series: &Series) -> Series {
    let mut samples = Samples::new(ONE_SAMPLE_BYTES, series.samples.encoding());
    if let Some(newest) = series.samples.newest() {
        samples.push(newest);
    }
    samples.chunk_size = series.samples.chunk_size;

    Series {
        samples,
        labels: series.labels.clone(),
        source: series.source.clone(),
        rules: series.rules.clone(),
        ..*series
    }
}

fn push_item(out: &mut Vec<u8>, item: &ModuleItem) {
    match item {
        ModuleItem::Signed(number) | ModuleItem::Unsigned(number) => {
            out.push(INTEGER);
            varint::push(out, *number);
        }
        ModuleItem::Float(number) => push_item(out, &ModuleItem::Double((*number).into())),
        ModuleItem::Double(number) => {
            out.push(DOUBLE);
            out.extend(number.to_le_bytes());
        }
        ModuleItem::Text(text) => {
            out.push(TEXT);
            varint::push_text(out, text);
        }
    }
}

fn take_item(from: &mut DirectoryReader<'_>) -> Result<ModuleItem, Damaged> {
    match from.array()? {
        [INTEGER] => Ok(ModuleItem::Unsigned(from.number()?)),
        [DOUBLE] => Ok(ModuleItem::Double(f64::from_le_bytes(from.array()?))),
        [TEXT] => Ok(ModuleItem::Text(from.text()?.to_vec())),
        _ => Err(Damaged("its directory has an item of an unknown kind")),
    }
}

pub(crate) fn load(
    version: u16,
    from: &mut DirectoryReader<'_>,
) -> Result<Box<dyn ModuleValue>, Damaged> {
    let mut items = Vec::new();
    for _ in 0..from.number::<u64>()? {
        items.push(take_item(from)?);
    }
    let mut series = saved::load_series(version, &mut ItemReader::new(items))?;

    for rule in &mut series.rules {
        if let State::Variance(moments) = &mut rule.accumulator.state {
            moments.mean = f64::from_le_bytes(from.array()?);
            moments.spread = f64::from_le_bytes(from.array()?);
        }
    }

    series.samples = Samples::new(series.samples.chunk_size, series.samples.encoding());
    while !from.bytes.is_empty() {
        if let Some(chunk) = Chunk::load_directory(from)? {
            series.samples.push_chunk(chunk)?;
        }
    }
    Ok(Box::new(series))
}
