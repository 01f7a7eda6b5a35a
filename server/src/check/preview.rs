//! Shows the first records at an offset of an AOF, complete or not.

use super::text_report::{grouped, word};
use dovetail_resp::split_header;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

/// How many bytes of the AOF are read for the preview.
const LOOKED_AT: usize = 4096;
/// The maximum number of records that are shown, and of arguments of each.
const RECORDS_MAX: usize = 4;
const WORDS_MAX: usize = 6;
/// The maximum number of bytes that are shown of data that is not a record.
const OTHER_BYTES: usize = 32;

/// One line for each of the first records among the `len` bytes at the offset `at`.
pub(crate) fn first_words(path: &Path, at: u64, len: u64) -> io::Result<Vec<String>> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(at))?;
    file.take(len.min(LOOKED_AT as u64))
        .read_to_end(&mut bytes)?;
    Ok(lines_of(&bytes))
}

fn lines_of(mut bytes: &[u8]) -> Vec<String> {
    let mut lines = Vec::new();
    while !bytes.is_empty() {
        if lines.len() == RECORDS_MAX {
            lines.push("...".to_owned());
            break;
        }
        let (line, rest) = first_line(bytes);
        lines.push(line);
        bytes = rest;
    }
    lines
}

/// The first record as text, and the bytes after it.
fn first_line(bytes: &[u8]) -> (String, &[u8]) {
    if bytes.starts_with(b"#") {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let (note, rest) = bytes.split_at(end.map_or(bytes.len(), |end| end + 1));
        return (other(note.trim_ascii_end()), rest);
    }
    if let [0, ..] = bytes {
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        let more = if zeros == LOOKED_AT { " or more" } else { "" };
        let text = format!("{}{more} zeros", grouped(zeros as u64));
        return (text, &bytes[zeros..]);
    }
    record(bytes).unwrap_or_else(|| (other(bytes), &[]))
}

/// Shows the first bytes of data that is not a record, escaped.
fn other(bytes: &[u8]) -> String {
    let start = &bytes[..bytes.len().min(OTHER_BYTES)];
    let more = if start.len() < bytes.len() { "..." } else { "" };
    format!("{}{more}", start.escape_ascii())
}

/// Formats the command at the start of `bytes`, even an incomplete one. Returns the text and the bytes after it.
fn record(bytes: &[u8]) -> Option<(String, &[u8])> {
    let (count, mut rest) = split_header(bytes, b'*').ok()?;
    let mut args = Vec::new();
    for _ in 0..count {
        let Ok((len, text)) = split_header(rest, b'$') else {
            rest = &[];
            break;
        };
        let here = len.min(text.len());
        if args.len() < WORDS_MAX {
            args.push(word(&text[..here], len));
        }
        rest = text[here..].strip_prefix(b"\r\n").unwrap_or(&[]);
    }

    if count > args.len() {
        args.push(format!(
            "... ({} of {} words)",
            args.len(),
            grouped(count as u64)
        ));
    }
    Some((args.join(" "), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_records_are_shown_as_far_as_possible() {
        let cases: [(&[u8], &[&str]); 7] = [
            (
                b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nva",
                &["SET k va... (5 bytes)"],
            ),
            (b"*3\r\n$3\r\nSET\r\n$1", &["SET ... (1 of 3 words)"]),
            (b"*3\r", &["*3\\r"]),
            (
                b"*1\r\n$5\r\nMULTI\r\n*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n",
                &["MULTI", "DEL k"],
            ),
            (b"#TS:17\r\n*1\r\n$4\r\nPING\r\n", &["#TS:17", "PING"]),
            (b"\0\0\0\0", &["4 zeros"]),
            (b"*99\r\n$-1\r\nx", &["... (0 of 99 words)"]),
        ];
        for (bytes, expected) in cases {
            assert_eq!(lines_of(bytes), expected, "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn only_the_first_records_are_shown() {
        let lines = lines_of(&b"*1\r\n$4\r\nPING\r\n".repeat(20));
        assert_eq!(lines, ["PING", "PING", "PING", "PING", "..."]);
    }
}
