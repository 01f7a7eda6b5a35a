//! The results of `dovetail-bench notes` as a lecture: a page, a Markdown document for each lesson, and a summary for the terminal.
//!
//! Each lesson has the same parts: the question, the mechanism with its diagram, one chart, the result, the reasons,
//! its demonstrations, links to the code, and an exercise. Only the page has the method, the tables and the peers' transcripts.

mod practice;

use self::practice::Block;
use super::bars::{self, Group};
use super::blocks::{self, shortened};
use super::chart::{Chart, Series};
use super::comparison::comparison_by;
use super::page::{Page, escape};
use super::style::Style;
use super::{Table, canvas, curves, overview, thousands};
use crate::notes::{self, Figure, LESSONS, Lesson, Results, Support, server_name};
use crate::parameters::Scenario;
use crate::record::{Record, Row, Section, distinct};
use crate::server::Kind;

const TITLE: &str = "How Redis works, measured";
const INTRODUCTION: [&str; 3] = [
    "Redis is a database server that keeps its data in memory. Programs, its **clients**, connect over the network and \
     send commands: `SET name Ada` stores a value under a key, and `GET name` reads it back. One thread runs all \
     commands, one after the other. That makes Redis simple and fast, but whenever this thread is busy, every client \
     waits.",
    "Each lesson explains one mechanism, and then measures it. The experiments run on Dovetail, a Redis-compatible \
     server whose parts can be swapped. Where Redis or Valkey (a fork of Redis) is installed, it runs alongside. The \
     runs are short, so trust the shapes and ratios more than the absolute values.",
    "Each lesson ends with an exercise. To prepare, run `cargo build --release -p dovetail-server -p dovetail-bench`, \
     add `target/release` to your `PATH`, and change to an empty directory. Two exercises also need `redis-cli`.",
];
const COMMAND: &str = "cargo run --release -p dovetail-bench -- notes";
const FOLDED: &str = "Method, tables and commands";
const RESULT: &str = "**Result for Dovetail.**";

/// The path from `docs` to the root of the repository.
const ROOT_FROM_DOCS: &str = "..";
/// The folder in `docs` that has the document of each lesson.
const FOLDER: &str = "lessons";

/// One lesson with its results.
#[derive(Debug)]
pub(crate) struct Experiment<'a> {
    lesson: &'static Lesson,
    pub(crate) section: &'a Section,
}

enum Picture {
    Lines(Box<Chart>),
    /// The title of the chart, and its bars.
    Bars(&'static str, Vec<Group>),
    Timeline(canvas::Figure),
}

/// What a run has shown. All texts may contain inline Markdown.
struct Outcome {
    /// The result for Dovetail, or the reason why there is none.
    result: String,
    /// One sentence for each other server.
    peers: Vec<String>,
    /// Reasons to doubt the result.
    warnings: Vec<String>,
}

/// The experiments of a record; `None` unless it is a run of `notes` alone.
pub(crate) fn experiments(record: &Record) -> Option<Vec<Experiment<'_>>> {
    let sections = record.sections.iter();
    let all = sections.map(|section| {
        let lesson = notes::lesson(&section.name)?;
        section.is_lesson.then_some(Experiment { lesson, section })
    });
    all.collect::<Option<Vec<_>>>()
        .filter(|all| !all.is_empty())
}

impl Experiment<'_> {
    /// The title with the lesson's number, which stays the same when only some lessons have run.
    fn heading(&self) -> String {
        format!("{}. {}", self.number(), self.lesson.title)
    }

    fn number(&self) -> usize {
        let is_earlier = |other: &&&Lesson| other.name != self.lesson.name;
        1 + LESSONS.iter().take_while(is_earlier).count()
    }

    /// What the experiment does, with the sizes of this run.
    fn description(&self) -> String {
        let mut text = self.lesson.experiment.to_owned();
        let rows = &self.section.rows;
        for param in ["keys", "jitter"] {
            let values = rows.iter().filter_map(|row| row.scenario.number(param));
            let largest = values.reduce(f64::max);
            let value = largest.map_or("some".to_owned(), |value| thousands(&value.to_string()));
            text = text.replace(&format!("{{{param}}}"), &value);
        }
        text
    }

    fn demonstrations(&self) -> impl Iterator<Item = Block> {
        let all = self.lesson.demonstrations.iter();
        all.flat_map(|one| practice::demonstration(one, &self.section.transcripts))
    }

    /// The names of the other servers that ran.
    fn peers(&self) -> Vec<String> {
        let rows = self.section.rows.iter();
        distinct(rows.filter(|row| row.kind == Kind::Peer).map(server_name))
    }

    /// Judges each server by its own rows, so that no server can change the result of another.
    fn outcome(&self) -> Outcome {
        let rows = self.section.rows.iter().cloned();
        let (of_peers, of_dovetail): (Vec<Row>, Vec<Row>) =
            rows.partition(|row| row.kind == Kind::Peer);

        let mut warnings = Vec::from_iter(self.section.load_warning());
        let result = match (self.lesson.verdict)(&Results(&of_dovetail)) {
            Ok(verdict) => {
                let missing = verdict.unsupported.join("; ");
                match verdict.support {
                    Support::Confirmed => {}
                    Support::Partly => warnings.push(format!(
                        "This run agrees with the lesson only in part. It did not show that {missing}."
                    )),
                    Support::NotConfirmed => warnings.push(format!(
                        "This run contradicts the lesson. It did not show that {missing}."
                    )),
                }
                verdict.evidence
            }
            Err(error) => format!("This run gives no result: {error}."),
        };

        let sentence = |name: String| {
            let rows = of_peers.iter().filter(|row| server_name(row) == name);
            match (self.lesson.peer_result)(&Results(&Vec::from_iter(rows.cloned()))) {
                Ok(predicate) => format!("**{name}** {predicate}."),
                Err(error) => format!("**{name}** has no result: {error}."),
            }
        };
        Outcome {
            result,
            peers: self.peers().into_iter().map(sentence).collect(),
            warnings,
        }
    }

    /// `None` if the values of the chart were not measured.
    fn picture(&self) -> Option<Picture> {
        let results = Results(&self.section.rows);
        match self.lesson.figure {
            Figure::Timeline(lanes) => lanes(&results)
                .figure(self.lesson.caption)
                .map(Picture::Timeline),
            Figure::Bars {
                metric,
                title,
                place,
            } => {
                // A comparison has a group for each scenario, and a bar for each system.
                let placed = |row: &Row| {
                    let place = place(&results, row)?;
                    Some(Row {
                        scenario: Scenario(vec![("group".to_owned(), place.group)]),
                        system: place.bar,
                        ..row.clone()
                    })
                };
                let rows = Vec::from_iter(self.section.rows.iter().filter_map(placed));
                let comparison = comparison_by(&rows, &metric.label())?.labeled_by_name();
                let mut groups = bars::groups(&comparison, &Style::default());
                // A lesson compares mechanisms, so the speedup over other servers would distract.
                for (group, line) in groups.iter_mut().zip(&comparison.lines) {
                    (group.title, group.note) = (line.scenario.short_name(), String::new());
                }
                Some(Picture::Bars(title, groups))
            }
            Figure::Lines {
                metric,
                x: (param, x_title),
                y_title,
                log_x,
                log_y,
                name,
                marks,
            } => {
                let mut rows = shortened(self.section).0;
                for (row, original) in rows.iter_mut().zip(&self.section.rows) {
                    row.system = name(original);
                }
                let comparison = comparison_by(&rows, &metric.label())?.labeled_by_name();
                let mut chart = curves::all_in_one(&comparison, param, log_x, log_y)?;
                x_title.clone_into(&mut chart.x.title);
                y_title.clone_into(&mut chart.y.title);
                chart.marks = Vec::from_iter(marks.iter().map(|&(x, text)| (x, text.to_owned())));
                chart.width = 760.0;
                chart.series = joined_by_peer(chart.series, &self.section.rows);
                Some(Picture::Lines(Box::new(chart)))
            }
        }
    }

    /// The tables of the lesson's metrics, each with its caption.
    fn tables(&self) -> Vec<(String, Table)> {
        let rows = shortened(self.section).0;
        let comparisons = self
            .lesson
            .table
            .iter()
            .filter_map(|metric| comparison_by(&rows, &metric.label()));
        let tables = comparisons.map(|one| (blocks::caption(&one), one.to_table_without_speedup()));
        tables.collect()
    }

    /// The load of the machine, the reasons for missing or invalid results, and the notes of the rows.
    fn caveats(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let loads = self.section.other_load.iter();
        let loads = Vec::from_iter(loads.map(|percent| format!("{percent:.0} %")));
        if !loads.is_empty() {
            let loads = loads.join(", ");
            lines.push(format!(
                "CPU time used by other programs, round by round: {loads}."
            ));
        }

        lines.extend(overview::caveats(self.section));
        let rows = shortened(self.section).0;
        let all_notes = distinct(rows.iter().flat_map(|row| &row.notes));
        for note in all_notes.into_iter().filter(|note| notes::is_shown(note)) {
            let scope = scope_of_note(&rows, note);
            lines.push(format!("Note on {scope}: {}.", note.trim_end_matches('.')));
        }
        lines
    }

    /// The commands that repeat the experiment, each with its introduction.
    fn commands(&self) -> [(&'static str, String); 2] {
        let full = format!("dovetail-bench {} --rounds 10", self.lesson.full_command);
        [
            ("The command of this run:", self.section.command.clone()),
            ("The same experiment at full size:", full),
        ]
    }

    /// The chart, with the name of its SVG file.
    pub(crate) fn chart_file(&self) -> Option<(String, canvas::Figure)> {
        let figure = match self.picture()? {
            Picture::Lines(chart) => chart.titled(),
            Picture::Bars(title, groups) => bars::of_metric(title, &groups, bars::DOCUMENT),
            Picture::Timeline(figure) => figure,
        };
        Some((format!("notes-{}.svg", self.lesson.name), figure))
    }

    /// Appends the lesson to the page. Links to the code begin with `root`. Without one, the page names the files.
    fn add_to(&self, page: &mut Page, root: Option<&str>) {
        let lesson = self.lesson;
        let heading = escape(&self.heading());
        page.html(&format!("<h2 id=\"{}\">{heading}</h2>\n", lesson.name));
        page.html(&styled("question", lesson.question));
        page.html(&paragraphs(lesson.explanation));
        let diagram = lesson.diagram;
        page.html(&format!(
            "<figure><div class=\"picture\">\n{diagram}</div></figure>\n"
        ));
        if let Some(listing) = lesson.listing {
            page.html(&paragraphs(&[listing.introduction]));
            page.code(listing.code);
        }

        page.caption("The experiment");
        page.html(&paragraphs(&[&self.description()]));
        if let Some(picture) = self.picture() {
            page.html("<figure><div class=\"picture\">\n");
            match picture {
                Picture::Lines(chart) => page.chart(&chart),
                Picture::Bars(title, groups) => page.bars(title, &groups),
                Picture::Timeline(figure) => page.html(&figure.element()),
            }
            let caption = inline(lesson.caption);
            page.html(&format!(
                "</div><figcaption>{caption}</figcaption></figure>\n"
            ));
        }

        let outcome = self.outcome();
        page.html(&styled("result", &format!("{RESULT} {}", outcome.result)));
        for warning in &outcome.warnings {
            page.html(&styled("disturbed", &format!("**Warning.** {warning}")));
        }
        if !outcome.peers.is_empty() {
            page.html(&paragraphs(&[&outcome.peers.join(" ")]));
        }

        page.caption("Why");
        page.html(&paragraphs(lesson.why));
        self.demonstrations().for_each(|block| block.add_to(page));

        page.caption("In Dovetail's code");
        page.html("<ul>\n");
        for (what, path) in lesson.code {
            let what = inline(what);
            let item = match root {
                Some(root) => format!("<a href=\"{root}/{path}\">{what}</a>"),
                None => format!("{what}: <code>{path}</code>"),
            };
            page.html(&format!("<li>{item}</li>\n"));
        }
        page.html("</ul>\n");

        page.folded(FOLDED, |page| {
            page.html(&paragraphs(&[lesson.method]));
            for line in self.caveats() {
                page.text(&line);
            }
            for (caption, table) in self.tables() {
                page.caption(&caption);
                page.table(&table);
            }
            for (introduction, command) in self.commands() {
                page.caption(introduction);
                page.code(&command);
            }
        });

        for block in practice::exercise(&lesson.exercise) {
            block.add_to(page);
        }
    }

    /// The path of the lesson's document, from `docs`.
    pub(crate) fn document_path(&self) -> String {
        format!("{FOLDER}/{}.md", self.lesson.name)
    }

    /// The item for the list of all lessons, in a document in `docs`.
    pub(crate) fn index_item(&self) -> String {
        let Lesson {
            title, question, ..
        } = self.lesson;
        let (number, path) = (self.number(), self.document_path());
        format!("{number}. [{title}]({path}). {question}")
    }

    /// The document of the lesson.
    pub(crate) fn markdown(&self) -> String {
        let lesson = self.lesson;
        let image = |file: &str, alt: &str| {
            let alt = format!("{alt}: {}", lesson.title);
            format!("<img src=\"../figures/{file}\" width=\"760\" alt=\"{alt}\">")
        };

        let mut blocks = vec![
            format!("# {}", self.heading()),
            format!("*{}*", lesson.question),
            lesson.explanation.join("\n\n"),
            image(&format!("lesson-{}.svg", lesson.name), "Diagram"),
        ];
        if let Some(listing) = lesson.listing {
            blocks.push(format!(
                "{}\n\n```lua\n{}\n```",
                listing.introduction, listing.code
            ));
        }

        blocks.push(format!("## The experiment\n\n{}", self.description()));
        if let Some((file, _)) = self.chart_file() {
            blocks.extend([image(&file, "Chart"), lesson.caption.to_owned()]);
        }
        let outcome = self.outcome();
        blocks.push(format!("> {RESULT} {}", outcome.result));
        let warnings = outcome.warnings.iter();
        blocks.extend(warnings.map(|warning| format!("**Warning.** {warning}")));
        if !outcome.peers.is_empty() {
            blocks.push(outcome.peers.join(" "));
        }

        blocks.push(format!(
            "`dovetail-bench notes {0}` repeats [this run](../notes.md), and writes a page with its method and tables. \
             <!-- site: [Read that page](../notes.html#{0}). -->",
            lesson.name
        ));

        let link = |(what, path): &(&str, &str)| format!("- [{what}](../{ROOT_FROM_DOCS}/{path})");
        let links = Vec::from_iter(lesson.code.iter().map(link)).join("\n");
        blocks.push(format!("## Why\n\n{}", lesson.why.join("\n\n")));
        // The folded parts of a demonstration are the transcripts of the peers.
        let unfolded = self
            .demonstrations()
            .filter(|block| !matches!(block, Block::Folded(..)));
        blocks.extend(unfolded.map(|block| block.markdown()));
        blocks.push(format!("## In Dovetail's code\n\n{links}"));

        blocks.extend(
            practice::exercise(&lesson.exercise)
                .iter()
                .map(Block::markdown),
        );
        if let Some(next) = LESSONS.get(self.number()) {
            blocks.push(format!("Next: [{}]({}.md)", next.title, next.name));
        }
        blocks.join("\n\n") + "\n"
    }
}

/// Joins all lines of each peer among the `rows`, so that they share a look and an entry in the legend.
fn joined_by_peer(mut lines: Vec<Series>, rows: &[Row]) -> Vec<Series> {
    let peers = rows.iter().filter(|row| row.kind == Kind::Peer);
    let mut of_peers: Vec<Series> = Vec::new();
    for (server, name) in distinct(peers.map(|row| (&row.server, server_name(row)))) {
        let is_of_peer = |line: &mut Series| line.subject.server == *server;
        let joined = lines.extract_if(.., is_of_peer).reduce(|mut all, line| {
            // A point that cannot be drawn separates two lines.
            let gap = (f64::NAN, f64::NAN);
            all.points.extend([gap].into_iter().chain(line.points));
            all.ranges.extend([gap].into_iter().chain(line.ranges));
            all.name.clone_from(&name);
            all
        });
        of_peers.extend(joined);
    }

    for (colour, line) in lines.iter_mut().enumerate() {
        line.colour = colour;
    }
    lines.extend(of_peers);
    lines
}

/// Converts the inline Markdown of the lessons, `code` and **bold**, to HTML.
fn inline(markdown: &str) -> String {
    let mut html = escape(markdown);
    for (delimiter, element) in [("`", "code"), ("**", "b")] {
        let part = |(index, text): (usize, &str)| match index % 2 {
            0 => text.to_owned(),
            _ => format!("<{element}>{text}</{element}>"),
        };
        html = html.split(delimiter).enumerate().map(part).collect();
    }
    html
}

fn paragraphs(texts: &[&str]) -> String {
    let paragraph = |text: &&str| format!("<p>{}</p>\n", inline(text));
    texts.iter().map(paragraph).collect()
}

fn styled(class: &str, text: &str) -> String {
    format!("<p class=\"{class}\">{}</p>\n", inline(text))
}

/// The results, for the terminal.
pub(crate) fn text(experiments: &[Experiment<'_>]) -> String {
    let mut text = String::new();
    for experiment in experiments {
        let outcome = experiment.outcome();
        text += &format!(
            "\n{}\n  Dovetail: {}\n",
            experiment.heading(),
            outcome.result
        );
        for line in outcome.peers.iter().chain(&outcome.warnings) {
            text += &format!("  {line}\n");
        }
        for demonstration in experiment.lesson.demonstrations {
            let line = practice::summary(demonstration, &experiment.section.transcripts);
            text += &format!("  {line}\n");
        }
    }
    text.replace("**", "")
}

/// Sentences on the machine, the servers and the load of a run. They depend only on the record.
pub(crate) fn conditions(record: &Record) -> Vec<String> {
    let machine = &record.machine;
    let versions = distinct(record.systems.iter().map(|system| system.version.as_str()));
    let mut sentences = vec![format!(
        "Measured on {} ({}, {} cores, {}) with {}. Source: {}.",
        machine.date(),
        machine.cpu,
        machine.cores,
        machine.operating_system(),
        versions.join(", "),
        machine.source()
    )];

    let loads = record.sections.iter().flat_map(|one| &one.other_load);
    if let Some(highest) = loads.copied().reduce(f64::max) {
        sentences.push(format!(
            "In the busiest round, other programs used {highest:.0} % of the machine's CPU time."
        ));
    }
    sentences
}

/// A paragraph that says which servers ran in which lessons.
pub(crate) fn servers(experiments: &[Experiment<'_>]) -> String {
    let mut text = "The result box of each lesson describes Dovetail.".to_owned();
    let peers = distinct(experiments.iter().flat_map(Experiment::peers));
    if !peers.is_empty() {
        text += " The results of other servers follow below the box.";
    }

    for peer in peers {
        let with_peer = experiments.iter().filter(|one| one.peers().contains(&peer));
        let numbers = Vec::from_iter(with_peer.map(|one| one.number().to_string()));
        let lessons = match &numbers[..] {
            [only] => format!("lesson {only}"),
            [first @ .., last] if numbers.len() < experiments.len() => {
                format!("lessons {} and {last}", first.join(", "))
            }
            _ => "every lesson".to_owned(),
        };
        text += &format!(" {peer} was measured in {lessons}.");
    }
    text
}

/// The page of a run on the reader's machine. It may be shared, so it names the files of the code without links.
pub(crate) fn page(record: &Record, experiments: &[Experiment<'_>]) -> String {
    let mut conditions = conditions(record);
    conditions.extend(record.build_warning().map(str::to_owned));
    lecture(experiments, &conditions, None)
}

/// The page for `docs/notes.html`.
pub(crate) fn published_page(record: &Record, experiments: &[Experiment<'_>]) -> String {
    lecture(experiments, &conditions(record), Some(ROOT_FROM_DOCS))
}

fn lecture(experiments: &[Experiment<'_>], conditions: &[String], root: Option<&str>) -> String {
    let mut page = Page::new(TITLE);
    page.html(&paragraphs(&INTRODUCTION));
    page.html(&paragraphs(&[&servers(experiments)]));
    page.html(&styled("small", &conditions.join(" ")));

    page.html("<nav id=\"contents\" aria-label=\"Contents\"><ol>\n");
    for experiment in experiments {
        let lesson = experiment.lesson;
        page.html(&format!(
            "<li value=\"{}\"><a href=\"#{}\">{}</a><span>{}</span></li>\n",
            experiment.number(),
            lesson.name,
            escape(lesson.title),
            inline(lesson.question)
        ));
    }
    page.html("</ol></nav>\n");

    for experiment in experiments {
        experiment.add_to(&mut page, root);
        page.html("<p class=\"small\"><a href=\"#contents\">Back to the contents</a></p>\n");
    }

    page.heading("Run the experiments yourself");
    page.text("In a clone of Dovetail's repository, this command measures your machine and writes this page:");
    page.code(COMMAND);
    page.html(&styled("small", overview::METHOD));
    page.render_with_style(include_str!("lessons.css"))
}

/// Names the rows that have `note`: whole scenarios, else whole systems, else single rows.
fn scope_of_note(rows: &[Row], note: &str) -> String {
    let (noted, others): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.has_note(note));
    if others.is_empty() {
        return "all rows".to_owned();
    }

    let names = noted.iter().map(|row| {
        if others.iter().all(|other| other.scenario != row.scenario) {
            row.scenario.to_string()
        } else if others.iter().all(|other| other.system != row.system) {
            row.system.clone()
        } else {
            format!("{} at {}", row.system, row.scenario)
        }
    });
    distinct(names).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiment::metrics::THROUGHPUT;
    use crate::record::row::row;

    /// A run of the lesson on pipelining, in which a pipeline helps Dovetail and does not help Redis.
    fn record(rounds: usize) -> Record {
        let mut rows = Vec::new();
        for (rtt, depth) in [(1.0, 1.0), (10.0, 1.0), (10.0, 100.0)] {
            let scenario = format!("rtt={rtt} pipeline={depth}");
            for (system, rate) in [("redis-8.8.0", 7.0), ("dovetail-epoll", depth / rtt)] {
                rows.push(row(&scenario, system, THROUGHPUT, &vec![rate; rounds]));
            }
        }
        let section = Section {
            name: "pipelining".to_owned(),
            is_lesson: true,
            runs: 6,
            rows,
            ..Section::default()
        };
        Record {
            sections: vec![section],
            ..Record::default()
        }
    }

    #[test]
    fn note_names_only_the_rows_that_have_it() {
        let scope = |noted: &[usize]| {
            let mut rows = record(1).sections.remove(0).rows;
            for &index in noted {
                rows[index].note("slow");
            }
            scope_of_note(&rows, "slow")
        };

        assert_eq!(scope(&[0, 1, 2, 3, 4, 5]), "all rows");
        assert_eq!(scope(&[0, 2, 4]), "redis-8.8.0");
        assert_eq!(scope(&[0, 1]), "rtt=1 pipeline=1");
        assert_eq!(scope(&[5]), "dovetail-epoll at rtt=10 pipeline=100");
    }

    #[test]
    fn lesson_has_its_parts_in_order() {
        let record = record(6);
        let page = published_page(&record, &experiments(&record).unwrap());
        let mut rest = page.as_str();
        for part in [
            "Redis 8.8 was measured in lesson 10.",
            "<a href=\"#pipelining\">",
            "<h2 id=\"pipelining\">10. ",
            "class=\"question\"",
            "class=\"diagram\"",
            "<h3>The experiment",
            "<svg",
            "<b>Result for Dovetail.</b>",
            "<h3>Why",
            "<a href=\"../engine/",
            "<details>",
            "<table>",
            "<h3>Exercise",
        ] {
            rest = rest.split_once(part).expect(part).1;
        }
    }

    #[test]
    fn only_the_page_has_tables_and_they_have_no_speedup() {
        let record = record(6);
        let page = overview::page(&record);
        assert!(page.contains(">best<") && !page.contains(">speedup<"));

        let document = experiments(&record).unwrap()[0].markdown();
        assert!(document.starts_with("# 10. ") && !document.contains("| --- |"));
        assert!(document.ends_with("(lock.md)\n"), "{document}");
    }

    #[test]
    fn peers_do_not_change_the_result_of_dovetail() {
        let text = overview::text(&record(6), false);
        assert!(text.contains("Dovetail: With a round trip"), "{text}");
        assert!(text.contains("100 times as many"), "{text}");
        assert!(
            text.contains("Redis 8.8 goes from 7,000 to 7,000"),
            "{text}"
        );
        assert!(!text.contains("did not show"), "{text}");
    }

    #[test]
    fn all_lines_of_redis_have_its_colour() {
        let record = record(6);
        let Some(Picture::Lines(chart)) = experiments(&record).unwrap()[0].picture() else {
            panic!("no line chart");
        };
        let colours = Vec::from_iter(chart.entries().iter().map(|(_, look)| look.colour));
        assert_eq!(colours, [0, 2, 1].map(|index| canvas::PALETTE[index]));
        assert_eq!(chart.series[2].name, "Redis 8.8");
    }

    #[test]
    fn text_has_the_sizes_of_the_run() {
        let mut record = record(6);
        record.sections[0].name = "expiry".to_owned();
        let with_jitter = |seconds| row(&format!("keys=75k jitter={seconds}"), "x", "", &[]);
        record.sections[0].rows = [0.0, 2.5].map(with_jitter).into();
        let text = experiments(&record).unwrap()[0].description();
        assert!(text.starts_with("75,000 keys expire"), "{text}");
        assert!(text.contains("over 2.5 seconds"), "{text}");

        record.sections[0].name = "fork".to_owned();
        record.sections[0].rows = vec![row("size=1G", "x", "", &[])];
        let text = experiments(&record).unwrap()[0].description();
        assert!(text.starts_with("A server with some keys"), "{text}");
    }

    #[test]
    fn one_round_gives_no_result() {
        let page = overview::page(&record(1));
        assert!(page.contains("no result: it needs at least 5 rounds."));
    }

    #[test]
    fn only_a_disturbed_lesson_gets_a_warning() {
        let page = |loads: [f64; 2]| {
            let mut record = record(6);
            record.sections[0].other_load = loads.into();
            overview::page(&record)
        };
        assert!(!page([2.0, 5.0]).contains("Warning."));
        assert!(page([2.0, 60.0]).contains("disturbed 1 of 6 rounds, using up to 60 %"));
    }

    #[test]
    fn only_an_unoptimized_build_gets_a_warning() {
        for mut record in [record(6), Record::default()] {
            for is_unoptimized in [false, true] {
                record.machine.is_unoptimized = is_unoptimized;
                for report in [overview::text(&record, false), overview::page(&record)] {
                    assert_eq!(report.contains("unoptimized build"), is_unoptimized);
                }
            }
        }
    }

    #[test]
    fn inline_markdown_is_converted_and_escaped() {
        let html = inline("**a** `b < c`");
        assert_eq!(html, "<b>a</b> <code>b &lt; c</code>");
    }
}
