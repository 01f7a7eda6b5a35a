//! Reads the configuration from files, standard input and options, and replaces the file atomically.
//!
//! Invariant: wherever possible, a configuration file is replaced as a whole rather than modified in place.

use crate::backends::Backends;
use crate::container;
use crate::invocation::Sources;
use crate::test_server::harmless::{OWN_FILE, keep_harmless};
use anyhow::{Context as _, Result, anyhow};
use dovetail_acl::{Acl, Catalog};
use dovetail_backends::sys::file::{
    close_to_others, create_replacement, create_secret_replacement, is_device_or_pipe,
    write_to_device,
};
use dovetail_base::glob::{self, CaseFold};
use dovetail_command::{CommandTable, is_not_yet_here};
use dovetail_commands::FAMILIES;
use dovetail_config::{
    Config, ConfigSource, LoadError, PasswordPlaces, Place, Text, holds_password, text,
};
use dovetail_core::commands::{SERVER_FAMILIES, TEST};
use dovetail_seam::host::HostError;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};

/// A loaded configuration, and the path of the file that it came from.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) config: Config,
    /// Absolute path of the configuration file.
    pub(crate) file: Option<PathBuf>,
    /// That file and the included ones, as they were named.
    pub(crate) files_read: Vec<PathBuf>,
    /// The directives that a test server has left out of its files.
    pub(crate) dropped: Vec<&'static str>,
    /// The lines that the caller of [`load_into`] handles itself, in the order in which they apply.
    pub(crate) taken: Vec<TakenLine>,
}

/// A line of the configuration that is no directive of a server.
#[derive(Debug)]
pub(crate) struct TakenLine {
    /// Its number in its file, from 1.
    pub(crate) number: usize,
    pub(crate) text: Vec<u8>,
    /// `None` for the main file, standard input and the options.
    pub(crate) included_file: Option<String>,
}

/// Reads the configuration from all `sources`. Also changes the working directory as the directive `dir` says. Directives
/// may name `backends`, and ACL rules and `rename-command` the commands of their modules.
///
/// # Errors
/// With the full text for standard error: the wrong line, its location and the reason.
pub(crate) fn load(sources: &Sources, backends: &Backends) -> Result<Loaded> {
    let mut config = container::default_config();
    config.offer_default_aof();
    backends.register(&mut config)?;
    let commands = command_table(backends);
    load_into(config, sources, commands.catalog(), commands, |_| false)
}

fn command_table(backends: &Backends) -> CommandTable {
    // If `enable-test-commands` is off, the engine refuses the lines that name these commands.
    let families = [SERVER_FAMILIES, &[TEST]].concat();
    CommandTable::new(&families, FAMILIES, backends.modules())
}

/// All reasons why a server with `backends` refuses the configuration file at `path`, each in one line.
/// Like a server, it enters the directory that `dir` names. It returns to the working directory afterwards.
///
/// # Errors
/// When the file or the working directory cannot be read.
pub fn config_problems(path: &Path, backends: &Backends) -> io::Result<Vec<String>> {
    let mut config = Config::default();
    backends.register(&mut config).map_err(io::Error::other)?;
    let commands = command_table(backends);
    let mut included = SourceFiles::new(commands.catalog(), commands);
    let text = read_text(path)?;
    included.main.add_file(path, &text);

    let start = std::env::current_dir()?;
    let problems = config.problems(&text, &mut included);
    config.password_places = included.password_places.clone();
    let conflict = password_conflict(&config, included.commands.catalog());
    std::env::set_current_dir(start)?;

    let describe = |error: &LoadError| {
        if let LoadError::Line { number, line, .. } = error
            && let Some(file) = included.file_with_line(*number, line)
        {
            return format!("{}, {}", String::from_utf8_lossy(file), error.summary());
        }
        error.summary()
    };
    Ok(problems.iter().map(describe).chain(conflict).collect())
}

/// Why `requirepass` and the default user would stop the start. `None` also if the users cannot be loaded.
fn password_conflict(config: &Config, catalog: Catalog) -> Option<String> {
    let security = &config.security;
    let mut acl = Acl::new(catalog, security).ok()?;
    if !security.aclfile.is_empty() {
        let text = peek_acl_file(security.aclfile.as_bytes())?;
        acl.load_file(security, |_| Ok(text)).ok()?;
    }
    Some(acl.apply_requirepass(config).err()?.to_string())
}

/// Like [`load`], but starts with other defaults, and checks ACL rules against `catalog` and `rename-command` against
/// `commands`. The lines for which `takes` holds are left to the caller.
pub(crate) fn load_into(
    mut config: Config,
    sources: &Sources,
    catalog: Catalog,
    commands: CommandTable,
    takes: fn(&[u8]) -> bool,
) -> Result<Loaded> {
    let file = sources.file.as_deref().map(std::path::absolute);
    let file = file.transpose()?;
    let mut source = SourceFiles {
        dropped: sources.is_test_server.then(Vec::new),
        takes,
        ..SourceFiles::new(catalog, commands)
    };

    let mut lines = match &file {
        Some(path) => source.read(path.as_os_str().as_bytes()).map_err(|reason| {
            let path = path.as_os_str().as_bytes().to_vec();
            anyhow!(LoadError::Open { path, reason }.to_string())
        })?,
        None => Vec::new(),
    };
    if let Some(path) = &file {
        source.main.add_file(path, &lines);
    }
    if sources.reads_stdin {
        let mut input = vec![b'\n'];
        io::stdin().read_to_end(&mut input)?;
        lines.extend(source.filtered(input));
    }

    source.main.last_of_input = text::lines(&lines).count();
    let lines = text::with_options(&lines, &sources.options);
    config
        .load(&lines, &mut source)
        .map_err(|error| with_place(&error, &source))?;
    for (name, value) in &sources.secrets {
        config.note_from_environment(name, value.clone());
    }
    config.password_places = std::mem::take(&mut source.password_places);
    if config.is_from_environment("requirepass") {
        config.password_places.requirepass = Place::Environment;
    }

    // The test that starts a server may have deleted its working directory. The server gets a folder of its own anyway.
    if sources.is_test_server && working_directory().is_err() {
        std::env::set_current_dir("/")?;
    }
    // Make `dir` absolute: relative names in later changes refer to it.
    config.process.dir = working_directory().context("cannot find the working directory")?;
    let paths = source.read.iter().map(|(path, _)| OsStr::from_bytes(path));
    Ok(Loaded {
        config,
        file,
        files_read: paths.map(PathBuf::from).collect(),
        dropped: source.dropped.unwrap_or_default(),
        taken: source.taken,
    })
}

/// Changes the working directory, and returns its absolute path.
pub(crate) fn set_working_directory(path: &[u8]) -> io::Result<Text> {
    std::env::set_current_dir(OsStr::from_bytes(path))?;
    working_directory()
}

fn working_directory() -> io::Result<Text> {
    let here = std::env::current_dir()?;
    Ok(Text::from(here.as_os_str().as_bytes()))
}

/// Converts a configuration error to a message that says where the wrong line is: in a file or on the command line.
fn with_place(error: &LoadError, source: &SourceFiles) -> anyhow::Error {
    let LoadError::Line { number, line, .. } = error else {
        return anyhow!(error.to_string());
    };
    let place = match source.file_with_line(*number, line) {
        Some(path) => format!("in the file {}", String::from_utf8_lossy(path)),
        None => "on the command line or standard input".to_owned(),
    };
    anyhow!("{error}({place})")
}

/// The system's error message, without the error number that Rust appends.
pub(crate) fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error ") {
        Some((reason, _)) => reason.to_owned(),
        None => text,
    }
}

/// The error for the engine, with the system's error message.
pub(crate) fn host_error(error: io::Error) -> HostError {
    HostError::io(reason(&error), error)
}

/// Reads a configuration or ACL file. Refuses one without line feeds, whose first comment would hide all the rest.
fn read_text(path: &Path) -> io::Result<Vec<u8>> {
    let text = fs::read(path)?;
    let content = text.trim_ascii();
    if content.contains(&b'\r') && !content.contains(&b'\n') {
        let why = "Its lines end in a carriage return (CR) alone. Save it with LF or CRLF";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(text)
}

pub(crate) fn read_acl_file(path: &[u8]) -> Result<Vec<u8>, HostError> {
    read_text(Path::new(OsStr::from_bytes(path))).map_err(host_error)
}

/// Like [`read_acl_file`], but leaves a device or a pipe alone.
pub(crate) fn peek_acl_file(path: &[u8]) -> Option<Vec<u8>> {
    if is_device_or_pipe(Path::new(OsStr::from_bytes(path))) {
        return None;
    }
    read_acl_file(path).ok()
}

/// Replaces the ACL file atomically. If that fails, the old file stays.
pub(crate) fn write_acl_file(path: &[u8], text: &[u8]) -> Result<(), HostError> {
    let path = Path::new(OsStr::from_bytes(path));
    rewrite(path, &mut |_| text.to_vec()).map_err(host_error)
}

/// The parts of the text that the server loads: the main file, then standard input, then the options.
#[derive(Debug, Default)]
struct MainText {
    path: String,
    /// The numbers of the last lines of the first two parts.
    last_of_file: usize,
    last_of_input: usize,
}

impl MainText {
    fn add_file(&mut self, path: &Path, text: &[u8]) {
        self.path = path.display().to_string();
        self.last_of_file = text::lines(text).count();
    }

    fn place_of(&self, number: usize) -> Place {
        if number <= self.last_of_file {
            Place::MainFile(number, self.path.clone())
        } else if number <= self.last_of_input {
            Place::Input
        } else {
            Place::CommandLine
        }
    }
}

/// Provides included files and command names while the configuration is read.
#[derive(Debug)]
struct SourceFiles {
    commands: CommandTable,
    /// The commands against which the ACL rules of `user` lines are checked.
    catalog: Catalog,
    /// Paths and texts of the files read so far, for error messages.
    read: Vec<(Vec<u8>, Vec<u8>)>,
    /// For a test server, the directives that it has left out so far.
    dropped: Option<Vec<&'static str>>,
    /// Whether a line goes into `taken`.
    takes: fn(&[u8]) -> bool,
    taken: Vec<TakenLine>,
    main: MainText,
    password_places: PasswordPlaces,
}

impl SourceFiles {
    fn new(catalog: Catalog, commands: CommandTable) -> Self {
        Self {
            commands,
            catalog,
            read: Vec::new(),
            dropped: None,
            takes: |_| false,
            taken: Vec::new(),
            main: MainText::default(),
            password_places: PasswordPlaces::default(),
        }
    }

    /// What this server may take from a text that could be production's.
    fn filtered(&mut self, text: Vec<u8>) -> Vec<u8> {
        match &mut self.dropped {
            Some(dropped) => keep_harmless(&text, dropped),
            None => text,
        }
    }

    /// The file that has `line` at this line number; if there are several, the one that was read last.
    fn file_with_line(&self, number: usize, line: &[u8]) -> Option<&[u8]> {
        let holds = |text: &[u8]| text::lines(text).any(|found| found == (number, line));
        let found = self.read.iter().rev().find(|(_, text)| holds(text));
        found.map(|(path, _)| path.as_slice())
    }
}

impl ConfigSource for SourceFiles {
    fn read(&mut self, path: &[u8]) -> Result<Vec<u8>, String> {
        let file = Path::new(OsStr::from_bytes(path));
        let mut text = read_text(file).map_err(|error| reason(&error))?;
        if !file.ends_with(OWN_FILE) {
            text = self.filtered(text);
        }
        self.read.push((path.to_vec(), text.clone()));
        Ok(text)
    }

    fn expand(&mut self, pattern: &[u8]) -> Vec<Vec<u8>> {
        expand(Path::new(OsStr::from_bytes(pattern)))
    }

    fn change_directory(&mut self, path: &[u8]) -> Result<(), String> {
        std::env::set_current_dir(OsStr::from_bytes(path)).map_err(|error| reason(&error))
    }

    fn has_command(&self, name: &[u8]) -> bool {
        self.commands.find(name).is_some() || is_not_yet_here(name)
    }

    fn check_user(&self, words: &[&[u8]]) -> Result<(), String> {
        dovetail_acl::check_user(words, &self.catalog).map_err(|error| error.to_string())
    }

    fn take_line(&mut self, number: usize, line: &[u8], included_file: Option<&[u8]>) -> bool {
        self.password_places.note(line, || match included_file {
            Some(path) => Place::OtherFile(number, String::from_utf8_lossy(path).into_owned()),
            None => self.main.place_of(number),
        });

        let is_taken = (self.takes)(line);
        if is_taken {
            self.taken.push(TakenLine {
                number,
                text: line.to_vec(),
                included_file: included_file.map(|path| String::from_utf8_lossy(path).into_owned()),
            });
        }
        is_taken
    }
}

/// The paths that match `pattern`, sorted. Each component may contain wildcards. Names that start with a dot
/// match only a component that starts with a dot.
fn expand(pattern: &Path) -> Vec<Vec<u8>> {
    let mut found = vec![PathBuf::new()];
    for component in pattern.components() {
        let matching = |base: &PathBuf| matching_paths(base, component);
        found = found.iter().flat_map(matching).collect();
    }
    let paths = found
        .into_iter()
        .map(|path| path.into_os_string().into_vec());
    let mut paths: Vec<_> = paths.collect();
    paths.sort();
    paths
}

/// The paths in `base` that match `component`.
fn matching_paths(base: &Path, component: Component<'_>) -> Vec<PathBuf> {
    let wanted = component.as_os_str().as_bytes();
    if !matches!(component, Component::Normal(_)) {
        return vec![base.join(component)];
    }
    if !glob::is_pattern(wanted) {
        let path = base.join(component);
        return Vec::from_iter(path.exists().then_some(path));
    }

    // `base` is empty for the first component of a relative pattern.
    let Ok(entries) = fs::read_dir(Path::new(".").join(base)) else {
        return Vec::new();
    };
    entries
        .filter_map(|entry| Some(entry.ok()?.file_name()))
        .filter(|name| {
            let name = name.as_bytes();
            let is_hidden = name.first() == Some(&b'.') && wanted.first() != Some(&b'.');
            !is_hidden && glob::matches(wanted, name, CaseFold::Sensitive)
        })
        .map(|name| base.join(name))
        .collect()
}

/// Passes the contents of the file at `path` to `edit`, and replaces the file by the result. Even after a power
/// loss, the file is either the old or the new one. Creates a missing file. Keeps the permissions, except that other
/// users lose theirs if the text has a password.
///
/// In a container, the file may be a mount point or lie in a read-only directory, so that it cannot be replaced. The
/// text is then written into the old file. A device or a pipe gets the text, and is neither read nor replaced.
///
/// # Errors
/// When a step fails; the old text stays.
pub(crate) fn rewrite(path: &Path, edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> io::Result<()> {
    if is_device_or_pipe(path) {
        return write_to_device(path, &edit(b""));
    }
    // A symbolic link can be resolved only if its target exists.
    if path.is_symlink() && !path.exists() {
        File::create(path)?;
    }

    let old = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        other => other?,
    };

    // If the path is a symbolic link, replace its target, not the link.
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let temporary = temporary_name(&path);
    let new = edit(&old);
    let created = if holds_password(&new) {
        create_secret_replacement(&temporary, &path)
    } else {
        create_replacement(&temporary, &path)
    };
    let replaced = created.and_then(|mut file| replace(&mut file, &temporary, &path, &new));
    let Err(error) = replaced else {
        return Ok(());
    };

    // An error means that the temporary file was not created.
    let _ignored = fs::remove_file(&temporary);
    if is_irreplaceable(&error) {
        // If writing in place fails too, report that error: it is the one that the operator can fix.
        write_in_place(&path, &old, &new)
    } else {
        Err(error)
    }
}

/// Whether the error means that a file cannot be replaced where it is, although writing into it may still work.
fn is_irreplaceable(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied
            | io::ErrorKind::ReadOnlyFilesystem
            | io::ErrorKind::ResourceBusy
            | io::ErrorKind::CrossesDevices
    )
}

/// Writes `new` into the existing file at `path`. If that fails, writes its text `old` back.
fn write_in_place(path: &Path, old: &[u8], new: &[u8]) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    if holds_password(new) {
        close_to_others(&file);
    }
    let put = |text: &[u8]| {
        file.write_all_at(text, 0)?;
        file.set_len(text.len() as u64)?;
        file.sync_all()
    };
    put(new).inspect_err(|_| {
        // Try to restore the old text. Ignore a failure here: the caller reports the first error.
        let _ignored = put(old);
    })
}

/// The name under which the next version of the file at `path` is written.
pub(crate) fn temporary_name(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{}.tmp", std::process::id()));
    PathBuf::from(name)
}

/// Writes `text` to the new file `file`, which is called `temporary`, and renames it to `path`.
pub(crate) fn replace(
    file: &mut File,
    temporary: &Path,
    path: &Path,
    text: &[u8],
) -> io::Result<()> {
    file.write_all(text)?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    // The new name survives a power loss only after the directory is synced.
    sync_folder(path)
}

/// Syncs the directory that contains `path`, so that a rename in it survives a power loss.
pub(crate) fn sync_folder(path: &Path) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    match File::open(folder)?.sync_all() {
        // Some file systems cannot sync directories.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        done => done,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;
    use tempfile::TempDir;

    fn write_in(folder: &TempDir, name: &str, text: &str) -> PathBuf {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path
    }

    fn sources_in(folder: &TempDir, name: &str, options: &[&str]) -> Sources {
        let options = options
            .iter()
            .map(|word| word.as_bytes().to_vec())
            .collect();
        Sources {
            file: Some(folder.path().join(name)),
            options,
            ..Sources::default()
        }
    }

    #[test]
    fn wildcards_work_in_every_component_and_results_are_sorted() {
        let folder = tempfile::tempdir().unwrap();
        for name in [
            "b.conf", "a.conf", ".c.conf", "d.txt", "x/1.conf", "y/2.conf",
        ] {
            write_in(&folder, name, "");
        }
        let names = |pattern: &str| -> Vec<String> {
            let root = format!("{}/", folder.path().display());
            let found = expand(&folder.path().join(pattern)).into_iter();
            found
                .map(|path| String::from_utf8(path).unwrap().replace(&root, ""))
                .collect()
        };
        assert_eq!(names("*.conf"), ["a.conf", "b.conf"]);
        assert_eq!(names(".*.conf"), [".c.conf"]);
        assert_eq!(names("?/[12].conf"), ["x/1.conf", "y/2.conf"]);
        assert_eq!(names("nothing/*.conf"), [""; 0]);
    }

    #[test]
    fn options_override_includes_and_includes_override_earlier_lines() {
        let folder = tempfile::tempdir().unwrap();
        let part = write_in(&folder, "parts/1.conf", "port 2\nhz 20\n");
        let pattern = part.with_file_name("*.conf");
        write_in(
            &folder,
            "main.conf",
            &format!("port 1\ninclude {}\n", pattern.display()),
        );
        let loaded = load(
            &sources_in(&folder, "main.conf", &["--hz", "30"]),
            &Backends::default(),
        )
        .unwrap();
        assert_eq!(
            (loaded.config.network.port, loaded.config.network.hz),
            (2, 30)
        );
        assert_eq!(loaded.file, Some(folder.path().join("main.conf")));
    }

    #[test]
    fn error_shows_the_wrong_line_with_its_number_and_file() {
        let folder = tempfile::tempdir().unwrap();
        write_in(&folder, "bad.conf", "port 1\nbogus x\n");
        let error = load(&sources_in(&folder, "bad.conf", &[]), &Backends::default())
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("at line 2\n>>> 'bogus ...'\nBad directive"),
            "{error}"
        );
        assert!(error.ends_with("bad.conf)"), "{error}");
        write_in(&folder, "good.conf", "port 1\n");
        let error = load(
            &sources_in(&folder, "good.conf", &["--bogus"]),
            &Backends::default(),
        );
        let error = error.unwrap_err().to_string();
        assert!(
            error.ends_with("(on the command line or standard input)"),
            "{error}"
        );
        let error = load(&sources_in(&folder, "none.conf", &[]), &Backends::default())
            .unwrap_err()
            .to_string();
        assert!(
            error.ends_with("none.conf': No such file or directory\n"),
            "{error}"
        );
    }

    #[test]
    fn file_with_carriage_returns_alone_is_not_taken_for_one_comment() {
        let folder = tempfile::tempdir().unwrap();
        write_in(&folder, "a.conf", "# mine\rrequirepass a\r");
        let error = load(&sources_in(&folder, "a.conf", &[]), &Backends::default()).unwrap_err();
        assert!(error.to_string().contains("carriage return"), "{error}");
    }

    #[test]
    fn rewritten_file_keeps_its_permissions_and_no_temporary_file_stays() {
        let folder = tempfile::tempdir().unwrap();
        let path = write_in(&folder, "a.conf", "port 1\n");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        rewrite(&path, &mut |old| [old, b"hz 7\n"].concat()).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "port 1\nhz 7\n");
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn symbolic_link_stays_even_if_its_target_is_missing() {
        let folder = tempfile::tempdir().unwrap();
        let link = folder.path().join("link");
        std::os::unix::fs::symlink("target", &link).unwrap();
        for _ in 0..2 {
            rewrite(&link, &mut |old| [old, b"hz 7\n"].concat()).unwrap();
        }
        assert!(link.is_symlink());
        assert_eq!(
            fs::read(folder.path().join("target")).unwrap(),
            b"hz 7\nhz 7\n"
        );
    }

    #[test]
    fn file_that_cannot_be_replaced_is_written_in_place() {
        let folder = tempfile::tempdir().unwrap();
        let path = write_in(&folder, "a.conf", "port 1\nhz 20\n");
        let inode = || std::os::unix::fs::MetadataExt::ino(&fs::metadata(&path).unwrap());
        let before = inode();
        write_in_place(&path, b"port 1\nhz 20\n", b"masterauth a\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "masterauth a\n");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o007, 0);
        assert_eq!(inode(), before);
        for (code, is_so) in [(16, true), (30, true), (13, true), (18, true), (28, false)] {
            let error = io::Error::from_raw_os_error(code);
            assert_eq!(is_irreplaceable(&error), is_so, "{error}");
        }
    }

    #[test]
    fn reason_is_the_system_message_without_the_error_number() {
        let error = fs::read("/nonexistent/file").unwrap_err();
        assert_eq!(reason(&error), "No such file or directory");
    }
}
