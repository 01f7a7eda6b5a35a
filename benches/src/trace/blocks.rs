//! Reads the block traces of the ARC and LIRS papers as they are published. Each block is an object without a size.

use anyhow::{Context as _, Result, bail, ensure};

use super::builder::Builder;
use super::numbers::whole;
use super::rows::Text;

/// Reads lines with the first block, the number of blocks, and two fields to ignore. Each block is one request.
pub(super) fn lis(text: Text<'_>, all: &mut Builder) -> Result<String> {
    let read = each_line(text, all, |line, all| {
        let mut fields = line
            .split(u8::is_ascii_whitespace)
            .filter(|field| !field.is_empty());
        let (Some(first), Some(count), 2) = (fields.next(), fields.next(), fields.count()) else {
            bail!("does not have 4 fields");
        };
        let first: u64 = whole(first)?;
        let end = first.checked_add(whole(count)?);
        for block in first..end.context("has too many blocks")? {
            if all.is_full() {
                break;
            }
            all.add_access(block, 1)?;
        }
        Ok(())
    });
    read.context("cannot be read as lis, so pass its format=")?;
    Ok("ARC's ranges of blocks, with one request for each block".to_owned())
}

/// Reads one block number per line. Some of these traces also have lines with an asterisk, which are no requests.
pub(super) fn lirs(text: Text<'_>, all: &mut Builder) -> Result<String> {
    let read = each_line(text, all, |line, all| {
        if line == b"*" {
            all.skip_lines(1);
            return Ok(());
        }
        ensure!(
            !line.iter().any(u8::is_ascii_whitespace),
            "has more than one field"
        );
        all.add_access(whole(line)?, 1)
    });
    read.context("cannot be read as lirs, so pass its format=")?;
    Ok("one block number per line".to_owned())
}

/// Calls `add` with each line that is not empty, until the text ends or `all` is full.
fn each_line(
    text: Text<'_>,
    all: &mut Builder,
    add: impl Fn(&[u8], &mut Builder) -> Result<()>,
) -> Result<()> {
    let mut lines = text.lines();
    while !all.is_full() && lines.advance()? {
        match lines.line() {
            [] => all.skip_lines(1),
            line => add(line, all).with_context(|| format!("line {}", lines.number))?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    type Reader = fn(Text<'_>, &mut Builder) -> Result<String>;

    fn keys(reader: Reader, text: &str, limit: Option<u64>) -> Result<Vec<u32>> {
        let mut all = Builder::new(limit)?;
        let read_as = reader(Text::open(text.as_bytes())?, &mut all)?;
        all.finish("t", read_as)?.read_keys()
    }

    #[test]
    fn each_block_of_a_range_is_a_request() {
        let text = "70 3 0 0\r\n9 1 0 1\n\n71 3 0 2";
        assert_eq!(keys(lis, text, None).unwrap(), [0, 1, 2, 3, 1, 2, 4]);
        assert_eq!(keys(lis, text, Some(5)).unwrap(), [0, 1, 2, 3, 1]);
    }

    #[test]
    fn asterisks_and_empty_lines_are_no_blocks() {
        let text = "\u{feff}*\n5\r\n6\n*\r\n5\n\n";
        assert_eq!(keys(lirs, text, None).unwrap(), [0, 1, 0]);
    }

    #[test]
    fn other_text_is_refused_with_its_line() {
        let cases: [(Reader, &str, &str); 4] = [
            (lis, "1 1 0 0\n2 1", "line 2: does not have 4 fields"),
            (lis, "1 -1 0 0\n", "line 1: '-1' is not a whole number"),
            (lirs, "1\nuser:7\n", "line 2: 'user:7' is not a whole"),
            (lirs, "1 512\n", "pass its format=: line 1: has more than"),
        ];
        for (reader, text, part) in cases {
            let error = format!("{:#}", keys(reader, text, None).unwrap_err());
            assert!(error.contains(part), "{error}");
        }
    }
}
