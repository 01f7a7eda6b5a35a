//! Reads version 0 of saved documents: each value is the number of its kind, then its content.

use super::{TOO_DEEP, push_checked_string};
use crate::document::packed::{self, Shape};
use crate::document::{LOADED_DEPTH_MAX, UniqueNames};
use crate::path::Number;
use dovetail_seam::value_type::{Damaged, ItemReader};

const NULL: u64 = 1;
const STRING: u64 = 2;
const FLOAT: u64 = 4;
const INTEGER: u64 = 8;
const BOOLEAN: u64 = 16;
const OBJECT: u64 = 32;
const ARRAY: u64 = 64;
/// The number before the name of each member of an object.
const MEMBER: u64 = 128;

const INVALID: Damaged = Damaged("a JSON document has an invalid node");

pub(super) fn read(items: &mut ItemReader) -> Result<Vec<u8>, Damaged> {
    let mut out = Vec::new();
    read_value(items, 0, &mut out)?;
    Ok(out)
}

/// Reads a value that is inside `depth` containers, and appends its packed form to `out`.
fn read_value(items: &mut ItemReader, depth: usize, out: &mut Vec<u8>) -> Result<(), Damaged> {
    match items.unsigned()? {
        NULL => packed::push_null(out),
        STRING => push_checked_string(out, &items.text()?)?,
        FLOAT => match items.double()? {
            float if float.is_finite() => packed::push_number(out, Number::Float(float)),
            _ => return Err(INVALID),
        },
        INTEGER => packed::push_number(out, Number::Signed(items.unsigned()?.cast_signed())),
        BOOLEAN => packed::push_bool(out, items.text()? == b"1"),
        OBJECT | ARRAY if depth == LOADED_DEPTH_MAX => return Err(TOO_DEEP),
        OBJECT => {
            let start = packed::open(out);
            for _ in 0..items.unsigned()? {
                if items.unsigned()? != MEMBER {
                    return Err(INVALID);
                }
                push_checked_string(out, &items.text()?)?;
                read_value(items, depth + 1, out)?;
            }
            UniqueNames::default().close_object(out, start);
        }
        ARRAY => {
            let start = packed::open(out);
            for _ in 0..items.unsigned()? {
                read_value(items, depth + 1, out)?;
            }
            packed::close(out, start, Shape::Array);
        }
        _ => return Err(INVALID),
    }
    Ok(())
}
