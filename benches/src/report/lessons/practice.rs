//! The demonstrations and the exercise of a lesson, as blocks that both the page and the document can show.

use super::{paragraphs, styled};
use crate::notes::{Demonstration, Exercise};
use crate::record::Transcript;
use crate::report::page::{Page, escape};

/// A part of a lesson. Paragraphs and warnings may contain inline Markdown.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Block {
    Heading(String),
    Paragraph(String),
    Warning(String),
    Terminal(String),
    /// A summary, and what it hides until the reader opens it.
    Folded(String, Box<Self>),
}

impl Block {
    pub(super) fn add_to(&self, page: &mut Page) {
        match self {
            Self::Heading(text) => page.caption(text),
            Self::Paragraph(text) => page.html(&paragraphs(&[text])),
            Self::Warning(text) => page.html(&styled("disturbed", &format!("**Warning.** {text}"))),
            Self::Terminal(text) => page.code(text),
            Self::Folded(summary, hidden) => page.folded(summary, |page| hidden.add_to(page)),
        }
    }

    pub(super) fn markdown(&self) -> String {
        match self {
            Self::Heading(text) => format!("## {text}"),
            Self::Paragraph(text) => text.clone(),
            Self::Warning(text) => format!("**Warning.** {text}"),
            Self::Terminal(text) => format!("```text\n{text}\n```"),
            Self::Folded(summary, hidden) => format!(
                "<details><summary>{}</summary>\n\n{}\n\n</details>",
                escape(summary),
                hidden.markdown()
            ),
        }
    }
}

/// The explanation, the first server's transcript, the findings, and the transcripts that differ from the first.
pub(super) fn demonstration(demonstration: &Demonstration, all: &[Transcript]) -> Vec<Block> {
    let mut blocks = vec![Block::Heading(format!(
        "Demonstration: {}",
        demonstration.title
    ))];
    let text = demonstration.text.iter();
    blocks.extend(text.map(|&paragraph| Block::Paragraph(paragraph.to_owned())));

    let mut sessions = transcripts_of(demonstration, all).filter(|one| !one.lines.is_empty());
    let first = sessions.next();
    if let Some(first) = first {
        let text = format!(
            "# Recorded with {}.\n{}",
            first.server,
            first.lines.join("\n")
        );
        blocks.push(Block::Terminal(text));
    }
    blocks.extend(findings(demonstration, all));

    for other in sessions.filter(|other| first.is_some_and(|first| first.lines != other.lines)) {
        let summary = format!("The same steps with {}", other.server);
        let lines = Block::Terminal(other.lines.join("\n"));
        blocks.push(Block::Folded(summary, Box::new(lines)));
    }
    blocks
}

/// Says which servers behaved as described, and warns about each one that did not.
fn findings(demonstration: &Demonstration, all: &[Transcript]) -> Vec<Block> {
    let (mut confirming, mut lacking, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
    for transcript in transcripts_of(demonstration, all) {
        let server = transcript.server.as_str();
        if !transcript.contradicted.is_empty() {
            let claims = transcript.contradicted.join("; ");
            warnings.push(format!(
                "{server} contradicts the lesson. It did not show that {claims}."
            ));
        }
        match &transcript.error {
            Some(error) if error.starts_with("not supported") => lacking.push(server),
            Some(error) => {
                let error = error.replace('\n', " ");
                warnings.push(format!("{server} did not finish these steps: {error}."));
            }
            None if transcript.contradicted.is_empty() => confirming.push(server),
            None => {}
        }
    }

    let mut sentences = Vec::new();
    if !confirming.is_empty() {
        sentences.push(format!("**Confirmed** with {}.", confirming.join(", ")));
    }
    if !lacking.is_empty() {
        sentences.push(format!("Not supported by {}.", lacking.join(", ")));
    }
    if sentences.is_empty() && warnings.is_empty() {
        sentences.push("This run did not include the demonstration.".to_owned());
    }
    let summary = (!sentences.is_empty()).then(|| Block::Paragraph(sentences.join(" ")));
    let warnings = warnings.into_iter().map(Block::Warning);
    summary.into_iter().chain(warnings).collect()
}

/// The findings as one line, for the terminal.
pub(super) fn summary(demonstration: &Demonstration, all: &[Transcript]) -> String {
    let findings = findings(demonstration, all);
    let findings = Vec::from_iter(findings.iter().map(Block::markdown));
    format!("{}: {}", demonstration.title, findings.join(" "))
}

fn transcripts_of<'a>(
    demonstration: &'a Demonstration,
    all: &'a [Transcript],
) -> impl Iterator<Item = &'a Transcript> {
    all.iter()
        .filter(|one| one.demonstration == demonstration.name)
}

pub(super) fn exercise(exercise: &Exercise) -> Vec<Block> {
    let answer = Block::Paragraph(exercise.answer.to_owned());
    vec![
        Block::Heading("Exercise".to_owned()),
        Block::Paragraph(exercise.task.to_owned()),
        Block::Terminal(exercise.commands.join("\n")),
        Block::Folded("Answer".to_owned(), Box::new(answer)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::lesson;

    /// The Markdown of a demonstration for transcripts with a server, a line, a contradiction and an error each.
    fn shown(transcripts: &[[&str; 4]]) -> String {
        let subject = lesson("fsync").unwrap().demonstrations[0];
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let transcript = |&[server, line, claim, error]: &[&str; 4]| Transcript {
            demonstration: subject.name.to_owned(),
            server: server.to_owned(),
            lines: Vec::from_iter(given(line)),
            contradicted: Vec::from_iter(given(claim)),
            error: given(error),
        };
        let blocks = demonstration(subject, &Vec::from_iter(transcripts.iter().map(transcript)));
        let results = &blocks[1 + subject.text.len()..];
        Vec::from_iter(results.iter().map(Block::markdown)).join("\n")
    }

    #[test]
    fn only_transcripts_that_differ_are_repeated() {
        let text = shown(&[["A", "1", "", ""], ["B", "1", "", ""], ["C", "2", "", ""]]);
        let expected = "```text\n# Recorded with A.\n1\n```\n**Confirmed** with A, B, C.\n\
            <details><summary>The same steps with C</summary>\n\n```text\n2\n```\n\n</details>";
        assert_eq!(text, expected);
    }

    #[test]
    fn contradiction_or_error_is_no_confirmation() {
        let text = shown(&[
            ["A", "", "it logs", ""],
            ["B", "", "", "it has\nexited"],
            ["C", "", "", "not supported: no such mode"],
        ]);
        let expected = "Not supported by C.\n\
            **Warning.** A contradicts the lesson. It did not show that it logs.\n\
            **Warning.** B did not finish these steps: it has exited.";
        assert_eq!(text, expected);
        assert_eq!(shown(&[]), "This run did not include the demonstration.");
    }
}
