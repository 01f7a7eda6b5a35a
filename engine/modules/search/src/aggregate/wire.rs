//! The form in which a shard sends rows: as bytes, with the exact types and bits of their values.

use super::row::Row;
use crate::expression::Value;
use dovetail_base::varint;
use std::rc::Rc;

/// The first byte of a value.
const MISSING: u8 = 0;
const NULL: u8 = 1;
const NUMBER: u8 = 2;
const TEXT: u8 = 3;
const LIST: u8 = 4;
const FORMATTED: u8 = 5;
const MAP: u8 = 6;
/// No value of a document is nested so deeply.
const DEPTH_MAX: usize = 8;

/// Appends `row` to `out`.
pub(super) fn pack(row: &Row, out: &mut Vec<u8>) {
    varint::push(out, row.sequence);
    varint::push(out, row.values.len() as u64);
    for value in &row.values {
        match value {
            Some(value) => pack_value(value, out),
            None => out.push(MISSING),
        }
    }
    varint::push(out, row.fields.len() as u64);
    for (name, value) in &row.fields {
        varint::push_text(out, name);
        pack_value(value, out);
    }
}

/// Appends the type byte of `value`, and then its contents.
fn pack_value(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.push(NULL),
        Value::Number(number) => {
            out.push(NUMBER);
            out.extend_from_slice(&number.to_le_bytes());
        }
        Value::Text(text) => {
            out.push(TEXT);
            varint::push_text(out, text);
        }
        Value::List(items) | Value::Map(items) => {
            let is_map = matches!(value, Value::Map(_));
            out.push(if is_map { MAP } else { LIST });
            varint::push(out, items.len() as u64);
            for item in items.iter() {
                pack_value(item, out);
            }
        }
        Value::Formatted(both) => {
            out.push(FORMATTED);
            pack_value(&both.0, out);
            pack_value(&both.1, out);
        }
    }
}

/// Takes a row from the front of `rest`. Returns `None` if the bytes are damaged.
pub(super) fn unpack(rest: &mut &[u8], row: &mut Row) -> Option<()> {
    row.reset(0, unpack_count(rest)?);
    for _ in 0..unpack_count(rest)? {
        if *rest.first()? == MISSING {
            rest.split_off_first();
            row.values.push(None);
        } else {
            row.values.push(Some(unpack_value(rest, DEPTH_MAX)?));
        }
    }

    for _ in 0..unpack_count(rest)? {
        let name = unpack_text(rest)?.into();
        row.fields.push((name, unpack_value(rest, DEPTH_MAX)?));
    }
    Some(())
}

/// Reads a varint. It comes from another node, so it may be damaged; `varint::take` would panic then.
fn unpack_count(rest: &mut &[u8]) -> Option<u64> {
    let mut count = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *rest.split_off_first()?;
        count |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(count);
        }
    }
    None
}

fn unpack_text<'b>(rest: &mut &'b [u8]) -> Option<&'b [u8]> {
    let len = usize::try_from(unpack_count(rest)?).ok()?;
    rest.split_off(..len)
}

/// Takes a value of at most `depth` levels from the front of `rest`.
fn unpack_value(rest: &mut &[u8], depth: usize) -> Option<Value> {
    let depth = depth.checked_sub(1)?;
    Some(match *rest.split_off_first()? {
        NULL => Value::Null,
        NUMBER => Value::Number(f64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?)),
        TEXT => Value::text(unpack_text(rest)?),
        kind @ (LIST | MAP) => {
            let items = (0..unpack_count(rest)?).map(|_| unpack_value(rest, depth));
            let make = if kind == MAP { Value::Map } else { Value::List };
            make(items.collect::<Option<Vec<_>>>()?.into())
        }
        FORMATTED => {
            let plain = unpack_value(rest, depth)?;
            Value::Formatted(Rc::new((plain, unpack_value(rest, depth)?)))
        }
        _ => return None,
    })
}
