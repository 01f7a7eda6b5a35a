//! Collects the input of mdBook: the pages of `docs/SUMMARY.md`, and every file that they link to.
//!
//! Pages link to each other, and to source files, by their paths in the repository. mdBook sees only one folder, so
//! each linked file gets a place in that folder, and the links are rewritten. The site then needs no public repository.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt::Write;
use std::fs;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, ensure};
use regex_lite::{Captures, Regex};

const SUMMARY: &str = "docs/SUMMARY.md";

/// A link in Markdown or in an HTML attribute. Matches that name no file, such as URLs, are left alone.
const LINK: &str =
    r##"(?<start>\]\(|\b(?:href|src|srcset)=")(?<path>[^)"#\s]+)(?<anchor>#[^)"\s]*)?"##;

/// A comment whose text only the site shows, such as a link to a page that is not in the repository.
const SITE_ONLY: &str = "<!-- site: (.*?) -->";

/// How a file of the repository appears in the site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A page that mdBook renders.
    Markdown,
    /// A finished page, which is copied.
    Html,
    /// A picture or a download, which is copied.
    Asset,
    /// Any other file. It becomes a page with one block of code.
    Source,
    /// A folder without a README. It becomes a page that lists its files.
    Folder,
}

/// A file or folder of the repository.
#[derive(Clone, Debug)]
struct Entry {
    /// The path relative to the root of the repository.
    path: PathBuf,
    kind: Kind,
}

impl Entry {
    /// Finds the target of a link in a page in `folder`.
    fn linked(root: &Path, folder: &Path, link: &str) -> Option<Self> {
        let mut path = folder.to_owned();
        for component in Path::new(link).components() {
            match component {
                Component::Normal(name) => path.push(name),
                Component::CurDir => {}
                Component::ParentDir if path.pop() => {}
                _ => return None,
            }
        }
        if root.join(&path).join("README.md").is_file() {
            path.push("README.md");
        }

        let metadata = fs::metadata(root.join(&path)).ok()?;
        let kind = match path.extension().and_then(OsStr::to_str) {
            _ if metadata.is_dir() => Kind::Folder,
            Some("md") => Kind::Markdown,
            Some("html") => Kind::Html,
            Some("svg" | "png" | "pdf" | "json" | "csv") => Kind::Asset,
            _ => Kind::Source,
        };
        Some(Self { path, kind })
    }

    /// The path in the input of mdBook.
    fn place(&self) -> PathBuf {
        // GitHub Pages and some web servers hide folders such as `.github`.
        let path = self.path.to_string_lossy();
        let visible = path.trim_start_matches('.');

        let in_site = match self.path.strip_prefix("docs") {
            Ok(in_docs) => in_docs.to_owned(),
            Err(_) => Path::new("repository").join(visible),
        };
        match self.kind {
            Kind::Markdown if in_site.ends_with("README.md") => in_site.with_file_name("index.md"),
            Kind::Markdown | Kind::Asset => in_site,
            // mdBook renders `notes.md` as `notes.html`, which would replace the file of that name.
            Kind::Html => in_site.with_extension("page.html"),
            // `book.toml` keeps this folder out of the search index.
            Kind::Source | Kind::Folder => format!("source/{visible}.md").into(),
        }
    }
}

/// The input of mdBook.
pub(super) struct Site {
    root: PathBuf,
    link: Regex,
    /// All that has been linked so far, by its path in the repository.
    entries: BTreeMap<PathBuf, Entry>,
    /// The entries whose own links have not been followed yet.
    pending: Vec<Entry>,
    /// The contents of the files, by their place in the site.
    files: BTreeMap<PathBuf, Vec<u8>>,
}

impl Site {
    /// Follows all links from the summary. Fails if the summary omits a page in `docs`.
    pub(super) fn collect(root: &Path) -> Result<Self> {
        let mut site = Self {
            root: root.to_owned(),
            link: Regex::new(LINK)?,
            entries: BTreeMap::new(),
            pending: Vec::new(),
            files: BTreeMap::new(),
        };

        let summary = Entry::linked(root, Path::new(""), SUMMARY).context("no docs/SUMMARY.md")?;
        let mut contents = site.rewrite_links(&summary, &fs::read_to_string(root.join(SUMMARY))?);
        site.entries.insert(summary.path.clone(), summary.clone());
        let listed: BTreeSet<PathBuf> = site.entries.keys().cloned().collect();
        ensure_listed(root, Path::new("docs"), &listed)?;

        while let Some(entry) = site.pending.pop() {
            let file = site.render(&entry);
            let file = file.with_context(|| format!("cannot read {}", entry.path.display()))?;
            site.files.insert(entry.place(), file);
        }

        // mdBook renders only the pages in its summary.
        contents.push_str("- [Linked source files]()\n");
        for (path, entry) in &site.entries {
            if !listed.contains(path) && !matches!(entry.kind, Kind::Html | Kind::Asset) {
                let place = entry.place();
                writeln!(contents, "  - [{}]({})", path.display(), place.display())?;
            }
        }
        site.files.insert(summary.place(), contents.into_bytes());
        Ok(site)
    }

    /// The Markdown files of the site, relative to the root of the repository.
    pub(super) fn markdown_files(&self) -> impl Iterator<Item = &Path> {
        let entries = self.entries.values();
        entries
            .filter(|entry| entry.kind == Kind::Markdown)
            .map(|entry| entry.path.as_path())
    }

    pub(super) fn write(&self, folder: &Path) -> Result<()> {
        for (place, contents) in &self.files {
            let path = folder.join(place);
            fs::create_dir_all(path.parent().unwrap_or(folder))?;
            fs::write(path, contents)?;
        }
        Ok(())
    }

    fn render(&mut self, entry: &Entry) -> Result<Vec<u8>> {
        let path = self.root.join(&entry.path);
        let text = match entry.kind {
            Kind::Asset => return Ok(fs::read(path)?),
            Kind::Markdown | Kind::Html => {
                let text = fs::read_to_string(path)?;
                self.rewrite_links(entry, &Regex::new(SITE_ONLY)?.replace_all(&text, "$1"))
            }
            Kind::Source => source_page(&entry.path, &fs::read_to_string(path)?),
            Kind::Folder => self.rewrite_links(entry, &folder_page(&self.root, &entry.path)?),
        };
        Ok(text.into_bytes())
    }

    /// Points the links in the `text` of `page` to the places of their targets, and adds the targets to the site.
    fn rewrite_links(&mut self, page: &Entry, text: &str) -> String {
        let folder = page.path.parent().unwrap_or(Path::new(""));
        let to_top = "../".repeat(page.place().components().count() - 1);

        let rewritten = self.link.replace_all(text, |link: &Captures<'_>| {
            let Some(target) = Entry::linked(&self.root, folder, &link["path"]) else {
                return link[0].to_owned();
            };

            // mdBook changes the extension only in the pages that it renders.
            let mut place = target.place();
            if page.kind == Kind::Html && target.kind != Kind::Asset {
                place.set_extension("html");
            }
            // The page of a source file has no anchors for its lines.
            let anchor = match link.name("anchor") {
                Some(anchor) if target.kind != Kind::Source => anchor.as_str(),
                _ => "",
            };

            if !self.entries.contains_key(&target.path) {
                self.entries.insert(target.path.clone(), target.clone());
                self.pending.push(target);
            }
            format!("{}{to_top}{}{anchor}", &link["start"], place.display())
        });
        rewritten.into_owned()
    }
}

/// Fails unless all Markdown files below `folder` are `listed`.
fn ensure_listed(root: &Path, folder: &Path, listed: &BTreeSet<PathBuf>) -> Result<()> {
    for child in fs::read_dir(root.join(folder))? {
        let path = folder.join(child?.file_name());
        if root.join(&path).is_dir() {
            ensure_listed(root, &path, listed)?;
        } else if path.extension().is_some_and(|extension| extension == "md") {
            ensure!(
                listed.contains(&path),
                "add {} to {SUMMARY}",
                path.display()
            );
        }
    }
    Ok(())
}

fn source_page(path: &Path, code: &str) -> String {
    let language = match path.extension().and_then(OsStr::to_str) {
        Some("rs") => "rust",
        Some(extension @ ("sh" | "toml" | "py" | "lua")) => extension,
        _ => "text",
    };
    // Longer than the fences of the examples in doc comments.
    let fence = "`".repeat(8);
    format!(
        "# `{}`\n\n{fence}{language}\n{}\n{fence}\n",
        path.display(),
        code.trim_end()
    )
}

/// Lists a folder, with links relative to its parent. Subfolders get no links, so that the site stays small.
fn folder_page(root: &Path, folder: &Path) -> Result<String> {
    let folder_name = folder.file_name().unwrap_or_default().display();
    let mut lines = BTreeSet::new();
    for child in fs::read_dir(root.join(folder))? {
        let child = child?;
        let name = child.file_name().to_string_lossy().into_owned();
        lines.insert(if child.path().is_dir() {
            format!("- `{name}/`\n")
        } else {
            format!("- [`{name}`]({folder_name}/{name})\n")
        });
    }
    Ok(format!(
        "# `{}`\n\n{}",
        folder.display(),
        String::from_iter(lines)
    ))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::{Result, Site};

    /// Collects the site of a repository that has only these files.
    fn site_of(files: &[(&str, &str)]) -> Result<Site> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        Site::collect(root.path())
    }

    #[test]
    fn links_lead_to_the_places_of_their_targets() {
        let notes = "[a](../README.md#top) <!-- site: [b](notes.html) --> [c](https://example.org) [d](gone.md)";
        let site = site_of(&[
            ("docs/SUMMARY.md", "- [Notes](notes.md)\n"),
            ("docs/notes.md", notes),
            ("docs/notes.html", r#"<a href="../src/lib.rs#L7">"#),
            ("docs/chart.svg", "<svg/>"),
            ("README.md", r#"<img src="docs/chart.svg"> [e](src)"#),
            ("src/lib.rs", "fn f() {}\n"),
        ])
        .unwrap();
        let file = |place: &str| str::from_utf8(&site.files[Path::new(place)]).unwrap();

        assert_eq!(
            file("notes.md"),
            "[a](repository/index.md#top) [b](notes.page.html) [c](https://example.org) [d](gone.md)"
        );
        assert_eq!(
            file("notes.page.html"),
            r#"<a href="source/src/lib.rs.html">"#
        );
        assert_eq!(
            file("repository/index.md"),
            r#"<img src="../chart.svg"> [e](../source/src.md)"#
        );
        assert_eq!(file("chart.svg"), "<svg/>");
        assert_eq!(
            file("source/src.md"),
            "# `src`\n\n- [`lib.rs`](../source/src/lib.rs.md)\n"
        );
        assert!(file("SUMMARY.md").ends_with("  - [src/lib.rs](source/src/lib.rs.md)\n"));
    }

    #[test]
    fn a_page_that_the_summary_omits_is_an_error() {
        let site = site_of(&[
            ("docs/SUMMARY.md", "- [One](one.md)\n"),
            ("docs/one.md", "[two](more/two.md)"),
            ("docs/more/two.md", ""),
        ]);
        let error = site.err().unwrap().to_string();
        assert_eq!(error, "add docs/more/two.md to docs/SUMMARY.md");
    }
}
