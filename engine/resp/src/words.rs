//! Splits a line into words by the rules of `redis-cli`, inline requests and the configuration file.
//!
//! White space separates words. `"..."` supports the escapes `\n \r \t \b \a \\ \" \xHH`, and `'...'`
//! supports `\'`. White space or the end of the line must follow after a closing quote.

/// A quote has no closing one, or no white space follows after a closing quote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnbalancedQuotes;

/// Removes quotes and escapes from the words of `line` in place, and calls `word` with the start and length
/// of each.
///
/// # Errors
/// When quotes are unbalanced. A part of the line has changed then.
pub fn split_in_place(
    line: &mut [u8],
    word: &mut dyn FnMut(usize, usize),
) -> Result<(), UnbalancedQuotes> {
    let mut read = 0;
    loop {
        while read < line.len() && is_space(line[read]) {
            read += 1;
        }
        if read == line.len() {
            return Ok(());
        }
        let start = read;
        let (next, len) = one_word(line, start)?;
        debug_assert!(
            next > start && len <= next - start,
            "a word is not longer than its text"
        );
        word(start, len);
        read = next;
    }
}

/// The words of `line` without quotes and escapes.
///
/// # Errors
/// When quotes are unbalanced.
pub fn split(line: &[u8]) -> Result<Vec<Vec<u8>>, UnbalancedQuotes> {
    let mut copy = line.to_vec();
    let mut places = Vec::new();
    split_in_place(&mut copy, &mut |start, len| places.push((start, len)))?;
    Ok(places
        .into_iter()
        .map(|(start, len)| copy[start..start + len].to_vec())
        .collect())
}

const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c | 0)
}

enum Mode {
    Bare,
    Double,
    Single,
}

/// Removes quotes and escapes from the word at `start`, in place. Returns the position after it, and the
/// length of the result.
fn one_word(line: &mut [u8], start: usize) -> Result<(usize, usize), UnbalancedQuotes> {
    let (mut read, mut write, mut mode) = (start, start, Mode::Bare);
    loop {
        let Some(&byte) = line.get(read) else {
            return match mode {
                Mode::Bare => Ok((read, write - start)),
                Mode::Double | Mode::Single => Err(UnbalancedQuotes),
            };
        };
        let (out, used) = match mode {
            Mode::Bare if is_space(byte) => return Ok((read, write - start)),
            Mode::Bare => match byte {
                b'"' => (None, 1),
                b'\'' => (None, 1),
                _ => (Some(byte), 1),
            },
            Mode::Double if byte == b'"' => return closed(line, read, write - start),
            Mode::Single if byte == b'\'' => return closed(line, read, write - start),
            Mode::Double if byte == b'\\' => escape(&line[read..]),
            Mode::Single if line[read..].starts_with(b"\\'") => (Some(b'\''), 2),
            Mode::Double | Mode::Single => (Some(byte), 1),
        };
        read += used;
        match out {
            Some(out) => {
                debug_assert!(write < read, "no byte is overwritten before it was read");
                line[write] = out;
                write += 1;
            }
            None => {
                mode = if byte == b'"' {
                    Mode::Double
                } else {
                    Mode::Single
                }
            }
        }
    }
}

fn closed(line: &[u8], quote: usize, len: usize) -> Result<(usize, usize), UnbalancedQuotes> {
    match line.get(quote + 1) {
        Some(&next) if !is_space(next) => Err(UnbalancedQuotes),
        _ => Ok((quote + 1, len)),
    }
}

/// Decodes an escape in double quotes. Returns its byte and its length.
fn escape(rest: &[u8]) -> (Option<u8>, usize) {
    let hex = |byte: u8| {
        char::from(byte)
            .to_digit(16)
            .and_then(|d| u8::try_from(d).ok())
    };
    match rest {
        [b'\\', b'x', high, low, ..] if hex(*high).is_some() && hex(*low).is_some() => {
            let value = hex(*high).unwrap_or(0) * 16 + hex(*low).unwrap_or(0);
            (Some(value), 4)
        }
        [b'\\', code, ..] => {
            let byte = match code {
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'b' => 0x08,
                b'a' => 0x07,
                other => *other,
            };
            (Some(byte), 2)
        }
        _ => (Some(b'\\'), 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        let words = split(line.as_bytes()).unwrap();
        words
            .into_iter()
            .map(|w| String::from_utf8(w).unwrap())
            .collect()
    }

    #[test]
    fn any_white_space_separates_words() {
        assert_eq!(words("  set \t a  b "), ["set", "a", "b"]);
        assert_eq!(words(""), Vec::<String>::new());
    }

    #[test]
    fn double_quotes_support_escapes() {
        assert_eq!(words(r#""a b" "\x41\n\"\\" """#), ["a b", "A\n\"\\", ""]);
    }

    #[test]
    fn single_quotes_support_only_escaped_quotes() {
        assert_eq!(words(r"'a\nb' 'it\'s'"), ["a\\nb", "it's"]);
    }

    #[test]
    fn unbalanced_quotes_are_refused() {
        for line in ["\"a", "'a", "\"a\"b", "'a'b"] {
            assert_eq!(split(line.as_bytes()), Err(UnbalancedQuotes), "{line}");
        }
    }

    #[test]
    fn quotes_may_start_inside_a_word() {
        assert_eq!(words("ab\"cd\" e"), ["abcd", "e"]);
    }
}
