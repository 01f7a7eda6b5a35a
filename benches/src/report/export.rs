//! The results as files for a paper: charts as SVG and PDF, tables as CSV and LaTeX, and histograms.

use std::collections::HashSet;
use std::path::Path;

use anyhow::{Context as _, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::bars;
use super::blocks::{Block, blocks, shortened};
use super::canvas::Figure;
use super::chart::{Chart, HALF};
use super::screen::Screen;
use super::{
    Table, lessons, long_table, overview, pdf, percentiles, timeline, write_bytes, write_text,
};
use crate::escape::for_spreadsheet;
use crate::record::{Record, Section};

/// The tallest plot in a figure that is one column wide, in pixels.
const HEIGHT: f64 = 190.0;

/// The most lines of bars and titles in one figure. More would not fit on a page.
const MAX_ROWS: usize = 42;

/// The bytes of a title that the name of a file keeps.
const LONGEST_NAME: usize = 160;

/// The file with the warning about an unoptimized build. CSV has no comments that could carry it.
const WARNING_FILE: &str = "UNOPTIMIZED.txt";

/// Writes the files of all sections into an existing folder.
pub(crate) fn write(folder: &Path, record: &Record) -> Result<()> {
    let warning = record.build_warning();
    let warning_file = folder.join(WARNING_FILE);
    match warning {
        Some(warning) => write_text(&warning_file, &format!("{warning}\n"))?,
        None if warning_file.exists() => std::fs::remove_file(warning_file)?,
        None => {}
    }

    let path = folder.join(long_table::FILE);
    let written = std::fs::File::create(&path)
        .map_err(Into::into)
        .and_then(|file| long_table::write(record, file));
    written.with_context(|| format!("writing {}", path.display()))?;

    for experiment in lessons::experiments(record).unwrap_or_default() {
        if let Some((name, figure)) = experiment.chart_file() {
            let stamp = stamp_of(record, experiment.section, &name);
            write_file(&folder.join(name), &figure.stamped(stamp).file())?;
        }
    }

    let mut taken = HashSet::new();
    for section in &record.sections {
        for (title, ending, text) in files_with_conditions(record, section) {
            let mut name = file_name(&format!("{} {title}", section.name));
            // Sections can have the same name, and titles can differ only in punctuation.
            while !taken.insert((name.clone(), ending)) {
                name.push('_');
            }
            write_file(&folder.join(format!("{name}.{ending}")), &text)?;
        }
    }
    Ok(())
}

/// The files of a section, with what the page says about its measurement: as comments in LaTeX, as a stamp on figures
/// that cannot be trusted, and in a text file, because CSV has no comments.
fn files_with_conditions(record: &Record, section: &Section) -> Vec<File> {
    let mut lines = overview::about(record);
    lines.push(overview::versions(record));
    lines.extend(overview::remarks(section));
    if section.runs == 0 {
        lines.push("Not measured: this section did not fit into the time.".to_owned());
    }
    let conditions = lines.join("\n");

    let mut files = files(section, |title| stamp_of(record, section, title));
    for (_, _, latex) in files.iter_mut().filter(|file| file.1 == "tex") {
        latex.insert_str(0, &format!("% {}\n", conditions.replace('\n', "\n% ")));
    }

    let Section {
        title,
        text,
        command,
        ..
    } = section;
    let about = format!("{title}\n\n{text}\n\n{command}\n\n{conditions}\n");
    files.push(("conditions".to_owned(), "txt", about));
    files
}

/// The warning that the figure with this title needs, if any.
fn stamp_of(record: &Record, section: &Section, title: &str) -> Option<&'static str> {
    // Other programs cannot change a simulated miss ratio.
    let mut metrics = section.rows.iter().flat_map(|row| &row.metrics);
    let is_disturbed = section.load_warning().is_some()
        && (!section.is_sweep()
            || metrics.any(|one| title.starts_with(&one.label) && one.unit().is_time()));
    match (record.build_warning(), is_disturbed) {
        (Some(_), true) => Some("UNOPTIMIZED BUILD, DISTURBED RUN"),
        (Some(_), false) => Some("UNOPTIMIZED BUILD"),
        (None, true) => Some("DISTURBED RUN"),
        (None, false) => None,
    }
}

/// Writes a file. A figure in SVG also gets a PDF file of the same name.
fn write_file(path: &Path, text: &str) -> Result<()> {
    write_text(path, text)?;
    if path.extension().is_some_and(|ending| ending == "svg") {
        let converted =
            pdf::from_svg(text).with_context(|| format!("converting {}", path.display()))?;
        write_bytes(&path.with_extension("pdf"), &converted)?;
    }
    Ok(())
}

/// The title, the file extension, and the text of a file.
type File = (String, &'static str, String);

/// The files of a section: each table as CSV and LaTeX, each picture as SVG with the `stamp` for its title, and
/// each histogram in the two formats of HdrHistogram.
fn files(section: &Section, stamp: impl Fn(&str) -> Option<&'static str>) -> Vec<File> {
    let svg = |name: String, figure: Figure| {
        let text = figure.stamped(stamp(&name)).file();
        (name, "svg", text)
    };
    let mut files = Vec::new();
    for (name, table) in (section.facts().exported)(section) {
        files.push((name.to_owned(), "csv", csv(&table)));
    }

    let side_by_side = Screen::of(section).map(|mut screen| {
        screen.table.rows.retain(|cells| !cells.is_empty());
        Block::new("side by side", Some(screen.table))
    });
    let rows = shortened(section).0;
    let distributions = Block {
        charts: percentiles::charts(&rows, &section.style()),
        ..Block::new("latency distribution", None)
    };
    for mut block in side_by_side
        .into_iter()
        .chain(blocks(section))
        .chain([distributions])
    {
        let title = &block.title;
        if let Some(table) = &block.table {
            let exact = block.exact.as_ref().unwrap_or(table);
            files.push((title.clone(), "csv", csv(exact)));
            let latex = latex(&table.with_policy_names(), &[title, &section.command]);
            files.push((title.clone(), "tex", latex));
        }

        // A paper has its own captions, so only a figure with several groups names them.
        if let [only] = &mut block.bars[..] {
            only.title.clear();
        }
        let lines = block.bars.iter().map(|group| group.bars.len() + 2).max();
        let groups_per_file = (MAX_ROWS / lines.unwrap_or(1)).max(1);
        for (groups, part) in block.bars.chunks(groups_per_file).zip(1..) {
            let name = if part == 1 {
                title.clone()
            } else {
                format!("{title} part {part}")
            };
            files.push(svg(name, bars::of_metric(&block.axis, groups, HALF)));
        }
        if !block.stack.is_empty() {
            files.push(svg(title.clone(), Chart::stacked(&block.stack, HALF)));
        }
        for plot in &block.boxes {
            files.push(svg(format!("{title} {}", plot.name), plot.figure(HALF)));
        }
        if let Some(timeline) = &block.timeline {
            files.push(svg(title.clone(), timeline::figure(title, timeline)));
        }

        for mut chart in block.charts {
            chart.height = chart.height.min(HEIGHT);
            files.push(svg(format!("{title} {}", chart.name), chart.untitled(HALF)));
        }
    }

    for (name, histogram) in percentiles::named(&rows) {
        files.push((name.clone(), "hgrm", percentiles::distribution(&histogram)));
        files.push((name, "hlog", percentiles::log(&histogram)));
    }
    files
}

/// The words of a title, joined by hyphens. A checksum replaces the end of a name that a file system might refuse.
pub(crate) fn file_name(title: &str) -> String {
    let words = title.split(|letter: char| !letter.is_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let mut name = words.join("-").to_lowercase();
    if name.len() > LONGEST_NAME {
        let checksum = xxh3_64(title.as_bytes()) >> 32;
        name.truncate(name.floor_char_boundary(LONGEST_NAME));
        name += &format!("-{checksum:08x}");
    }
    name
}

fn csv(table: &Table) -> String {
    let mut writer = csv::WriterBuilder::new()
        .flexible(true)
        .from_writer(Vec::new());
    for row in &table.rows {
        let cells = row.iter().map(|cell| match cell.as_str() {
            "-" => String::new(),
            text => for_spreadsheet(text).into_owned(),
        });
        writer.write_record(cells).expect("memory can be written");
    }
    let bytes = writer.into_inner().expect("memory can be written");
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A letter as pdfLaTeX can set it without a package. That knows accented Latin letters, and Greek ones in formulas.
fn latex_letter(letter: char) -> String {
    const GREEK: &str = "alpha beta gamma delta epsilon zeta eta theta iota kappa lambda mu nu xi o pi rho varsigma sigma tau \
        upsilon phi chi psi omega";
    const GREEK_CAPITALS: &str =
        "A B Gamma Delta E Z H Theta I K Lambda M N Xi O Pi P - Sigma T Upsilon Phi X Psi Omega";

    let nth = |names: &'static str, first: char| {
        names
            .split(' ')
            .nth((letter as usize).checked_sub(first as usize)?)
    };
    // The default font encoding lacks eth and thorn.
    let is_latin =
        matches!(letter, '\u{c0}'..='\u{ff}') && !"\u{d0}\u{de}\u{f0}\u{fe}".contains(letter);
    match nth(GREEK, '\u{3b1}').or(nth(GREEK_CAPITALS, '\u{391}')) {
        _ if letter.is_ascii() || is_latin => letter.to_string(),
        Some(name) if name.len() == 1 => name.to_owned(),
        Some(name) => format!("$\\{name}$"),
        None => format!("{{[U+{:04X}]}}", u32::from(letter)),
    }
}

/// Formats a table as a LaTeX `tabular` that needs no package, with `comments` above it.
fn latex(table: &Table, comments: &[&str]) -> String {
    let letter = |letter: char| match letter {
        '&' | '%' | '$' | '#' | '_' | '{' | '}' => format!("\\{letter}"),
        '\\' => "\\textbackslash{}".to_owned(),
        '~' | '^' => format!("\\{letter}{{}}"),
        '<' | '>' | '|' => format!("${letter}$"),
        // LaTeX would read these characters as arguments of the line break that ends the previous row.
        '[' | '*' => format!("{{{letter}}}"),
        other => latex_letter(other),
    };
    let line = |row: &Vec<String>| {
        let cells = row.iter().map(|cell| cell.chars().map(letter).collect());
        cells.collect::<Vec<String>>().join(" & ") + " \\\\\n"
    };

    format!(
        "% {}\n\\begin{{tabular}}{{l{}}}\n\\hline\n{}\\hline\n{}\\hline\n\\end{{tabular}}\n",
        comments.join("\n").replace('\n', "\n% "),
        "r".repeat(table.rows[0].len() - 1),
        line(&table.rows[0]),
        table.rows[1..].iter().map(line).collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    fn files_of(sizes: &[&str]) -> Vec<File> {
        let row = |size| {
            row(
                &format!("trace=a_\"b\",c cache={size}"),
                "R&D",
                "hits, %",
                &[1.5, 2.03125, 3.5],
            )
        };
        files(
            &Section {
                command: "dovetail-bench compare".to_owned(),
                rows: sizes.iter().map(row).collect(),
                ..Section::default()
            },
            |_| None,
        )
    }

    #[test]
    fn csv_has_exact_values_and_latex_the_table_of_the_page() {
        let files = files_of(&["1k"]);
        let csv = "row,trace,cache,system,median,lowest,highest,rounds,CI low,CI high,valid,mark,server\n\
            \"a_\"\"b\"\",c\",\"a_\"\"b\"\",c\",1000,R&D,2.03125,1.5,3.5,3,,,true,,R&D\n";
        assert_eq!(files[0], ("hits, %".to_owned(), "csv", csv.to_owned()));
        let latex = "% hits, %\n% dovetail-bench compare\n\\begin{tabular}{lr}\n\\hline\n & R\\&D \\\\\n\\hline\n\
            a\\_\"b\",c & 2.03 \\\\\n\\hline\n\\end{tabular}\n";
        assert_eq!(files[1].2, latex);
        assert_eq!(
            file_name("Eviction hits, % ../web12"),
            "eviction-hits-web12"
        );
    }

    #[test]
    fn own_text_fits_into_the_name_of_a_file_and_into_latex() {
        let [one, other] = ["1", "2"].map(|end| file_name(&("\u{3b1} x".repeat(200) + end)));
        assert!(one.len() < 200 && one != other, "{one}");

        let table = Table::new(&["\u{3b1}\u{391}\u{3a9}\u{e9}\u{4e2d}"]);
        assert!(latex(&table, &[]).contains("$\\alpha$A$\\Omega$\u{e9}{[U+4E2D]} \\\\"));
    }

    #[test]
    fn files_of_an_unoptimized_build_or_a_disturbed_run_are_marked() {
        for (is_unoptimized, is_disturbed) in
            [(false, false), (true, false), (false, true), (true, true)]
        {
            let mut record = Record::default();
            record.machine.is_unoptimized = is_unoptimized;
            let section = Section {
                rows: vec![row("w=get", "a", "us", &[1.0])],
                other_load: vec![if is_disturbed { 90.0 } else { 0.0 }],
                limits: vec!["A poller was skipped.".to_owned()],
                ..Section::default()
            };

            let files = files_with_conditions(&record, &section);
            let [_, (_, "tex", latex), (_, "svg", svg), (_, "txt", about)] = &files[..] else {
                panic!("{files:?}");
            };
            for text in [latex, svg, about].map(|text| text.to_lowercase()) {
                assert_eq!(text.contains("unoptimized"), is_unoptimized, "{text}");
                assert_eq!(text.contains("disturbed"), is_disturbed, "{text}");
            }
            assert!(latex.contains("\n% A poller was skipped.\n") && about.contains("skipped"));
            pdf::from_svg(svg).unwrap();
        }
    }

    #[test]
    fn stamp_is_below_all_other_text_and_within_the_figure() {
        let section = Section {
            rows: vec![row("w=get", "a", "us", &[1.0])],
            ..Section::default()
        };
        let svg = files(&section, |_| Some("STAMP")).remove(2).2;
        let document = roxmltree::Document::parse(&svg).unwrap();
        let texts = document
            .descendants()
            .filter(|node| node.has_tag_name("text"));
        let heights: Vec<f64> = texts
            .map(|text| text.attribute("y").unwrap().parse().unwrap())
            .collect();
        let (stamp, others) = heights.split_last().unwrap();
        assert!(others.iter().all(|y| y + 150.0 < *stamp), "{heights:?}");
        let pixels: f64 = document
            .root_element()
            .attribute("height")
            .unwrap()
            .parse()
            .unwrap();
        assert!(*stamp < 10.0 * pixels);
    }

    #[test]
    fn figure_has_no_title() {
        let pair = |clients| {
            ["hz=1", "hz=2"]
                .map(|system| row(&format!("w=get clients={clients}"), system, "us", &[1.0]))
        };
        for counts in [&[1][..], &[1, 2, 3]] {
            let section = Section {
                rows: counts.iter().flat_map(pair).collect(),
                ..Section::default()
            };
            let svg = files(&section, |_| None).remove(2).2;
            assert!(
                !svg.contains("bold") && svg.contains(">timer frequency 2 Hz<"),
                "{svg}"
            );
        }
    }

    #[test]
    fn bars_that_would_not_fit_on_a_page_continue_in_another_file() {
        let pair =
            |index| ["a", "b"].map(|system| row(&format!("w=w{index}"), system, "hits, %", &[1.0]));
        let files = files(
            &Section {
                rows: (0..15).flat_map(pair).collect(),
                ..Section::default()
            },
            |_| None,
        );
        let [.., (_, _, first), (name, _, second)] = &files[..] else {
            panic!("{files:?}");
        };
        assert_eq!(name, "hits, % part 2");
        assert_eq!(
            first.matches("<rect").count() + second.matches("<rect").count(),
            30
        );
    }

    #[test]
    fn bars_and_curves_need_no_page() {
        for (sizes, shape) in [(&["1"][..], "<rect"), (&["1k", "3k", "10k"], "<circle")] {
            let (_, ending, svg) = files_of(sizes).remove(2);
            assert!(ending == "svg" && svg.starts_with("<svg xmlns="), "{svg}");
            assert!(svg.contains(shape) && !svg.contains("var("), "{svg}");
            assert_eq!(svg.matches("<svg").count(), svg.matches("</svg>").count());
            assert!(svg.contains(">Hits (%)<"), "{svg}");
            pdf::from_svg(&svg).unwrap();
        }
    }
}
