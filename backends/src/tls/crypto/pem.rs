//! Finds the blocks of a PEM file, such as certificates and keys.
//!
//! Invariant: the caller gets every block with one of its labels, or an error. The reader of rustls cannot promise that:
//! it skips a block whose first line has anything before the dashes, such as the end of the block before it.
//!
//! Source: RFC 7468.

use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;

/// What stands between `-----BEGIN label-----` and `-----END label-----`.
#[derive(Debug)]
pub(super) struct Block {
    pub(super) label: &'static str,
    /// The number of the line on which the block begins, from 1.
    line: usize,
    /// The text of the block, without line breaks and dashes.
    pub(super) body: String,
}

impl Block {
    /// The bytes that the block encodes.
    pub(super) fn decode(&self) -> Result<Vec<u8>, String> {
        // Under this label, rustls decodes Base64 in constant time, and does not look at the result.
        let body = &self.body;
        let pem = format!("-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----");
        let decoded = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes());
        let decoded = decoded.map_err(|_| self.error("is damaged"))?;
        Ok(decoded.secret_pkcs8_der().to_vec())
    }

    /// Says what is wrong with this block, and where it is.
    pub(super) fn error(&self, fault: &str) -> String {
        format!("the {} at line {} {fault}", self.label, self.line)
    }
}

/// All blocks of `file` that have one of the `labels`. Other blocks and text are skipped, and so is a block that is commented out.
///
/// # Errors
/// When such a block lacks its beginning or its end. The text does not name the file.
pub(super) fn blocks(file: &[u8], labels: &[&'static str]) -> Result<Vec<Block>, String> {
    // PEM is ASCII. The other bytes are byte order marks, no-break spaces, or the zeros of UTF-16.
    let text: String = file
        .iter()
        .filter(|byte| matches!(byte, 1..0x80))
        .map(|byte| char::from(*byte))
        .collect();
    let label_after = |word: &str, part: &str| {
        let found = part.strip_prefix(word)?.trim_start();
        labels.iter().copied().find(|label| *label == found)
    };

    let mut blocks = Vec::new();
    let mut open: Option<Block> = None;
    for (line, part, is_after_text) in parts(&text) {
        let begins = label_after("BEGIN", part);
        let ends = label_after("END", part);
        match (&mut open, begins, ends) {
            (Some(block), _, Some(label)) if label == block.label => blocks.extend(open.take()),
            (Some(block), None, None) => block.body.push_str(part),
            (Some(block), ..) => return Err(block.error(NO_END)),
            (None, ..) if is_after_text => {}
            (None, Some(label), _) => {
                let body = String::new();
                open = Some(Block { label, line, body });
            }
            (None, _, Some(label)) => {
                return Err(format!(
                    "the {label} that ends at line {line} has no line that starts with -----BEGIN {label}-----"
                ));
            }
            (None, None, None) => {}
        }
    }

    if let Some(block) = open {
        return Err(block.error(NO_END));
    }
    if ends_within_a_beginning(&text, labels) {
        return Err("its last line is cut off".to_owned());
    }
    Ok(blocks)
}

const NO_END: &str = "is cut off: it has no END line";

/// Splits `text` at line breaks and dashes, which Base64 does not use. Each part comes with the number of its line, and with
/// whether it follows other text than the end of a block on that line.
fn parts(text: &str) -> Vec<(usize, &str, bool)> {
    let mut parts = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        for line in line.split('\r') {
            let is_comment = line.trim_start().starts_with('#');
            let mut is_after_text = false;
            for part in line.split('-').map(str::trim) {
                if !part.is_empty() {
                    parts.push((number, part, is_after_text));
                    is_after_text = is_comment || !part.starts_with("END");
                }
            }
        }
    }
    parts
}

/// Whether `text` stops in the middle of a `BEGIN` line, as a file may while it is being written.
fn ends_within_a_beginning(text: &str, labels: &[&str]) -> bool {
    let last_line = text.rsplit('\n').next().unwrap_or_default();
    let is_start_of = |label| format!("-----BEGIN {label}").starts_with(last_line);
    !last_line.is_empty() && labels.iter().any(is_start_of)
}
