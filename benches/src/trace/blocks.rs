//! Reads the block traces of the ARC and LIRS papers as they are published. Each block is an object without a size.

use std::io::BufRead;

use anyhow::{Context as _, Result, bail};

use super::builder::Builder;

/// Reads lines with the first block, the number of blocks, and two fields to ignore. Each block is one request.
pub(super) fn lis(reader: &mut dyn BufRead, all: &mut Builder) -> Result<String> {
    let read = each_line(reader, all, |fields, all| {
        let &[first, count, _, _] = fields else {
            bail!("does not have 4 fields");
        };
        let first = number(first)?;
        let end = first.checked_add(number(count)?);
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
pub(super) fn lirs(reader: &mut dyn BufRead, all: &mut Builder) -> Result<String> {
    let read = each_line(reader, all, |fields, all| match fields {
        ["*"] => Ok(()),
        [block] => all.add_access(number(block)?, 1),
        _ => bail!("has more than one field"),
    });
    read.context("cannot be read as lirs, so pass its format=")?;
    Ok("one block number per line, without the lines that have only *".to_owned())
}

fn number(field: &str) -> Result<u64> {
    let number = field.parse();
    number.with_context(|| format!("'{field}' is not a whole number"))
}

/// Calls `add` with the fields of each line that has any, until the input ends or `all` is full.
fn each_line(
    reader: &mut dyn BufRead,
    all: &mut Builder,
    add: impl Fn(&[&str], &mut Builder) -> Result<()>,
) -> Result<()> {
    let mut line = String::new();
    let mut number = 0_u64;
    while !all.is_full() && reader.read_line(&mut line)? > 0 {
        number += 1;
        let fields = Vec::from_iter(line.split_ascii_whitespace());
        if !fields.is_empty() {
            add(&fields, all).with_context(|| format!("line {number}"))?;
        }
        line.clear();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    type Reader = fn(&mut dyn BufRead, &mut Builder) -> Result<String>;

    fn keys(reader: Reader, text: &str, limit: Option<u64>) -> Result<Vec<u32>> {
        let mut all = Builder::new(limit)?;
        let read_as = reader(&mut text.as_bytes(), &mut all)?;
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
        let text = "*\n5\r\n6\n*\r\n5\n\n";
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
