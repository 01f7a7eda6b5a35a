//! An empty persistence to copy: its log is a buffer in memory.
//!
//!     cargo run -p dovetail-backends --example persistence
//!
//! To add a way to store the dataset, copy this file to `backends/src/persistence/<name>.rs`, replace the buffer
//! by files that you reach through the trait `Disk`, and add a row to the table in `mod.rs`. The conformance
//! suite then ends the process at every single call to the disk and checks what is left.

use dovetail_engine::base::Now;
use dovetail_engine::embed::Embedded;
use dovetail_engine::seam::persistence::{
    LogStart, PersistError, PersistResult, Persistence, PersistenceEntry, Progress, Save, SaveKind,
    Settings, StoredFile, StoredFiles,
};
use std::cell::RefCell;
use std::task::Poll;

/// The row for the table. This example takes the place of `hybrid`, the default for `appendonly yes`.
static MEMBERS: &[PersistenceEntry] = &[PersistenceEntry {
    name: "hybrid",
    open: |_disk, _settings| Box::new(InMemory::default()),
}];

thread_local! {
    /// What the example has stored, to show it.
    static STORED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

#[derive(Debug, Default)]
struct InMemory {
    /// The offset after the last record.
    end: u64,
}

impl Persistence for InMemory {
    fn name(&self) -> &'static str {
        MEMBERS[0].name
    }

    /// Required: with `true`, the engine gives the changes of each turn to `append`.
    fn keeps_log(&self) -> bool {
        true
    }

    /// May stay empty if no directive changes how the data are stored.
    fn apply(&mut self, _settings: &Settings) {}

    /// Required: the files that the engine must load at the start, in their order.
    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        Ok(StoredFiles::default())
    }

    /// Required if a crash can leave an incomplete record at the end of a file.
    fn truncate_file(&mut self, _part: &StoredFile, _len: u64) -> PersistResult<()> {
        Err(PersistError::NoPersistence)
    }

    /// Required: store all changes from `offset` on.
    fn begin(&mut self, offset: u64, _start: LogStart, _empty: &[u8]) -> PersistResult<()> {
        self.end = offset;
        Ok(())
    }

    /// Required: take the records of a turn. Never wait here; a write that fails is repeated in `advance`.
    fn append(&mut self, _now: Now, records: &[u8], end: u64) {
        STORED.with_borrow_mut(|stored| stored.extend_from_slice(records));
        self.end = end;
    }

    /// Required: continue writes and syncs, and say how much is stored. Replies wait for `released`.
    fn advance(&mut self, _now: Now) -> Progress {
        Progress {
            released: self.end,
            durable_offset: self.end,
            ..Progress::default()
        }
    }

    /// Required for `BGSAVE` and `BGREWRITEAOF`: prepare a file for the whole dataset.
    fn begin_save(&mut self, _now: Now, _kind: SaveKind) -> PersistResult<Save> {
        Err(PersistError::NoPersistence)
    }

    /// Required with `begin_save`: use the complete file from now on.
    fn finish_save(&mut self, _now: Now, _save: Save) -> Poll<PersistResult<()>> {
        Poll::Ready(Err(PersistError::NoPersistence))
    }

    /// Required with `begin_save`: remove the incomplete file.
    fn abort_save(&mut self, _now: Now, _save: Save) {}

    /// Required: write and sync everything before the process ends.
    fn close(&mut self, _now: Now) -> PersistResult<()> {
        Ok(())
    }
}

/// Writes a key and returns the log.
fn log_of_a_set() -> Result<String, Box<dyn std::error::Error>> {
    let mut parts = dovetail_engine::parts(1);
    parts.persistence = MEMBERS;
    parts.config.persistence.appendonly = true;
    let mut engine = Embedded::new(parts, Now::default())?;
    engine.call(Now::default(), &[b"SET", b"greeting", b"hello"]);
    Ok(String::from_utf8(STORED.take())?)
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    use std::io::Write as _;
    Ok(std::io::stdout().write_all(log_of_a_set()?.as_bytes())?)
}

#[test]
fn the_empty_persistence_gets_every_change() {
    let log = log_of_a_set().unwrap();
    let set = "*3\r\n$3\r\nSET\r\n$8\r\ngreeting\r\n$5\r\nhello\r\n";
    assert!(log.contains(set), "{log}");
}
