//! Works out which server has written a command of the AOF, for the few commands whose meaning depends on that.
//!
//! Redis and each version of Dovetail append to the files that they find, so one file can have several authors. The rules
//! are listed in `docs/internals/formats/aof.md`. If they leave a doubt that matters, the operator names the author in a file.

use super::source::FileSource;
use crate::persistence::copies::MARK_FIELD;
use crate::persistence::state::{PersistenceState, folder};
use dovetail_aof::{AofItem, Reader};
use dovetail_base::ConnId;
use dovetail_base::ids::LOADER;
use dovetail_command::Author;
use dovetail_config::Config;
use dovetail_dataset::rdb::Source as _;
use dovetail_seam::persistence::{SharedDisk, StoredFile, shell_word};
use std::path::{Path, PathBuf};

/// The auxiliary field by which a base file shows that no earlier Dovetail has written it.
pub(in crate::persistence) const VERSION_FIELD: &str = "dovetail-ver";

/// The extension of the file that names the author.
const CHOICE_EXTENSION: &str = "author";

/// Each author, its word in that file, and its description for the operator.
const CHOICES: [(Author, &str, &str); 3] = [
    (Author::Redis, "redis", "Redis"),
    (
        Author::Early,
        "86fe5feca",
        "Dovetail up to commit 86fe5feca",
    ),
    (Author::Dovetail, "dovetail", "a later Dovetail"),
];

/// What the AOF has shown about its authors, up to the running command.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The base file.
    first_path: PathBuf,
    /// The current file, and the offset of the running command in it.
    path: PathBuf,
    offset: u64,

    /// Whether a Dovetail that writes no checksums by default may have begun the AOF. It is then the author of
    /// commands without a checksum, and not Redis.
    has_plain_dovetail_base: bool,
    has_checksums: bool,
    /// Whether a `#TS:` line has followed the last checksum.
    has_timestamp: bool,
    /// Whether there was a `#SYNCED:` line, which [`Author::Early`] does not write.
    has_sync_note: bool,

    lookahead: Option<Lookahead>,
    /// The authors that the operator has named, in that order. `None` until their file has been looked for.
    named: Option<Vec<Author>>,
    /// The authors between which the running command could not decide.
    undecided: Vec<Author>,
}

impl Evidence {
    pub(super) fn new(files: &[StoredFile]) -> Self {
        Self {
            first_path: files
                .first()
                .map(|file| file.path.clone())
                .unwrap_or_default(),
            ..Self::default()
        }
    }

    pub(super) fn begin_file(&mut self, file: &StoredFile) {
        self.path.clone_from(&file.path);
        self.lookahead = None;
    }

    pub(super) const fn begin_command(&mut self, offset: u64) {
        self.offset = offset;
    }

    /// Takes an auxiliary field of the base file.
    pub(super) fn add_field(&mut self, name: &[u8], value: &[u8]) {
        match name {
            b"redis-ver" => {
                self.has_plain_dovetail_base = value == dovetail_config::REDIS_VERSION.as_bytes()
            }
            // Valkey follows the RFC where Redis does not.
            b"valkey-ver" => self.has_plain_dovetail_base = true,
            b"repl-redis-ver" => self.has_plain_dovetail_base = false,
            _ if name == VERSION_FIELD.as_bytes() => self.has_plain_dovetail_base = false,
            _ => {}
        }
    }

    #[inline]
    pub(super) fn add_item(&mut self, item: &AofItem<'_>) {
        match item {
            AofItem::Command { .. } => {}
            AofItem::Timestamp(_) => self.has_timestamp = true,
            AofItem::Verified(_) => {
                self.has_checksums = true;
                self.has_timestamp = false;
            }
            AofItem::Annotation(text) => {
                self.has_sync_note |= text.starts_with(b"SYNCED:");
                self.has_plain_dovetail_base |= text.starts_with(MARK_FIELD.as_bytes());
            }
        }
    }

    /// If the running command was ambiguous, returns what the operator must do.
    pub(super) fn question(&self) -> Option<String> {
        if self.undecided.is_empty() {
            return None;
        }

        let file = shell_word(&self.first_path.with_added_extension(CHOICE_EXTENSION));
        let choices = CHOICES
            .iter()
            .filter(|choice| self.undecided.contains(&choice.0));
        let commands: Vec<_> = choices
            .map(|(_, word, server)| format!("For {server}, run `echo {word} >> {file}`"))
            .collect();
        Some(format!(
            "its result depends on which server has written it, and the files do not show that. No file was changed. \
             Name the server that was running when this write was made, and start again. {}",
            commands.join(". ")
        ))
    }

    fn possible_authors(
        &mut self,
        disk: &SharedDisk,
        config: &Config,
        is_linearizable: bool,
    ) -> Vec<Author> {
        let first_path = &self.first_path;
        let named = self
            .named
            .get_or_insert_with(|| read_named(first_path, disk, config));
        // A server keeps its configuration in an upgrade, so an earlier Dovetail has written what that asks for. An
        // operator who has named the author knows better.
        let trusts_config = named.is_empty();

        let lookahead = self
            .lookahead
            .get_or_insert_with(|| Lookahead::new(self.offset));
        if lookahead.has_checksum(disk, &self.path, self.offset) {
            let asks_for_checksums = is_linearizable || !config.is_derived("aof-checksum");
            if self.has_sync_note || (trusts_config && !asks_for_checksums) {
                return vec![Author::Dovetail];
            }
            return vec![Author::Early, Author::Dovetail];
        }

        if self.has_plain_dovetail_base && !self.has_checksums {
            vec![Author::Early, Author::Dovetail]
        } else if trusts_config && config.persistence.aof_timestamp_enabled && !self.has_timestamp {
            vec![Author::Redis]
        } else {
            vec![Author::Redis, Author::Early, Author::Dovetail]
        }
    }
}

/// The authors that the operator has named for the AOF that begins with the file `first_path`.
fn read_named(first_path: &Path, disk: &SharedDisk, config: &Config) -> Vec<Author> {
    let beside = first_path.with_added_extension(CHOICE_EXTENSION);
    // The first start moves an AOF of Redis 6 from `dir` into a directory of its own.
    let left_behind = folder(config).join(beside.file_name().unwrap_or_default());

    let mut named = Vec::new();
    for path in [beside, left_behind] {
        let mut text = [0; 256];
        let source = FileSource::open(disk.clone(), &path).ok();
        let len = source.and_then(|mut source| source.fill(&mut text).ok());
        for word in text[..len.unwrap_or(0)].split(u8::is_ascii_whitespace) {
            let choice = CHOICES.iter().find(|choice| choice.1.as_bytes() == word);
            named.extend(choice.map(|choice| choice.0));
        }
    }
    named
}

/// A second reader of the current file, which finds the checksum lines that follow commands. It never goes back, so it
/// reads the file at most once.
#[derive(Debug)]
struct Lookahead {
    reader: Reader,
    /// The offset of the next byte to read from the file.
    read_until: u64,
    /// The commands before this offset have a checksum if `is_covered`.
    known_until: u64,
    is_covered: bool,
}

impl Lookahead {
    fn new(offset: u64) -> Self {
        Self {
            reader: Reader::for_stream(offset),
            read_until: offset,
            known_until: offset,
            is_covered: false,
        }
    }

    /// Whether a checksum line covers the command at `offset`. Damage and disk errors are left for the loader to report.
    fn has_checksum(&mut self, disk: &SharedDisk, path: &Path, offset: u64) -> bool {
        while self.known_until <= offset {
            let goes_on = match self.reader.next_item() {
                Ok(Some(AofItem::Annotation(text))) if text.starts_with(b"DT:") => {
                    self.is_covered = text.starts_with(b"DT:crc=");
                    self.known_until = self.reader.offset();
                    true
                }
                Ok(Some(_)) => true,
                Ok(None) => self.read_more(disk, path).is_some(),
                Err(_) => false,
            };
            if !goes_on {
                self.known_until = u64::MAX;
                self.is_covered = false;
            }
        }
        self.is_covered
    }

    /// Returns `None` at the end of the file.
    fn read_more(&mut self, disk: &SharedDisk, path: &Path) -> Option<()> {
        let mut source = FileSource::open(disk.clone(), path).ok()?;
        source.seek(self.read_until);
        let read = source
            .fill(self.reader.room())
            .ok()
            .filter(|read| *read > 0)?;
        self.reader.mark_filled(read);
        self.read_until += read as u64;
        Some(())
    }
}

impl PersistenceState {
    /// See [`Server::possible_authors`](dovetail_command::Server::possible_authors).
    pub(crate) fn possible_authors(
        &mut self,
        conn: ConnId,
        config: &Config,
        is_linearizable: bool,
    ) -> Vec<Author> {
        if conn == LOADER {
            let disk = self.disk();
            self.load
                .evidence
                .possible_authors(&disk, config, is_linearizable)
        } else if self.redis_of_snapshot().is_some() {
            vec![Author::Redis]
        } else {
            vec![Author::Early, Author::Dovetail]
        }
    }

    /// See [`Server::choose_author`](dovetail_command::Server::choose_author).
    pub(crate) fn choose_author(&mut self, conn: ConnId, authors: &[Author]) -> Option<Author> {
        // A replica cannot wait for an operator.
        if conn != LOADER {
            return Some(Author::Dovetail);
        }

        // An AOF with several authors can need several answers.
        let evidence = &mut self.load.evidence;
        let mut named = evidence.named.iter().flatten().copied();
        let author = named.find(|author| authors.contains(author));
        if author.is_none() {
            evidence.undecided = authors.to_vec();
        }
        author
    }
}
