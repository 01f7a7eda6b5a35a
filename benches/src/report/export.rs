//! The results of `compare` as files for a paper: charts as SVG, tables as CSV and LaTeX.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};

use super::bars::{self, Theme};
use super::comparison::comparison_table;
use super::curves::curves;
use super::page::chart_file;
use super::traces::{distribution_table, facts_table, over_traces};
use super::{Table, capital, write_text};
use crate::measure::comparison::Comparison;
use crate::scenario::compare::question::LoadWords;
use crate::scenario::compare::record::{Record, Section};

/// Writes the files of all sections into a folder, which is created if it is missing.
///
/// # Errors
/// The error of the operating system.
pub(crate) fn write(folder: &Path, record: &Record) -> Result<()> {
    fs::create_dir_all(folder).with_context(|| format!("creating {}", folder.display()))?;
    for section in &record.sections {
        let mut taken = BTreeSet::new();
        for (title, ending, text) in files(section) {
            let mut name = file_name(&format!("{} {title}", section.name));
            // Titles may differ only in signs.
            while !taken.insert((name.clone(), ending)) {
                name.push('_');
            }
            write_text(&folder.join(format!("{name}.{ending}")), &text)?;
        }
    }
    Ok(())
}

/// The title, the ending of the name, and the text of a file.
type File = (String, &'static str, String);

fn files(section: &Section) -> Vec<File> {
    let (comparisons, common) = section.shortened();
    let mut files = Vec::new();
    let mut add = |title: &str, values: &Table, shown: &Table| {
        files.push((title.to_owned(), "csv", csv(values)));
        files.push((
            title.to_owned(),
            "tex",
            latex(shown, &[title, &section.command]),
        ));
    };
    if !section.traces.is_empty() {
        let facts = facts_table(&section.traces);
        add("traces", &facts, &facts);
    }
    for comparison in &comparisons {
        add(
            &comparison.what,
            &values(comparison),
            &comparison_table(comparison),
        );
    }
    let all = over_traces(&comparisons, &common);
    if let Some(all) = &all {
        let table = distribution_table(all);
        add(&all.what, &table, &table);
    }
    for comparison in comparisons.iter().chain(&all) {
        files.extend(charts(comparison, &common));
    }
    files
}

/// The charts that the page has.
fn charts(comparison: &Comparison, common: &LoadWords) -> Vec<File> {
    let what = &comparison.what;
    let Some(charts) = curves(comparison, common) else {
        let text = bars::file("", &capital(what), &bars::groups(comparison), Theme::Light);
        return vec![(what.clone(), "svg", text)];
    };
    let files = charts.into_iter().map(|mut chart| {
        // On the page a caption says this.
        chart.y.title.clone_from(what);
        chart.height = 280.0;
        (format!("{what} {}", chart.title), "svg", chart_file(&chart))
    });
    files.collect()
}

/// A row for each system under each load, with numbers that are not rounded.
fn values(comparison: &Comparison) -> Table {
    let words = comparison.rows.iter().flat_map(|row| row.load.keys());
    let words: BTreeSet<&str> = words.map(String::as_str).collect();
    let mut header = vec!["row"];
    header.extend(&words);
    header.extend(["system", "median", "lowest", "highest", "rounds"]);
    let mut table = Table::new(&header);
    for row in &comparison.rows {
        for score in &row.scores {
            let stats = score.stats();
            let mut cells = vec![row.name.clone()];
            cells.extend(
                words
                    .iter()
                    .map(|&word| row.load.get(word).cloned().unwrap_or_default()),
            );
            cells.push(score.system.clone());
            cells.extend([stats.median, stats.low, stats.high].map(|value| value.to_string()));
            cells.push(score.values.len().to_string());
            table.row(cells);
        }
    }
    table
}

/// The words of a title, joined by hyphens.
fn file_name(title: &str) -> String {
    let words = title.split(|letter: char| !letter.is_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    words.join("-").to_lowercase()
}

fn csv(table: &Table) -> String {
    let cell = |cell: &String| match cell.as_str() {
        "-" => String::new(),
        text if text.contains([',', '"', '\n']) => format!("\"{}\"", text.replace('"', "\"\"")),
        text => text.to_owned(),
    };
    let line = |row: &Vec<String>| row.iter().map(cell).collect::<Vec<_>>().join(",") + "\n";
    table.rows.iter().map(line).collect()
}

/// A `tabular` that needs no package, below some comments.
fn latex(table: &Table, comments: &[&str]) -> String {
    let letter = |letter: char| match letter {
        '&' | '%' | '$' | '#' | '_' | '{' | '}' => format!("\\{letter}"),
        '\\' => "\\textbackslash{}".to_owned(),
        '~' | '^' => format!("\\{letter}{{}}"),
        '<' | '>' | '|' => format!("${letter}$"),
        // After the end of a row, these would be its arguments.
        '[' | '*' => format!("{{{letter}}}"),
        '\u{b1}' => "$\\pm$".to_owned(),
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
    use crate::server::systems::Kind;

    fn files_of(sizes: &[&str]) -> Vec<File> {
        let mut hits = Comparison::more("hits, %");
        for size in sizes {
            let row = format!("a_\"b\", {size}");
            hits.add(&row, "R&D", &Kind::Peer, [1.5, 2.03125, 3.5]);
            hits.describe(&row, [("cache", (*size).to_owned())]);
        }
        files(&Section {
            command: "dovetail-bench compare".to_owned(),
            comparisons: vec![hits],
            ..Section::default()
        })
    }

    #[test]
    fn csv_has_exact_values_and_latex_the_table_of_the_page() {
        let files = files_of(&["1"]);
        let csv = "row,cache,system,median,lowest,highest,rounds\n\"a_\"\"b\"\", 1\",1,R&D,2.03125,1.5,3.5,3\n";
        assert_eq!(files[0], ("hits, %".to_owned(), "csv", csv.to_owned()));
        let latex = "% hits, %\n% dovetail-bench compare\n\\begin{tabular}{lr}\n\\hline\n & R\\&D \\\\\n\\hline\n\
                     a\\_\"b\", 1 & 2.03 $\\pm$49\\% \\\\\n\\hline\n\\end{tabular}\n";
        assert_eq!(files[1].2, latex);
        assert_eq!(
            file_name("Eviction hits, % ../web12"),
            "eviction-hits-web12"
        );
    }

    #[test]
    fn bars_and_curves_need_no_page() {
        for (sizes, shape) in [
            (&["1"][..], "<rect"),
            (&["1", "3", "10"], ".c0{stroke:#0072b2}"),
        ] {
            let (_, ending, svg) = files_of(sizes).remove(2);
            assert!(ending == "svg" && svg.starts_with("<svg xmlns="), "{svg}");
            assert!(svg.contains(shape) && !svg.contains("var("), "{svg}");
            assert_eq!(svg.matches("<svg").count(), svg.matches("</svg>").count());
        }
    }
}
