//! Reads the vectors and numbers of VADD and VSIM.

use crate::set::DIMENSION_MAX;
use crate::vector::{Vector, VectorFormat};
use dovetail_base::double::parse_score;
use dovetail_base::number::parse_i64;
use dovetail_command::CmdError;
use dovetail_command::options::Options;
use std::ops::RangeInclusive;

/// The error for a vector that cannot be read or used.
pub(super) const INVALID_VECTOR: CmdError = CmdError::fixed("ERR invalid vector specification");
/// Any number above 0.
pub(super) const POSITIVE: RangeInclusive<usize> = 1..=usize::MAX;

/// `arg` as an integer within `range`; `None` if it is missing or anything else.
pub(super) fn number(arg: Option<&[u8]>, range: RangeInclusive<usize>) -> Option<usize> {
    let number = usize::try_from(parse_i64(arg?)?).ok();
    number.filter(|number| range.contains(number))
}

/// The value of the option EF.
pub(super) fn ef(arg: Option<&[u8]>) -> Result<usize, CmdError> {
    number(arg, 1..=1_000_000).ok_or(CmdError::fixed("ERR invalid EF"))
}

/// Reads the option `keyword`, if it comes next and an argument follows it. Returns whether it did.
pub(super) fn take_with_value(options: &mut Options<'_>, keyword: &str) -> bool {
    options.left() > 1 && options.take(keyword)
}

/// Reads `FP32 blob` or `VALUES count component...`.
#[expect(
    clippy::cast_possible_truncation,
    reason = "components are rounded to 32 bits"
)]
pub(super) fn components(options: &mut Options<'_>) -> Option<Vec<f32>> {
    if options.take("fp32") {
        let (floats, rest) = options.next()?.as_chunks();
        let is_valid = rest.is_empty() && (1..=DIMENSION_MAX).contains(&floats.len());
        return is_valid.then(|| floats.iter().copied().map(f32::from_le_bytes).collect());
    }
    options.take("values").then_some(())?;
    let count = number(options.next(), 1..=DIMENSION_MAX)?;
    (0..count)
        .map(|_| Some(parse_score(options.next()?)? as f32))
        .collect()
}

/// Whether `vector`, which [`VectorFormat::encode`] has made, can be compared with others. Its length is not finite if a
/// component was not, or was so large that its square is not.
pub(super) fn is_finite(vector: &[u8]) -> bool {
    Vector(vector).length().is_finite()
}

/// The error for a vector with `got` components, which does not fit a set of this format.
pub(super) fn wrong_dimension(got: usize, format: VectorFormat) -> CmdError {
    let has = format.dimension;
    CmdError::text(format!(
        "ERR Vector dimension mismatch - got {got} but set has {has}"
    ))
    .into_conflict()
}

/// The error for a vector with `got` components, which does not fit a projection that expects `input`.
pub(super) fn wrong_input(got: usize, input: usize) -> CmdError {
    CmdError::text(format!(
        "ERR Input dimension mismatch for projection - got {got} but projection expects {input}"
    ))
    .into_conflict()
}
