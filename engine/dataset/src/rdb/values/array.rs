//! Reads the cursor and the elements of an array.

use crate::rdb::error::StepResult;
use crate::rdb::input::Input;
use crate::value::array::{Array, INDEX_MAX, Limits, text_of_double};
use crate::value::restore::InvalidValue;
use dovetail_base::number::Digits;

/// The forms of an element: a string, 8 bytes of an integer or a double, and a string of at most [`SHORT_BYTES_MAX`].
pub(in crate::rdb) const TEXT: u64 = 0;
pub(in crate::rdb) const INTEGER: u64 = 1;
const DOUBLE: u64 = 2;
pub(in crate::rdb) const SHORT_TEXT: u64 = 3;
pub(in crate::rdb) const SHORT_BYTES_MAX: usize = 7;

fn read_index(input: &mut Input<'_>) -> StepResult<u64> {
    match input.length()? {
        index @ ..=INDEX_MAX => Ok(index),
        _ => Err(InvalidValue::Array.into()),
    }
}

/// Reads what stands between the number of elements and the first one.
pub(super) fn read_cursor(input: &mut Input<'_>) -> StepResult<u64> {
    match input.length()? {
        0 => Ok(0),
        1 => Ok(read_index(input)? + 1),
        _ => Err(InvalidValue::Array.into()),
    }
}

pub(super) fn add_element(
    array: &mut Array,
    input: &mut Input<'_>,
    limits: Limits,
) -> StepResult<()> {
    let index = read_index(input)?;
    let mut set = |text: &[u8]| array.set(index, text, limits);
    let is_valid = match input.length()? {
        TEXT | SHORT_TEXT => set(input.string()?),
        INTEGER => set(Digits::of(i64::from_le_bytes(input.array()?)).as_bytes()),
        DOUBLE => {
            let number = f64::from_le_bytes(input.array()?);
            number.is_finite() && set(&text_of_double(number))
        }
        _ => false,
    };
    if is_valid {
        Ok(())
    } else {
        Err(InvalidValue::Array.into())
    }
}
