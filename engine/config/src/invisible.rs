//! Names the characters that nobody sees in a file or a password, such as those that come from a web page.

/// The byte order mark of UTF-8, with which editors on Windows begin a file.
pub(crate) const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The name of `char`, such as `a no-break space (U+00A0)`. `None` if it is visible, a space or a tab.
#[must_use]
pub fn name_of(char: char) -> Option<String> {
    let kind = match char {
        ' ' | '\t' => return None,
        '\n' | '\r' => "a line break",
        '\u{a0}' | '\u{202f}' => "a no-break space",
        '\u{feff}' => "a byte order mark",
        // The soft hyphen, spaces without width, and marks for the direction of writing.
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' => {
            "an invisible character"
        }
        _ if char.is_whitespace() || char.is_control() => "an invisible character",
        _ => return None,
    };
    Some(format!("{kind} (U+{:04X})", u32::from(char)))
}

/// Advice for a refused line whose cause the operator cannot see; `None` for other lines. It shows nothing of a password.
#[must_use]
pub fn advice(line: &[u8]) -> Option<String> {
    if line.contains(&0) {
        let advice = "The line has zero bytes, so the file is probably in UTF-16. Save it as UTF-8";
        return Some(advice.to_owned());
    }

    let text = String::from_utf8_lossy(line);
    // In Latin-1, a no-break space is this one byte.
    let is_latin1_space = |chunk: std::str::Utf8Chunk<'_>| chunk.invalid() == [0xa0];
    let name = if line.utf8_chunks().any(is_latin1_space) {
        name_of('\u{a0}')
    } else {
        text.chars().find_map(name_of)
    };
    Some(format!("The line has {}. Type the line again", name?))
}
