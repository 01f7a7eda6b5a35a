//! Tells whether a base file is empty, like the first one of a new server.
//!
//! Its size cannot tell: a key takes a few bytes, and the auxiliary fields vary by hundreds.
//! Source: `docs/internals/formats/rdb.md` and `docs/internals/formats/checkpoint.md`.

use crate::names::BaseFormat;

/// A longer base file is never empty, so nobody needs to read it.
pub const EMPTY_BYTES_MAX: usize = 4096;

/// The length of `REDIS0012`, `VALKEY080` and `DOVETAIL3`.
const MAGIC_BYTES: usize = 9;
const OPCODE_AUX: u8 = 250;
const OPCODE_EOF: u8 = 255;

/// Whether the base file with these `contents` has nothing but annotations or auxiliary fields. A damaged file is not empty.
#[must_use]
pub fn is_empty(contents: &[u8]) -> bool {
    match BaseFormat::of(contents) {
        BaseFormat::Commands => {
            let mut lines = contents.split_inclusive(|byte| *byte == b'\n');
            lines.all(|line| line.starts_with(b"#"))
        }
        // A checkpoint has its cold keys in auxiliary fields, but the sizes of its databases are not among those.
        BaseFormat::Rdb | BaseFormat::Checkpoint => {
            first_opcode_after_fields(contents) == Some(OPCODE_EOF)
        }
    }
}

fn first_opcode_after_fields(snapshot: &[u8]) -> Option<u8> {
    let mut rest = snapshot.get(MAGIC_BYTES..)?;
    loop {
        let opcode = *rest.split_off_first()?;
        if opcode != OPCODE_AUX {
            return Some(opcode);
        }

        // The name and the value.
        skip_string(&mut rest)?;
        skip_string(&mut rest)?;
    }
}

fn skip_string(rest: &mut &[u8]) -> Option<()> {
    const INT_8: u8 = 0xc0;
    const INT_16: u8 = 0xc1;
    const INT_32: u8 = 0xc2;
    const LZF: u8 = 0xc3;

    let len = match *rest.split_off_first()? {
        INT_8 => 1,
        INT_16 => 2,
        INT_32 => 4,
        LZF => {
            let stored_len = length(*rest.split_off_first()?, rest)?;
            let _plain_len = length(*rest.split_off_first()?, rest)?;
            stored_len
        }
        first => length(first, rest)?,
    };
    rest.split_off(..len).map(drop)
}

/// Reads the rest of a length that begins with the byte `first`. One of more than 14 bits does not occur in an empty file.
fn length(first: u8, rest: &mut &[u8]) -> Option<usize> {
    let low_bits = usize::from(first & 0x3f);
    match first >> 6 {
        0 => Some(low_bits),
        1 => Some((low_bits << 8) | usize::from(*rest.split_off_first()?)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::is_empty;

    #[test]
    fn a_snapshot_is_empty_if_it_ends_after_its_auxiliary_fields() {
        let long = [&b"\xfa\x01a\x42\x00"[..], &[b'x'; 0x200]].concat();
        let numbers = b"\xfa\x01b\xc0\xff\xfa\x01c\xc1\xff\xff\xfa\x01d\xc2\xff\xff\xff\xff";
        let compressed = b"\xfa\x01e\xc3\x05\x40\x64\x00x\xe0\x5a\x00";
        let (key, end) = (b"\xfe\x00\x00\x01k\x01v", b"\xffchecksum");

        for magic in [b"REDIS0012", b"DOVETAIL3"] {
            let head = [magic, &long[..], numbers, compressed].concat();
            assert!(is_empty(&[&head[..], end].concat()));
            assert!(!is_empty(&[&head[..], key, end].concat()));
            assert!((1..=head.len()).all(|len| !is_empty(&head[..len])));
        }
    }

    #[test]
    fn a_base_of_commands_is_empty_if_it_has_only_annotations() {
        assert!(is_empty(b""));
        assert!(is_empty(b"#TS:1798809840\r\n"));
        assert!(!is_empty(
            b"#TS:1798809840\r\n*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n"
        ));
    }
}
