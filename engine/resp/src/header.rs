//! Parses the header of an array or a bulk string, for code that looks at RESP without a `Parser` or a `ValueReader`.

/// The most digits of a length. Any number with so many fits in a `u64`.
const DIGITS_MAX: usize = 19;

/// Why bytes do not begin with the expected header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderError {
    /// More bytes may complete the header.
    Incomplete,
    /// The bytes begin with something else. This includes the length -1 of a null.
    Invalid,
}

/// Splits a header such as `*3\r\n` or `$5\r\n` off `bytes`. `kind` is its first byte. Returns its length field and the
/// bytes after it.
///
/// # Errors
/// When `bytes` do not begin with a complete header of this kind.
#[inline]
pub fn split_header(bytes: &[u8], kind: u8) -> Result<(usize, &[u8]), HeaderError> {
    let (first, line) = bytes.split_first().ok_or(HeaderError::Incomplete)?;
    if *first != kind {
        return Err(HeaderError::Invalid);
    }

    let mut len = 0_u64;
    for (index, byte) in line.iter().enumerate() {
        if byte.is_ascii_digit() && index < DIGITS_MAX {
            len = len * 10 + u64::from(byte - b'0');
            continue;
        }
        return match (&line[index..], usize::try_from(len)) {
            ([b'\r', b'\n', rest @ ..], Ok(len)) if index > 0 => Ok((len, rest)),
            ([b'\r'], _) if index > 0 => Err(HeaderError::Incomplete),
            _ => Err(HeaderError::Invalid),
        };
    }
    Err(HeaderError::Incomplete)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_is_incomplete_until_its_line_ends() {
        let header = b"$12\r\n";
        for cut in 0..header.len() {
            assert_eq!(
                split_header(&header[..cut], b'$'),
                Err(HeaderError::Incomplete)
            );
        }
        assert_eq!(split_header(b"$12\r\nab", b'$'), Ok((12, &b"ab"[..])));
    }

    #[test]
    fn anything_else_is_invalid() {
        let too_long = "$99999999999999999999\r\n";
        for text in [
            "*1\r\n", "$\r\n", "$\r", "$-1\r\n", "$1x", "$1\rx", too_long,
        ] {
            let found = split_header(text.as_bytes(), b'$');
            assert_eq!(found, Err(HeaderError::Invalid), "{text:?}");
        }
    }
}
