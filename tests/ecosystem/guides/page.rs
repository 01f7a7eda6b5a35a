//! Finds the code in a guide.
//!
//! A place is a page in `docs/operations`, a link to a section such as `repair.md#checksums`, or the second block of a
//! section: `repair.md#checksums/2`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};

/// A code block, or a command that is quoted in a sentence.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    /// The link to its section.
    pub(crate) section: String,
    /// Its page and line, such as `backup.md:20`.
    pub(crate) position: String,
    pub(crate) language: String,
    pub(crate) text: String,
}

impl Block {
    /// Whether it has commands. Other languages are listed here, so that no new name for a shell escapes the suite.
    pub(crate) fn is_shell(&self) -> bool {
        !["", "text", "ini", "json", "yaml"].contains(&self.language.as_str())
    }

    /// Replaces an example value, as the reader would. It is an error if the block does not have it.
    pub(crate) fn with(&self, example: &str, actual: &str) -> Result<Self> {
        ensure!(
            self.text.contains(example),
            "{} has no `{example}`",
            self.position
        );
        let text = self.text.replace(example, actual);
        Ok(Self {
            text,
            ..self.clone()
        })
    }
}

/// The code blocks of a section, without those of its subsections. It is an error unless there are `N`.
pub(crate) fn blocks<const N: usize>(place: &str) -> Result<[Block; N]> {
    let found = all_blocks(place)?.try_into();
    found.map_err(|found: Vec<_>| anyhow!("{place} has {} code blocks, not {N}", found.len()))
}

/// The code blocks in a place.
pub(crate) fn all_blocks(place: &str) -> Result<Vec<Block>> {
    let Some((section, number)) = place.split_once('/') else {
        return Ok(read(place)?.fenced);
    };
    let block = read(section)?
        .fenced
        .into_iter()
        .nth(number.parse::<usize>()? - 1);
    Ok(vec![block.with_context(|| format!("there is no {place}"))?])
}

/// The first command in the sentences of a section that begins with `start`.
pub(crate) fn quoted(place: &str, start: &str) -> Result<Block> {
    let mut spans = read(place)?.quoted.into_iter();
    let found = spans.find(|span| span.text.starts_with(start));
    found.with_context(|| format!("{place} does not mention `{start}`"))
}

/// The code of a page or section.
#[derive(Default)]
struct Code {
    fenced: Vec<Block>,
    quoted: Vec<Block>,
}

fn read(place: &str) -> Result<Code> {
    let page = place.split_once('#').map_or(place, |(page, _)| page);
    let folder = Path::new(dovetail_tests::SOURCES).join("../docs/operations");
    let markdown = fs::read_to_string(folder.join(page)).context(page.to_owned())?;

    let mut code = Code::default();
    let mut section = page.to_owned();
    let mut exists = false;
    let mut lines = (1..).zip(markdown.lines());
    while let Some((number, line)) = lines.next() {
        if line.starts_with('#') {
            section = format!("{page}#{}", anchor(line));
        }
        let is_wanted = place == page || place == section;
        exists |= is_wanted;
        let block = |language: &str, text: String| Block {
            section: section.clone(),
            position: format!("{page}:{number}"),
            language: language.to_owned(),
            text,
        };

        if let Some(language) = line.trim_start().strip_prefix("```") {
            // A block in a list is indented, which would break its here-documents.
            let indent = line.len() - line.trim_start().len();
            let mut text = String::new();
            for (_, line) in lines.by_ref().take_while(|(_, line)| line.trim() != "```") {
                text.push_str(line.get(indent..).unwrap_or_default());
                text.push('\n');
            }
            if is_wanted {
                code.fenced.push(block(language, text));
            }
        } else if is_wanted {
            for span in line.split('`').skip(1).step_by(2) {
                code.quoted.push(block("sh", span.to_owned()));
            }
        }
    }
    ensure!(exists, "there is no section {place}");
    Ok(code)
}

/// The name of a heading in links.
fn anchor(heading: &str) -> String {
    let mut name = heading.trim_start_matches('#').trim().to_lowercase();
    name.retain(|letter| letter.is_alphanumeric() || " -_".contains(letter));
    name.replace(' ', "-")
}

/// Checks the output of a command against what a `console` block shows. The lines must appear in this order. `...` stands
/// for any text, and a number for any number.
pub(crate) fn ensure_shown(shown: &[&str], output: &str) -> Result<()> {
    let simplified = without_numbers(output);
    let mut rest = simplified.as_str();
    for piece in shown.iter().flat_map(|line| line.split("...")) {
        let found = rest.split_once(&without_numbers(piece.trim()));
        (_, rest) = found.with_context(|| format!("`{piece}` is missing in:\n{output}"))?;
    }
    Ok(())
}

fn without_numbers(text: &str) -> String {
    let mut simplified = String::new();
    for letter in text.chars() {
        let is_in_number = simplified.ends_with('0');
        match letter {
            '0'..='9' | ',' if is_in_number => {}
            '0'..='9' => simplified.push('0'),
            _ => simplified.push(letter),
        }
    }
    simplified
}

#[test]
fn output_may_differ_only_in_numbers_and_omissions() {
    let shown = ["a.rdb: intact", "...", "  188 bytes (...)"];
    assert!(ensure_shown(&shown, "a.rdb: intact\nmore\n  7,000 bytes (new)\n").is_ok());
    assert!(ensure_shown(&shown, "a.rdb: damaged\n  7 bytes (new)\n").is_err());
    assert!(ensure_shown(&shown, "  7 bytes (new)\na.rdb: intact\n").is_err());
}
