//! The results as files for a paper: charts as SVG and PDF, tables as CSV and LaTeX.

use std::path::Path;

use anyhow::{Context as _, Result};

use super::bars::{self, Titles};
use super::blocks::{Block, blocks, common_parameters};
use super::chart::HALF;
use super::screen::Screen;
use super::title::without_paths;
use super::{
    Table, capital, lessons, overview, pdf, sweeps, timeline, traces, write_bytes, write_text,
};
use crate::benchmarks::miss_ratio;
use crate::escape::for_spreadsheet;
use crate::record::{Record, Section};

/// The tallest plot in a figure that is one column wide, in pixels.
const HEIGHT: f64 = 190.0;

/// The most lines of bars and titles in one figure. More would not fit on a page.
const MAX_ROWS: usize = 42;

/// The file with the warning about an unoptimized build. CSV has no comments that could carry it.
const WARNING_FILE: &str = "UNOPTIMIZED.txt";

/// The place and style of a warning on a figure, in the units of the canvas.
const STAMP_STYLE: &str = r##"x="600" y="600" font-size="160" fill="#d00000" font-weight="bold""##;

/// Writes the files of all sections into an existing folder.
pub(crate) fn write(folder: &Path, record: &Record) -> Result<()> {
    let warning = record.build_warning();
    let warning_file = folder.join(WARNING_FILE);
    match warning {
        Some(warning) => write_text(&warning_file, &format!("{warning}\n"))?,
        None if warning_file.exists() => std::fs::remove_file(warning_file)?,
        None => {}
    }

    for experiment in lessons::experiments(record).unwrap_or_default() {
        if let Some((name, svg)) = experiment.chart_file() {
            let stamp = stamp_of(record, experiment.section, &name);
            write_file(&folder.join(name), &stamped(svg, stamp))?;
        }
    }

    let mut taken = Vec::new();
    for section in &record.sections {
        for (title, ending, text) in files_with_conditions(record, section) {
            let mut name = file_name(&format!("{} {title}", section.name));
            // Sections can have the same name, and titles can differ only in punctuation.
            while taken.contains(&(name.clone(), ending)) {
                name.push('_');
            }
            taken.push((name.clone(), ending));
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

    let mut marked = Vec::new();
    for (title, ending, text) in files(section) {
        let text = match ending {
            "tex" => format!("% {}\n{text}", conditions.replace('\n', "\n% ")),
            "svg" => stamped(text, stamp_of(record, section, &title)),
            _ => text,
        };
        marked.push((title, ending, text));
    }

    let Section {
        title,
        text,
        command,
        ..
    } = section;
    let about = format!("{title}\n\n{text}\n\n{command}\n\n{conditions}\n");
    marked.push(("conditions".to_owned(), "txt", about));
    marked
}

/// The warning that the figure with this title needs, if any.
fn stamp_of(record: &Record, section: &Section, title: &str) -> Option<&'static str> {
    if record.build_warning().is_some() {
        return Some("UNOPTIMIZED BUILD");
    }
    // Other programs cannot change a simulated miss ratio.
    let is_timed = !section.is_sweep() || title.starts_with(miss_ratio::CPU);
    (is_timed && section.load_warning().is_some()).then_some("DISTURBED RUN")
}

fn stamped(mut svg: String, stamp: Option<&str>) -> String {
    if let Some((stamp, end)) = stamp.zip(svg.rfind("</svg>")) {
        svg.insert_str(end, &format!("<text {STAMP_STYLE}>{stamp}</text>"));
    }
    svg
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

/// The files of a section: each table as CSV and LaTeX, and each picture as SVG.
fn files(section: &Section) -> Vec<File> {
    // A heading names the subject and the metric, so that no two figures have the same.
    let subject = match without_paths(&common_parameters(section), [].iter()).given("trace") {
        Some(trace) => trace.to_owned(),
        None => capital(&section.title),
    };

    let mut files = Vec::new();
    if section.is_sweep() {
        files.push((
            "results".to_owned(),
            "csv",
            csv(&sweeps::results_table(section)),
        ));
    }
    if section.is_large_sweep() {
        files.push((
            "traces".to_owned(),
            "csv",
            csv(&traces::stats_table(&section.traces)),
        ));
    }

    let side_by_side = Screen::of(section).map(|mut screen| {
        screen.table.rows.retain(|cells| !cells.is_empty());
        Block::new("side by side", Some(screen.table))
    });
    for block in side_by_side.into_iter().chain(blocks(section)) {
        let title = &block.title;
        if let Some(table) = &block.table {
            let exact = block.exact.as_ref().unwrap_or(table);
            files.push((title.clone(), "csv", csv(exact)));
            let latex = latex(&table.with_policy_names(), &[title, &section.command]);
            files.push((title.clone(), "tex", latex));
        }

        let rows = block.bars.iter().map(|group| group.bars.len() + 2).max();
        let groups_per_file = (MAX_ROWS / rows.unwrap_or(1)).max(1);
        for (groups, part) in block.bars.chunks(groups_per_file).zip(1..) {
            let name = if part == 1 {
                title.clone()
            } else {
                format!("{title} part {part}")
            };
            let titles = Titles {
                heading: &format!("{subject}: {name}"),
                about: "",
                axis: title,
            };
            files.push((name, "svg", bars::figure(titles, groups, HALF).file()));
        }
        for plot in &block.boxes {
            files.push((format!("{title} {}", plot.name), "svg", plot.file()));
        }
        if let Some(timeline) = &block.timeline {
            files.push((
                title.clone(),
                "svg",
                timeline::figure(title, timeline).file(),
            ));
        }

        for mut chart in block.charts {
            let name = format!("{title} {}", chart.title);
            chart.title = match chart.title.as_str() {
                "" => format!("{subject}: {title}"),
                own if own == title => block.caption.clone(),
                own => format!("{own}: {title}"),
            };
            chart.width = HALF;
            chart.height = chart.height.min(HEIGHT);
            files.push((name, "svg", chart.file()));
        }
    }
    files
}

/// The words of a title, joined by hyphens.
pub(super) fn file_name(title: &str) -> String {
    let words = title.split(|letter: char| !letter.is_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    words.join("-").to_lowercase()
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

/// Formats a table as a LaTeX `tabular` that needs no package, with `comments` above it.
fn latex(table: &Table, comments: &[&str]) -> String {
    let letter = |letter: char| match letter {
        '&' | '%' | '$' | '#' | '_' | '{' | '}' => format!("\\{letter}"),
        '\\' => "\\textbackslash{}".to_owned(),
        '~' | '^' => format!("\\{letter}{{}}"),
        '<' | '>' | '|' => format!("${letter}$"),
        // LaTeX would read these characters as arguments of the line break that ends the previous row.
        '[' | '*' => format!("{{{letter}}}"),
        other => other.to_string(),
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
        files(&Section {
            command: "dovetail-bench compare".to_owned(),
            rows: sizes.iter().map(row).collect(),
            ..Section::default()
        })
    }

    #[test]
    fn csv_has_exact_values_and_latex_the_table_of_the_page() {
        let files = files_of(&["1k"]);
        let csv = "row,trace,cache,system,median,lowest,highest,rounds,CI low,CI high,valid\n\
            \"a_\"\"b\"\",c\",\"a_\"\"b\"\",c\",1000,R&D,2.03125,1.5,3.5,3,,,true\n";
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
    fn files_of_an_unoptimized_build_or_a_disturbed_run_are_marked() {
        for (is_unoptimized, is_disturbed) in [(false, false), (true, false), (false, true)] {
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
    fn heading_of_a_figure_names_its_metric() {
        for sizes in [&["1"][..], &["1%", "3%", "10%"]] {
            let svg = files_of(sizes).remove(2).2;
            assert!(svg.contains(": hits, %<"), "{svg}");
        }
    }

    #[test]
    fn bars_that_would_not_fit_on_a_page_continue_in_another_file() {
        let pair =
            |index| ["a", "b"].map(|system| row(&format!("w=w{index}"), system, "hits, %", &[1.0]));
        let files = files(&Section {
            rows: (0..15).flat_map(pair).collect(),
            ..Section::default()
        });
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
        for (sizes, shape) in [(&["1"][..], "<rect"), (&["1%", "3%", "10%"], "<circle")] {
            let (_, ending, svg) = files_of(sizes).remove(2);
            assert!(ending == "svg" && svg.starts_with("<svg xmlns="), "{svg}");
            assert!(svg.contains(shape) && !svg.contains("var("), "{svg}");
            assert_eq!(svg.matches("<svg").count(), svg.matches("</svg>").count());
            assert!(svg.contains(">Hits (%)<"), "{svg}");
            pdf::from_svg(&svg).unwrap();
        }
    }
}
