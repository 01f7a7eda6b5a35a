//! Splits a line into arguments by the rules of `redis-cli`, inline requests and the configuration file.
//!
//! White space separates arguments. `"..."` supports the escapes `\n \r \t \b \a \\ \" \xHH`, and `'...'`
//! supports `\'`. White space or the end of the line must follow after a closing quote.

/// A quote has no closing one, or no white space follows after a closing quote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnbalancedQuotes;

/// Removes quotes and escapes from the arguments of `line` in place, and calls `arg` with the start and length
/// of each.
///
/// # Errors
/// When quotes are unbalanced. A part of the line has changed then.
pub(super) fn split_in_place(
    line: &mut [u8],
    arg: &mut dyn FnMut(usize, usize),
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
        let (next, len) = one_arg(line, start)?;
        debug_assert!(
            next > start && len <= next - start,
            "an argument is not longer than its text"
        );
        arg(start, len);
        read = next;
    }
}

/// The arguments of `line` without quotes and escapes.
///
/// # Errors
/// When quotes are unbalanced.
pub fn split(line: &[u8]) -> Result<Vec<Vec<u8>>, UnbalancedQuotes> {
    let mut copy = line.to_vec();
    let mut positions = Vec::new();
    split_in_place(&mut copy, &mut |start, len| positions.push((start, len)))?;
    let arg = |(start, len): (usize, usize)| copy[start..start + len].to_vec();
    Ok(positions.into_iter().map(arg).collect())
}

const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c | 0)
}

/// Removes quotes and escapes from the argument at `start`, in place. Returns the position after it, and the
/// length of the result.
fn one_arg(line: &mut [u8], start: usize) -> Result<(usize, usize), UnbalancedQuotes> {
    let mut read = start;
    let mut write = start;
    // The quote that is open at `read`.
    let mut quote = None;
    loop {
        let rest = &line[read..];
        let (byte, consumed) = match (quote, rest) {
            (None, []) => return Ok((read, write - start)),
            (Some(_), []) => return Err(UnbalancedQuotes),
            (None, [byte, ..]) if is_space(*byte) => return Ok((read, write - start)),
            (None, [byte @ (b'"' | b'\''), ..]) => {
                quote = Some(*byte);
                read += 1;
                continue;
            }
            (Some(quote), [byte, after @ ..]) if *byte == quote => {
                return match after.first() {
                    Some(next) if !is_space(*next) => Err(UnbalancedQuotes),
                    _ => Ok((read + 1, write - start)),
                };
            }
            (Some(b'"'), [b'\\', code, after @ ..]) => escape(*code, after),
            (Some(b'\''), [b'\\', b'\'', ..]) => (b'\'', 2),
            (_, [byte, ..]) => (*byte, 1),
        };

        read += consumed;
        debug_assert!(write < read, "no byte is overwritten before it was read");
        line[write] = byte;
        write += 1;
    }
}

/// Decodes the escape of a backslash and `code`, which `after` follows. Returns its byte and its length.
fn escape(code: u8, after: &[u8]) -> (u8, usize) {
    let hex = |at: usize| u8::try_from(char::from(*after.get(at)?).to_digit(16)?).ok();
    match (code, hex(0), hex(1)) {
        (b'x', Some(high), Some(low)) => (high * 16 + low, 4),
        (b'n', ..) => (b'\n', 2),
        (b'r', ..) => (b'\r', 2),
        (b't', ..) => (b'\t', 2),
        (b'b', ..) => (0x08, 2),
        (b'a', ..) => (0x07, 2),
        _ => (code, 2),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn argv(line: &str) -> Vec<String> {
        let argv = split(line.as_bytes()).unwrap();
        argv.into_iter()
            .map(|w| String::from_utf8(w).unwrap())
            .collect()
    }

    #[test]
    fn any_white_space_separates_words() {
        assert_eq!(argv("  set \t a  b "), ["set", "a", "b"]);
        assert_eq!(argv(""), Vec::<String>::new());
    }

    #[test]
    fn double_quotes_support_escapes() {
        assert_eq!(argv(r#""a b" "\x41\n\"\\" """#), ["a b", "A\n\"\\", ""]);
    }

    #[test]
    fn single_quotes_support_only_escaped_quotes() {
        assert_eq!(argv(r"'a\nb' 'it\'s'"), ["a\\nb", "it's"]);
    }

    #[test]
    fn unbalanced_quotes_are_refused() {
        for line in ["\"a", "'a", "\"a\"b", "'a'b"] {
            assert_eq!(split(line.as_bytes()), Err(UnbalancedQuotes), "{line}");
        }
    }

    #[test]
    fn quotes_may_start_inside_a_word() {
        assert_eq!(argv("ab\"cd\" e"), ["abcd", "e"]);
    }
}
