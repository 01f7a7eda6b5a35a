//! Opens the bytes of a trace: decompresses them if zstd or gzip has compressed them, and decodes text.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use anyhow::{Result, bail};
use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::bufread::MultiGzDecoder;

use super::zstd::Frames;

/// The size of the read buffers: large enough to save system calls, and small enough for the CPU cache.
pub(super) const BUFFER_BYTES: usize = 128 * 1024;
/// How many bytes are examined to recognize a format. They must hold the first rows of a table, even long ones.
pub(super) const HEAD_BYTES: usize = 1024 * 1024;

/// The decompressed contents of a trace file.
pub(super) struct Input<'a> {
    /// A copy of the first bytes. `reader` yields them too.
    pub(super) head: Vec<u8>,
    pub(super) reader: Box<dyn BufRead + 'a>,
}

impl<'a> Input<'a> {
    /// Recognizes compression by the first bytes, whatever the file is called. Fails for any but zstd and gzip.
    pub(super) fn open(source: impl Read + 'a) -> Result<Self> {
        let raw = Self::peek(source)?;
        let program = match raw.head[..] {
            // A frame with data, or a skippable frame, which `pzstd` writes first.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                return Self::peek(Frames::new(raw.reader));
            }
            [0x1f, 0x8b, 0x08, ..] => return Self::peek(Gzip(MultiGzDecoder::new(raw.reader))),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => "xz",
            [b'B', b'Z', b'h', _, b'1', b'A', b'Y', ..] => "bzip2",
            [b'P', b'K', 3, 4, ..] => {
                bail!("is a zip archive or a workbook: unpack it, or save the sheet as CSV")
            }
            _ => return Ok(raw),
        };
        bail!("is compressed with {program}: decompress it, or compress it with zstd instead")
    }

    pub(super) fn peek(mut source: impl Read + 'a) -> Result<Self> {
        let mut head = Vec::new();
        source
            .by_ref()
            .take(HEAD_BYTES as u64)
            .read_to_end(&mut head)?;
        let whole = Cursor::new(head.clone()).chain(source);
        let reader = Box::new(BufReader::with_capacity(BUFFER_BYTES, whole));
        Ok(Self { head, reader })
    }
}

/// Removes a byte order mark, and turns UTF-16 into UTF-8. Other bytes stay as they are, because keys can be any bytes.
pub(crate) fn decoded(source: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(source)
}

/// Decompresses all members of a gzip file, and says that its errors are about that.
struct Gzip<R>(MultiGzDecoder<R>);

impl<R: BufRead> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| {
            io::Error::new(error.kind(), format!("is a damaged gzip file: {error}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unpacked(bytes: &[u8]) -> Result<Vec<u8>> {
        let mut all = Vec::new();
        Input::open(bytes)?.reader.read_to_end(&mut all)?;
        Ok(all)
    }

    #[test]
    fn zstd_is_recognized_also_after_a_skippable_frame_and_with_a_large_window() {
        let skipped = b"\x50\x2a\x4d\x18\x01\0\0\0x";
        let with_window_of_256_mib = b"\x28\xb5\x2f\xfd\x00\x90\x11\0\0cd";
        assert_eq!(unpacked(with_window_of_256_mib).unwrap(), b"cd");
        assert_eq!(
            unpacked(&[&skipped[..], with_window_of_256_mib].concat()).unwrap(),
            b"cd"
        );
        assert_eq!(unpacked(b"plain").unwrap(), b"plain");
    }

    #[test]
    fn all_members_of_a_gzip_file_are_read_and_damage_is_detected() {
        let member = |text: &[u8]| {
            let mut packed = Vec::new();
            let mut encoder = flate2::read::GzEncoder::new(text, flate2::Compression::fast());
            encoder.read_to_end(&mut packed).unwrap();
            packed
        };
        let first = member(b"1\n2\n");
        let mut both = [first.clone(), member(b"1\n")].concat();
        assert_eq!(unpacked(&both).unwrap(), b"1\n2\n1\n");

        for end in (3..both.len()).filter(|&end| end != first.len()) {
            let error = unpacked(&both[..end]).unwrap_err().to_string();
            assert!(error.starts_with("is a damaged gzip file"), "{error}");
        }
        let checksum_at = both.len() - 8;
        both[checksum_at] ^= 1;
        assert!(unpacked(&both).is_err());
    }

    #[test]
    fn other_compression_is_named() {
        let error = unpacked(b"\xfd7zXZ\0").unwrap_err().to_string();
        assert!(error.starts_with("is compressed with xz"), "{error}");
    }
}
