//! The published results: one record for each section, so that a section can be measured again on its own.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::benchmarks::spec;
use crate::compare::suite::{self, REPORT};
use crate::measure::MIN_ROUNDS;
use crate::record::{Record, Section, Spare};
use crate::report::print_text;

/// The results of one section, and the conditions under which they were measured.
pub(super) struct Published(pub(super) Record);

impl Published {
    /// Reads the section with this name. `None` if it has not been published yet.
    pub(super) fn read(root: &Path, name: &str) -> Result<Option<Self>> {
        let path = path_of(root, name);
        if !path.exists() {
            return Ok(None);
        }
        let record = Record::read_from(&path)?;
        let has_one_section = record.sections.len() == 1;
        ensure!(has_one_section, "{} must have one section", path.display());
        Ok(Some(Self(record)))
    }

    /// Reads the published sections of `report`, in the order of that suite.
    pub(super) fn read_report(root: &Path) -> Result<Vec<Self>> {
        let mut sections = Vec::new();
        for name in suite::section_names(REPORT) {
            sections.extend(Self::read(root, &name)?);
        }
        Ok(sections)
    }

    pub(super) fn section(&self) -> &Section {
        &self.0.sections[0]
    }
}

/// Replaces published sections with those in `file`, which `--json` has written. Changes nothing if one is unfit.
pub(super) fn replace(root: &Path, file: &Path) -> Result<()> {
    let records = split(&Record::read_from(file)?).with_context(|| file.display().to_string())?;
    for record in records {
        let path = path_of(root, &record.sections[0].name);
        record.write_to(&path)?;
        print_text(&format!("{} written", path.display()));
    }
    Ok(())
}

/// Makes a record of each section of a run.
fn split(run: &Record) -> Result<Vec<Record>> {
    ensure!(
        run.build_warning().is_none(),
        "results of an unoptimized build cannot be published: build with --release"
    );

    let commit = run.machine.commit.as_deref();
    ensure!(
        commit.is_some_and(|commit| !commit.ends_with("-dirty")),
        "nobody could repeat these results, because no commit has their code: commit your changes, build, and measure again"
    );

    let known = suite::section_names(REPORT);
    let mut records = Vec::new();
    for section in &run.sections {
        let name = &section.name;
        // `spec` can repeat its measurements within a round, and its summary says how often it did.
        if name != spec::BENCHMARK.name {
            ensure!(
                known.contains(name),
                "'{name}' is not a section of the report: measure with `dovetail-bench report --name NAME`"
            );
            ensure!(
                section.runs as usize >= MIN_ROUNDS,
                "'{name}' has {} rounds, and published results need {MIN_ROUNDS}",
                section.runs
            );
        }

        let mut systems = run.systems.clone();
        systems.retain(|system| section.rows.iter().any(|row| row.system == system.name));
        systems.sort_by(|one, other| one.name.cmp(&other.name));
        records.push(Record {
            machine: run.machine.clone(),
            runs: run.runs.clone(),
            systems,
            sections: vec![Section {
                spare: Spare::default(),
                ..section.clone()
            }],
            ..Record::default()
        });
    }
    Ok(records)
}

fn path_of(root: &Path, section: &str) -> PathBuf {
    root.join(format!("docs/figures/results/{section}.json"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(sections: &[(&str, u32)]) -> Record {
        let section = |&(name, runs): &(&str, u32)| Section {
            name: name.to_owned(),
            runs,
            ..Section::default()
        };
        let mut run = Record::default();
        "0.1.0".clone_into(&mut run.machine.version);
        run.machine.commit = Some("abc".to_owned());
        run.sections = sections.iter().map(section).collect();
        run
    }

    #[test]
    fn each_section_keeps_the_conditions_of_its_run() {
        let records = split(&run(&[("memory", 5), ("spec", 1)])).unwrap();
        let described = records.iter().map(|record| {
            let names = Vec::from_iter(record.sections.iter().map(|section| &section.name));
            format!("{names:?} {}", record.machine.source())
        });
        let expected = [
            r#"["memory"] Dovetail 0.1.0, commit abc"#,
            r#"["spec"] Dovetail 0.1.0, commit abc"#,
        ];
        assert_eq!(Vec::from_iter(described), expected);
    }

    #[test]
    fn unoptimized_run_is_refused() {
        let mut run = run(&[("memory", 5)]);
        run.machine.is_unoptimized = true;
        assert!(split(&run).unwrap_err().to_string().contains("unoptimized"));
    }

    #[test]
    fn run_of_a_modified_or_unknown_checkout_is_refused() {
        for commit in [Some("abc-dirty"), None] {
            let mut run = run(&[("memory", 5)]);
            run.machine.commit = commit.map(str::to_owned);
            assert!(split(&run).unwrap_err().to_string().contains("no commit"));
        }
    }

    #[test]
    fn unknown_or_unfinished_section_is_refused() {
        for (section, part) in [
            (("requests", 5), "not a section"),
            (("memory", 4), "has 4 rounds"),
        ] {
            let error = split(&run(&[section])).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
