//! Checks that the unit tests of all kinds of filters share.

use super::chunks;
use super::stored::Filter;
use super::tables::Tables;
use crate::table::Limit;
use dovetail_base::number::parse_i64;
use dovetail_seam::value_type::{
    Damaged, ItemReader, ModuleItem, ModuleType, ModuleValue, Position, Rebuilt,
};
use std::any::Any;

/// Loads a value of the type `of`. A packed value is unpacked again, as the keyspace does it.
pub(super) fn load<T: ModuleValue>(
    of: &ModuleType,
    version: u16,
    items: Vec<ModuleItem>,
) -> Result<T, Damaged> {
    let mut value = (of.load)(version, &mut ItemReader::new(items))?;
    if let Some(bytes) = value.packed() {
        value = of.unpack.unwrap()(bytes);
    }
    value.check();
    Ok(*(value as Box<dyn Any>).downcast().unwrap())
}

/// Builds a copy of `filter` from its LOADCHUNK commands. Also returns the number of these commands.
pub(super) fn rebuild<F: Filter>(filter: &F) -> (F, usize) {
    let mut commands = Vec::new();
    let mut collect =
        |argv: &[&[u8]]| commands.push((parse_i64(argv[2]).unwrap(), argv[3].to_vec()));
    let mut from = Position::START;
    while let Rebuilt::Until(next) = filter.commands(b"k", from, &mut collect) {
        from = next;
    }
    let (copy, sizes) = F::from_header(&commands[0].1).unwrap();
    let mut copy = copy.with_tables(&sizes, Limit::NONE).unwrap();
    for (cursor, chunk) in &commands[1..] {
        chunks::write(copy.tables_mut(), *cursor, chunk).unwrap();
    }
    (copy, commands.len())
}

/// Copies of `items` in which one item has an extreme value, or from which the end is cut off.
pub(super) fn damaged(items: &[ModuleItem]) -> Vec<Vec<ModuleItem>> {
    let mut all = Vec::new();
    for (index, item) in items.iter().enumerate() {
        all.push(items[..index].to_vec());

        let others = match item {
            ModuleItem::Text(text) => damaged_bytes(text)
                .into_iter()
                .map(ModuleItem::Text)
                .collect(),
            ModuleItem::Double(_) => [0.0, -1.0, 1.0, 5e-324, f64::NAN, f64::INFINITY]
                .map(ModuleItem::Double)
                .to_vec(),
            _ => [
                0,
                1,
                3,
                63,
                64,
                255,
                65_535,
                u32::MAX.into(),
                1 << 62,
                u64::MAX,
            ]
            .map(ModuleItem::Unsigned)
            .to_vec(),
        };

        all.extend(
            others
                .into_iter()
                .map(|other| [&items[..index], &[other], &items[index + 1..]].concat()),
        );
    }
    all
}

/// Copies of `bytes` in which one byte has an extreme value, or from which the end is cut off.
pub(super) fn damaged_bytes(bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for index in 0..bytes.len() {
        all.push(bytes[..index].to_vec());
        all.extend(
            [0, 0x40, 0xff].map(|byte| [&bytes[..index], &[byte], &bytes[index + 1..]].concat()),
        );
    }
    all
}

/// The bytes of each table as hexadecimal digits.
pub(super) fn hex(tables: &Tables) -> Vec<String> {
    let digits = |byte| format!("{byte:02x}");
    tables
        .iter()
        .map(|table| table.iter().map(digits).collect())
        .collect()
}

/// The numbers from 0 to below `count`, as items.
pub(super) fn numbers(count: u32) -> impl Iterator<Item = Vec<u8>> {
    (0..count).map(|number| number.to_string().into_bytes())
}
