//! PFSELFTEST: checks that the HyperLogLog code of this build computes correctly.

use super::{
    Corrupted, EMPTY, Element, Encoding, HyperLogLog, REGISTERS, Union, add_to_dense, pack,
};

/// How many elements are added.
const ELEMENTS: u32 = 100_000;
/// The default of `hll-sparse-max-bytes`. Beyond it, the encoding becomes dense.
const SPARSE_BYTES_MAX: usize = 3000;
/// The largest relative error that the test accepts: four times the standard error, 1.04 / sqrt(REGISTERS).
const ERROR_MAX: f64 = 4.0 * 1.04 / 128.0;

/// Writes and reads all registers, and compares estimates with the true numbers. The elements are always the same.
///
/// # Errors
/// The fault that PFSELFTEST reports.
pub fn self_test() -> Result<(), String> {
    check_registers()?;

    let mut sparse = EMPTY.to_vec();
    let mut dense = hyperloglog(EMPTY)?.to_dense().map_err(damaged)?;
    let mut next_check = 1;
    for number in 1..=ELEMENTS {
        let element = Element::of(&number.to_le_bytes());
        add_to_dense(&mut dense, std::iter::once(element));
        if hyperloglog(&sparse)?.encoding() == Encoding::Sparse {
            let old = hyperloglog(&sparse)?;
            let new = old
                .add(std::iter::once(element), SPARSE_BYTES_MAX)
                .map_err(damaged)?;
            sparse = new.unwrap_or(sparse);
        } else {
            add_to_dense(&mut sparse, std::iter::once(element));
        }

        if number == next_check {
            next_check *= 10;
            check_estimates(&dense, &sparse, number)?;
        }
    }
    Ok(())
}

/// Checks that both encodings, which have the same `count` elements, give the same and a good estimate.
fn check_estimates(dense: &[u8], sparse: &[u8], count: u32) -> Result<(), String> {
    let estimate = hyperloglog(dense)?.estimate().map_err(damaged)?;
    if hyperloglog(sparse)?.estimate() != Ok(estimate) {
        return Err(format!("the two forms differ after {count} elements"));
    }
    let allowed = (f64::from(count) * ERROR_MAX).ceil();
    let difference = u32::try_from(estimate).map(|estimate| estimate.abs_diff(count));
    if !difference.is_ok_and(|difference| f64::from(difference) <= allowed) {
        return Err(format!("{count} elements are estimated as {estimate}"));
    }
    Ok(())
}

fn damaged(_: Corrupted) -> String {
    "the sparse form is damaged".to_owned()
}

fn hyperloglog(bytes: &[u8]) -> Result<HyperLogLog<'_>, String> {
    HyperLogLog::new(bytes).ok_or_else(|| "the header is damaged".to_owned())
}

/// Checks that every register value reads back correctly, whether written all at once or register by register.
fn check_registers() -> Result<(), String> {
    let wanted: Vec<u8> = (0..=51).cycle().take(REGISTERS).collect();
    let mut raised = pack(EMPTY, &[0; REGISTERS], true);
    let elements = wanted.iter().enumerate();
    let elements = elements.map(|(register, &value)| Element { register, value });
    add_to_dense(&mut raised, elements);
    for packed in [pack(EMPTY, &wanted, true), raised] {
        let mut union = Union::default();
        let read = union.add(hyperloglog(&packed)?);
        if read.is_err() || union.registers() != wanted {
            return Err("registers have other values than were written".to_owned());
        }
    }
    Ok(())
}
