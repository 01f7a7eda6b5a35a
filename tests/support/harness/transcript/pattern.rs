//! Escapes and wildcards in the expected lines of the protocol.

use anyhow::{Context, Result, bail};

/// Matches a line with its CRLF against `pattern`. Returns the remaining bytes, or `None` if it does not
/// match.
pub(super) fn matched<'a>(bytes: &'a [u8], pattern: &str) -> Result<Option<&'a [u8]>> {
    let mut rest = bytes;
    let mut todo = pattern.as_bytes();
    while let Some((&first, after)) = todo.split_first() {
        todo = after;
        let byte = match first {
            b'\\' => {
                let (byte, after) = escaped(todo)?;
                todo = after;
                byte
            }
            b'{' => {
                let end = todo
                    .iter()
                    .position(|b| *b == b'}')
                    .context("no } in a pattern")?;
                let name = std::str::from_utf8(&todo[..end])?;
                todo = &todo[end + 1..];
                match wild(rest, name)? {
                    Some(after) => rest = after,
                    None => return Ok(None),
                }
                continue;
            }
            byte => byte,
        };
        match rest.strip_prefix(&[byte]) {
            Some(after) => rest = after,
            None => return Ok(None),
        }
    }
    Ok(rest.strip_prefix(b"\r\n"))
}

/// Matches the wildcard `{name}` at the start of `rest`. Returns the bytes after it.
fn wild<'a>(rest: &'a [u8], name: &str) -> Result<Option<&'a [u8]>> {
    if name == "*" {
        let end = rest
            .windows(2)
            .position(|pair| pair == b"\r\n")
            .unwrap_or(rest.len());
        return Ok(Some(&rest[end..]));
    }

    let digits = rest.iter().take_while(|b| b.is_ascii_digit()).count();
    let number: Option<u64> = std::str::from_utf8(&rest[..digits])
        .ok()
        .and_then(|text| text.parse().ok());
    let fits = match (number, name.strip_prefix('~')) {
        (Some(_), None) if name == "n" => true,
        (Some(got), Some(most)) => {
            let most: u64 = most.parse().context("a number after ~")?;
            (most.saturating_sub(3)..=most).contains(&got)
        }
        (None, _) => false,
        _ => bail!("no wildcard is called {name:?}"),
    };
    Ok(fits.then_some(&rest[digits..]))
}

/// Parses the escape sequence after a backslash. Returns its byte and the remaining text.
pub(super) fn escaped(text: &[u8]) -> Result<(u8, &[u8])> {
    let (&kind, after) = text.split_first().context("a backslash at the end")?;
    match kind {
        b'n' => Ok((b'\n', after)),
        b'r' => Ok((b'\r', after)),
        b't' => Ok((b'\t', after)),
        b'x' => {
            let digits = after.get(..2).context("two digits after \\x")?;
            let byte = u8::from_str_radix(std::str::from_utf8(digits)?, 16)?;
            Ok((byte, &after[2..]))
        }
        byte => Ok((byte, after)),
    }
}

#[test]
fn a_pattern_matches_only_its_bytes() {
    let whole = |bytes: &[u8], pattern: &str| matched(bytes, pattern).unwrap() == Some(&b""[..]);
    assert!(whole(b":42\r\n", ":{n}"));
    assert!(whole(b":98\r\n", ":{~100}"));
    assert!(!whole(b":96\r\n", ":{~100}"));
    assert!(whole(b"a\x00b\\\r\n", "a\\x00b\\\\"));
    assert!(whole(b"+whatever\r\n", "+{*}"));
    assert!(!whole(b"+OK\r\n", "+O"));
    assert!(crate::Value::decode(b"+OK\r\n").unwrap().is_some());
}
