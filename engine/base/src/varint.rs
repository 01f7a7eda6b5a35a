//! Varints (LEB128): seven bits in each byte, the lowest first. A string has its length first.

/// Appends `number`.
#[inline]
pub fn push(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

/// The number of bytes that [`push`] appends.
#[inline]
#[must_use]
pub const fn len(number: u64) -> usize {
    let bits = u64::BITS - (number | 1).leading_zeros();
    bits.div_ceil(7) as usize
}

/// Decodes a number that [`push`] has written at the beginning of `bytes`, and advances past it. It trusts the bytes.
#[inline]
pub fn take(bytes: &mut &[u8]) -> u64 {
    let first = bytes[0];
    if first < 0x80 {
        *bytes = &bytes[1..];
        return u64::from(first);
    }
    take_long(bytes)
}

fn take_long(bytes: &mut &[u8]) -> u64 {
    let mut number = 0;
    let mut shift = 0;
    loop {
        let byte = bytes[0];
        *bytes = &bytes[1..];
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return number;
        }
        shift += 7;
    }
}

/// Appends `text` with its length.
#[inline]
pub fn push_text(out: &mut Vec<u8>, text: &[u8]) {
    push(out, text.len() as u64);
    out.extend_from_slice(text);
}

/// The number of bytes that [`push_text`] appends.
#[inline]
#[must_use]
pub const fn text_len(text: &[u8]) -> usize {
    len(text.len() as u64) + text.len()
}

/// Decodes a length-prefixed string at the beginning of `bytes`, and advances past it.
#[inline]
pub fn take_text<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let len = usize::try_from(take(bytes)).unwrap_or(usize::MAX);
    let (text, rest) = bytes.split_at(len);
    *bytes = rest;
    text
}

/// Like [`take`], for bytes that are not trusted. `None` if the number is incomplete, or does not fit into a `T`.
#[inline]
pub fn try_take<T: TryFrom<u64>>(bytes: &mut &[u8]) -> Option<T> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        let bits = u64::from(byte & 0x7f);
        if (bits << shift) >> shift != bits {
            return None;
        }
        number |= bits << shift;
        if byte < 0x80 {
            return number.try_into().ok();
        }
    }
    None
}

/// Like [`take_text`], for bytes that are not trusted. `None` if the string is incomplete.
#[inline]
pub fn try_take_text<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len: usize = try_take(bytes)?;
    bytes.split_off(..len)
}

#[cfg(test)]
mod tests {
    #[test]
    fn numbers_are_read_back() {
        for number in [0, 1, 127, 128, 16_383, 16_384, u64::MAX / 2, u64::MAX] {
            let mut bytes = Vec::new();
            super::push(&mut bytes, number);
            assert_eq!(bytes.len(), super::len(number), "{number}");
            let mut rest = &bytes[..];
            assert_eq!(super::take(&mut rest), number);
            assert!(rest.is_empty());
            assert_eq!(super::try_take(&mut &bytes[..]), Some(number));
            assert_eq!(super::try_take::<u64>(&mut &bytes[..bytes.len() - 1]), None);
        }
        let too_large = [[0xff; 9].as_slice(), &[2]].concat();
        assert_eq!(super::try_take::<u64>(&mut &too_large[..]), None);
    }
}
