//! `cargo x lint`: runs the usual linter on each Python, shell and JavaScript file, and mypy on Python that is not a test.
//!
//! A new file is checked without being listed anywhere. Only the files in `EXEMPT`, which are older than this check, are not.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use anyhow::{Result, bail};

use crate::install::tool::Tool;
use crate::suites::python;
use crate::workspace::{Workspace, program, run_visibly};

const EXEMPT: &str = "xtask/lint-exempt.txt";

/// The suite `python` checks the types of this package, with the libraries that it imports.
const TYPED_PACKAGE: &str = "server/python/dovetail_db/";

/// A script may import exempt files and libraries that are not installed, so their types are unknown.
const MYPY: &str =
    "-m mypy --strict --follow-imports=silent --ignore-missing-imports --allow-untyped-calls";

pub(crate) const SHELLCHECK: Tool = Tool {
    name: "shellcheck",
    version: "0.11.0",
};

const BIOME: Tool = Tool {
    name: "biome",
    version: "2.4.10",
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Language {
    Python,
    Shell,
    JavaScript,
}

impl Language {
    /// Tells the language by the file's extension, or else by the interpreter in its first line.
    fn of(path: &str, first_line: &str) -> Option<Self> {
        let extension = Path::new(path).extension().and_then(|it| it.to_str());
        let shebang = first_line.strip_prefix("#!").unwrap_or_default();
        let mut hints = extension
            .into_iter()
            .chain(shebang.trim().split(['/', ' ']));

        hints.find_map(|hint| match hint {
            "py" | "pyi" | "python" | "python3" => Some(Self::Python),
            "sh" | "bash" => Some(Self::Shell),
            "js" | "mjs" | "cjs" | "ts" | "node" => Some(Self::JavaScript),
            _ => None,
        })
    }

    fn lint(self, workspace: &Workspace, files: &[&str]) -> Result<()> {
        let mut linter = match self {
            Self::Python => return lint_python(workspace, files),
            Self::Shell => program(SHELLCHECK.find(workspace)?, "--external-sources"),
            Self::JavaScript => program(BIOME.find(workspace)?, "lint --error-on-warnings"),
        };
        run_visibly(linter.args(files).current_dir(&workspace.root))
    }
}

pub(crate) fn run(workspace: &Workspace) -> Result<()> {
    let paths = workspace.files()?;
    let exempt = workspace.read(EXEMPT)?;

    let mut scripts = Vec::new();
    for path in without_exempt(&paths, &exempt)? {
        let language = Language::of(path, &first_line(&workspace.root.join(path))?);
        scripts.extend(language.map(|language| (language, path)));
    }

    for language in [Language::Python, Language::Shell, Language::JavaScript] {
        let files: Vec<_> = scripts
            .iter()
            .filter(|(found, _)| *found == language)
            .map(|(_, path)| *path)
            .collect();
        println!("{language:?}: {} files", files.len());
        // Without arguments, a linter would look for files by itself.
        if !files.is_empty() {
            language.lint(workspace, &files)?;
        }
    }
    Ok(())
}

/// The paths that `list` does not name. A line without its file is an error, or a new file could inherit the exemption.
fn without_exempt<'a>(paths: &'a [String], list: &str) -> Result<BTreeSet<&'a str>> {
    let mut checked: BTreeSet<_> = paths.iter().map(String::as_str).collect();
    for line in list.lines() {
        if !line.is_empty() && !line.starts_with('#') && !checked.remove(line) {
            bail!(
                "{EXEMPT} lists {line}, which does not exist: give its new path, or remove the line"
            );
        }
    }
    Ok(checked)
}

fn first_line(path: &Path) -> Result<String> {
    let mut line = Vec::new();
    BufReader::new(File::open(path)?).read_until(b'\n', &mut line)?;
    Ok(String::from_utf8_lossy(&line).into_owned())
}

fn lint_python(workspace: &Workspace, files: &[&str]) -> Result<()> {
    let linters = python::linters(workspace)?;
    let mut ruff = program(linters.join("bin/ruff"), "check --no-cache");
    run_visibly(ruff.args(files).current_dir(&workspace.root))?;

    // One run for each script, because mypy refuses two modules with the same name.
    for file in files.iter().filter(|file| needs_types(file)) {
        let mut mypy = program("python3", MYPY);
        mypy.env("PYTHONPATH", &linters);
        mypy.env("MYPY_CACHE_DIR", workspace.target.join("mypy/scripts"));
        run_visibly(mypy.arg(file).current_dir(&workspace.root))?;
    }
    Ok(())
}

fn needs_types(path: &str) -> bool {
    let is_test = path
        .split('/')
        .any(|name| name == "tests" || name == "conftest.py" || name.starts_with("test_"));
    !is_test && !path.starts_with(TYPED_PACKAGE)
}

#[cfg(test)]
mod tests {
    use super::{Language, needs_types, without_exempt};

    #[test]
    fn the_extension_or_the_interpreter_gives_the_language() {
        for (path, first_line, language) in [
            ("a/b.py", "import os\n", Some(Language::Python)),
            ("a/b.mjs", "", Some(Language::JavaScript)),
            ("a/run", "#!/usr/bin/env bash\n", Some(Language::Shell)),
            ("a/postinst", "#!/bin/sh -e\n", Some(Language::Shell)),
            ("a/lab", "#!/usr/bin/python3\n", Some(Language::Python)),
            ("a/lib.rs", "#![forbid(unsafe_code)]\n", None),
            ("a/notes", "run it with /bin/sh\n", None),
        ] {
            assert_eq!(Language::of(path, first_line), language, "{path}");
        }
    }

    #[test]
    fn a_new_file_beside_an_exempt_one_is_checked() {
        let paths = ["a/new.py".to_owned(), "a/old.py".to_owned()];
        let checked = without_exempt(&paths, "# A comment.\n\na/old.py\n").unwrap();
        assert_eq!(checked, ["a/new.py"].into());
    }

    #[test]
    fn the_line_of_a_moved_file_must_move_too() {
        let error = without_exempt(&["b/old.py".to_owned()], "a/old.py\n").unwrap_err();
        assert!(error.to_string().contains("lists a/old.py"), "{error}");
    }

    #[test]
    fn tests_need_no_types() {
        assert!(needs_types("findings/new.py"));
        assert!(needs_types("benches/test-server/new.py"));
        assert!(!needs_types("tests/ecosystem/clients/new.py"));
        assert!(!needs_types("server/python/examples/test_new.py"));
    }
}
