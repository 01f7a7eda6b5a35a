//! A few statements and blocks that stand for a section with too many scenarios to draw each.

use super::blocks::Block;
use super::page::Page;
use crate::record::Section;

#[derive(Debug)]
pub(crate) struct Summary {
    /// The main results, each with a lead and a few sentences.
    pub(crate) statements: Vec<(&'static str, String)>,
    /// The blocks that the page shows at once.
    pub(crate) open: Vec<Block>,
    /// The long tables, which the page folds.
    pub(crate) folded: Vec<Block>,
    /// Whether the terminal shows the long tables too.
    pub(crate) prints_all: bool,
}

impl Summary {
    /// `None` if the benchmark of the section has no summary.
    pub(crate) fn of(section: &Section) -> Option<Self> {
        // It compares the servers of one build.
        Some(section
            .facts()
            .summary
            .filter(|_| section.builds.is_empty())?(section))
    }

    pub(super) fn into_blocks(self) -> Vec<Block> {
        self.open.into_iter().chain(self.folded).collect()
    }

    /// The summary for the terminal.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        for (lead, sentences) in &self.statements {
            text += &format!("\n\n{lead}. {sentences}");
        }
        let folded = self.folded.iter().filter(|_| self.prints_all);
        for Block { title, table, .. } in self.open.iter().chain(folded) {
            text.extend(
                table
                    .iter()
                    .map(|table| format!("\n\n{title}{}", table.print())),
            );
        }
        text
    }

    /// The summary for the documents, without the long tables.
    pub(crate) fn markdown(&self) -> String {
        let mut text = String::new();
        for (lead, sentences) in &self.statements {
            text += &format!("\n**{lead}.** {sentences}\n");
        }
        for Block { caption, table, .. } in &self.open {
            text.extend(
                table
                    .iter()
                    .map(|table| format!("\n{caption}:\n\n{}", table.markdown())),
            );
        }
        text
    }

    pub(super) fn add_to(&self, page: &mut Page) {
        for (lead, text) in &self.statements {
            page.statement(lead, text);
        }
        page.blocks(&self.open, false);
        for Block { caption, table, .. } in &self.folded {
            page.folded(caption, |page| {
                table.iter().for_each(|table| page.table(table))
            });
        }
    }
}
