//! The dense encoding: registers of 6 bits, the first one in the lowest bits. This module changes a single register.

use super::Element;

/// Eight registers of 6 bits, packed into six bytes.
type Packed = [u8; 6];

/// Sets the register that `element` selects to the element's value, if that is higher. Returns whether it changed.
#[inline]
pub(super) fn raise(registers: &mut [u8], element: Element) -> bool {
    let (words, _) = registers.as_chunks_mut::<6>();
    let word = &mut words[element.register / 8];
    let bits = load(*word);
    let shift = element.register % 8 * 6;
    let old = bits >> shift & 0x3f;
    let new = u64::from(element.value);
    if old >= new {
        return false;
    }
    store(word, bits ^ (old ^ new) << shift);
    true
}

#[inline]
fn load([a, b, c, d, e, f]: Packed) -> u64 {
    u64::from_le_bytes([a, b, c, d, e, f, 0, 0])
}

#[inline]
fn store(word: &mut Packed, bits: u64) {
    let [a, b, c, d, e, f, ..] = bits.to_le_bytes();
    *word = [a, b, c, d, e, f];
}
