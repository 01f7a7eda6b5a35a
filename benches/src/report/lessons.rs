//! The results of `dovetail-bench notes`: for each lesson the claim, one chart, the verdict, and how to repeat it.

use super::bars::{self, Group};
use super::blocks::{block_of, shortened};
use super::chart::Chart;
use super::comparison::comparison_by;
use super::page::{Page, chart_file};
use super::{Table, capital, curves, overview};
use crate::notes::{self, Figure, Lesson, Results, Support};
use crate::record::{Record, Section, distinct};
use crate::server::Kind;

const TITLE: &str = "How Redis works, measured";
const INTRODUCTION: &str = "Dovetail grew out of study notes on how Redis works. Each experiment tests one of their claims \
    on Dovetail's backends. The runs are short, so trust the shapes and ratios more than the absolute values.";

/// One lesson with its results.
#[derive(Debug)]
pub(super) struct Experiment<'a> {
    lesson: &'static Lesson,
    section: &'a Section,
}

enum Picture {
    Lines(Box<Chart>),
    /// The label of a metric, and its bars.
    Bars(&'static str, Vec<Group>),
}

/// The experiments of a record; `None` unless it is a run of `notes` alone.
pub(super) fn experiments(record: &Record) -> Option<Vec<Experiment<'_>>> {
    let sections = record.sections.iter();
    let all = sections.map(|section| {
        let lesson = notes::lesson(&section.name)?;
        section.is_lesson.then_some(Experiment { lesson, section })
    });
    all.collect::<Option<Vec<_>>>()
        .filter(|all| !all.is_empty())
}

impl Experiment<'_> {
    /// The verdict in a few words, and its evidence.
    fn verdict(&self) -> (&'static str, String) {
        let verdict = match (self.lesson.verdict)(&Results(&self.section.rows)) {
            Ok(verdict) => verdict,
            Err(error) => return ("No verdict", format!("{}.", capital(&error.to_string()))),
        };
        let mut evidence = verdict.evidence;
        if !verdict.unsupported.is_empty() {
            evidence += &format!(" Not supported: {}.", verdict.unsupported.join("; "));
        }
        let word = match verdict.support {
            Support::Confirmed => "Confirmed",
            Support::Partly => "Partly confirmed",
            Support::NotConfirmed => "Not confirmed",
        };
        (word, evidence)
    }

    /// `None` if the metric of the chart was not measured.
    fn picture(&self) -> Option<Picture> {
        let mut rows = shortened(self.section).0;
        match self.lesson.figure {
            Figure::Bars {
                metric,
                heading,
                remark,
            } => {
                for row in &mut rows {
                    let remark = remark(row).map(|text| format!(" ({text})"));
                    row.system.extend(remark);
                }
                let comparison = comparison_by(&rows, metric)?;
                let mut groups = bars::groups(&comparison);
                for (group, line) in groups.iter_mut().zip(&comparison.lines) {
                    group.title = heading(&line.scenario);
                }
                Some(Picture::Bars(metric, groups))
            }
            Figure::BarsPerRow {
                title,
                bars,
                heading,
            } => {
                let mut groups = bars::groups_of_rows(&self.section.rows, bars, heading);
                // The names of the systems say nothing more, unless peers take part.
                if rows.iter().all(|row| row.kind != Kind::Peer) {
                    groups.iter_mut().for_each(|group| group.note.clear());
                }
                (!groups.is_empty()).then_some(Picture::Bars(title, groups))
            }
            Figure::Lines {
                metric,
                x: (param, title),
                log_x,
                log_y,
                marks,
            } => {
                let comparison = comparison_by(&rows, metric)?;
                let mut chart = curves::all_in_one(&comparison, param, log_x, log_y)?;
                title.clone_into(&mut chart.x.title);
                chart.marks = marks(&Results(&self.section.rows));
                Some(Picture::Lines(Box::new(chart)))
            }
        }
    }

    /// The tables of the lesson's metrics, each with its caption.
    fn tables(&self) -> Vec<(String, Table)> {
        let (rows, common) = shortened(self.section);
        let comparisons = self
            .lesson
            .table
            .iter()
            .filter_map(|label| comparison_by(&rows, label));
        let blocks = comparisons.map(|comparison| block_of(&comparison, &common));
        let tables = blocks.filter_map(|block| Some((block.caption, block.table?)));
        tables.collect()
    }

    /// The warnings about missing or invalid results, and the notes of the rows.
    fn caveats(&self) -> Vec<String> {
        let rows = shortened(self.section).0;
        let mut lines = overview::caveats(self.section);
        for note in distinct(rows.iter().flat_map(|row| &row.notes)) {
            let noted = rows.iter().filter(|row| row.notes.contains(note));
            let systems = distinct(noted.map(|row| row.system.as_str())).join(", ");
            lines.push(format!("Note on {systems}: {note}."));
        }
        lines
    }

    fn full_command(&self) -> String {
        format!("dovetail-bench {} --rounds 10", self.lesson.full_command)
    }

    /// The chart as an SVG file, with its name.
    pub(super) fn chart_file(&self) -> Option<(String, String)> {
        let svg = match self.picture()? {
            Picture::Lines(chart) => chart_file(&chart),
            Picture::Bars(metric, groups) => bars::wide_file(&capital(metric), &groups),
        };
        Some((format!("notes-{}.svg", self.lesson.name), svg))
    }

    /// Appends the lesson to the page: claim, picture, verdict, and the folded tables.
    fn add_to(&self, page: &mut Page, number: usize) {
        let lesson = self.lesson;
        page.heading(&format!("{number}. {}", lesson.title));
        page.statement("Claim", lesson.claim);
        match self.picture() {
            Some(Picture::Lines(chart)) => page.chart(&chart),
            Some(Picture::Bars(metric, groups)) => page.bars(&capital(metric), &groups),
            None => {}
        }

        let (label, evidence) = self.verdict();
        page.statement(label, &evidence);
        page.text(lesson.method);
        for line in self.caveats() {
            page.text(&line);
        }

        page.folded("The values, and the command of this run", |page| {
            for (caption, table) in self.tables() {
                page.caption(&caption);
                page.table(&table);
            }
            page.code(&self.section.command);
        });
        page.text("At full size:");
        page.code(&self.full_command());
    }

    /// The lesson for a document that lies beside the folder `figures`.
    pub(super) fn markdown(&self, number: usize) -> String {
        let Lesson {
            title,
            claim,
            method,
            ..
        } = self.lesson;
        let mut text = format!("\n## {number}. {title}\n\n**Claim.** {claim}\n\n");
        if let Some((file, _)) = self.chart_file() {
            text += &format!("<img src=\"figures/{file}\" width=\"800\" alt=\"{title}\">\n\n");
        }

        let (label, evidence) = self.verdict();
        text += &format!("**{label}.** {evidence}\n\n{method}\n\n");
        for line in self.caveats() {
            text += &format!("{line}\n\n");
        }

        text += "<details><summary>The values, and the command of this run</summary>\n\n";
        for (caption, table) in self.tables() {
            text += &format!("{caption}:\n\n{}\n", table.markdown());
        }
        let quick = &self.section.command;
        let full = self.full_command();
        text + &format!("    {quick}\n\n</details>\n\nAt full size:\n\n    {full}\n")
    }
}

/// The verdicts, for the terminal.
pub(super) fn text(experiments: &[Experiment<'_>]) -> String {
    let line = |experiment: &Experiment<'_>| {
        let (word, evidence) = experiment.verdict();
        format!("\n{}\n  {word}. {evidence}\n", experiment.lesson.title)
    };
    experiments.iter().map(line).collect()
}

pub(super) fn page(record: &Record, experiments: &[Experiment<'_>]) -> String {
    let mut page = Page::new(TITLE);
    page.text(INTRODUCTION);
    overview::add_conditions(&mut page, record);
    let mut summary = Table::new(&["experiment", "verdict"]);
    for (experiment, number) in experiments.iter().zip(1..) {
        let title = format!("{number}. {}", experiment.lesson.title);
        summary.row(vec![title, experiment.verdict().0.to_owned()]);
    }
    page.table(&summary);
    for (experiment, number) in experiments.iter().zip(1..) {
        experiment.add_to(&mut page, number);
    }
    page.caption("How to read this page");
    page.text(overview::METHOD);
    page.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::benchmarks::requests::CPU;
    use crate::record::row::row;

    #[test]
    fn page_has_one_chart_and_no_verdict_from_one_round() {
        let rows =
            ["idle=1", "idle=900"].map(|scenario| row(scenario, "dovetail-poll", CPU, &[1.0]));
        let section = Section {
            name: "pollers".to_owned(),
            is_lesson: true,
            rows: rows.into(),
            ..Section::default()
        };
        let record = Record {
            sections: vec![section],
            ..Record::default()
        };
        let page = overview::page(&record);
        assert_eq!(page.matches("<svg").count(), 1);
        assert!(
            page.contains("<b>No verdict.</b> It needs at least 5 rounds."),
            "{page}"
        );
    }
}
