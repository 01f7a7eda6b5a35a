//! The journal beside `nodes.conf`: it stores each new version before that file is replaced.
//!
//! Replacing a file needs a sync of the new file and of the directory. Overwriting a file whose blocks are already
//! allocated is much faster. So a node writes a version into the journal, goes on, and replaces `nodes.conf`
//! meanwhile.
//!
//! Shape: the journal has two positions for records, used alternately. An interrupted write leaves the previous
//! record intact.
//! Invariant: a record is valid only if it lists the checksum of the current `nodes.conf`. Otherwise an operator or
//! another server has written `nodes.conf` since, and that file wins. Once `nodes.conf` is up to date, the last
//! record has no text, so that a backup of `nodes.conf` can be restored.

use dovetail_base::crc64::checksum;
use std::sync::Arc;

/// Identifies one version of `nodes.conf`. A later version compares greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct VersionId {
    number: u64,
    checksum: u64,
}

/// One record of the journal: a version of `nodes.conf`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    id: VersionId,
    /// Checksums of older contents of `nodes.conf`. After a restart, this record is used only if the file matches
    /// one of them.
    former: [u64; 3],
    /// The new contents of `nodes.conf`. Empty if that file is up to date already.
    text: String,
}

impl Version {
    fn new(number: u64, former: [u64; 3], text: &str) -> Self {
        let id = VersionId {
            number,
            checksum: checksum(text.as_bytes()),
        };
        let text = text.to_owned();
        Self { id, former, text }
    }

    /// The text for `nodes.conf`.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The ID of this version.
    #[must_use]
    pub const fn id(&self) -> VersionId {
        self.id
    }

    /// The position of the record in the journal: 0 or 1.
    #[must_use]
    pub const fn place(&self) -> u64 {
        self.id.number % 2
    }

    /// The journal record without text, which says that `nodes.conf` already has this version.
    #[must_use]
    pub fn closing_record(&self) -> Self {
        Self::new(self.id.number, self.former, "")
    }

    /// The bytes for the journal: a checksum of all that follows, the number, the length of the text, the checksums of former
    /// versions, and the text.
    #[must_use]
    pub fn record(&self) -> Vec<u8> {
        let number = self.id.number;
        let text = &self.text;
        let [a, b, c] = self.former;
        let rest = format!("{number} {} {a:x} {b:x} {c:x}\n{text}", text.len());
        format!("{:016x} {rest}", checksum(rest.as_bytes())).into_bytes()
    }

    /// Reads the record at one position of the journal. `None` if there is no whole record.
    fn read(place: &[u8]) -> Option<Self> {
        let end = place.iter().position(|byte| *byte == b'\n')?;
        let line = std::str::from_utf8(&place[..end]).ok()?;
        let (sum, rest) = line.split_once(' ')?;
        let fields: Vec<&str> = rest.split(' ').collect();
        let [number, len, a, b, c] = <[&str; 5]>::try_from(fields).ok()?;
        let hexadecimal = |field| u64::from_str_radix(field, 16).ok();
        let text_end = (end + 1).checked_add(len.parse().ok()?)?;
        let is_whole = checksum(place.get(sum.len() + 1..text_end)?) == hexadecimal(sum)?;
        let former = [hexadecimal(a)?, hexadecimal(b)?, hexadecimal(c)?];
        let text = std::str::from_utf8(&place[end + 1..text_end]).ok()?;
        // Reject the largest number, so that the number of the next version cannot overflow.
        let number = number.parse().ok().filter(|number| *number < u64::MAX)?;
        is_whole.then_some(Self::new(number, former, text))
    }
}

/// Tracks which versions are in the journal and which are in `nodes.conf`.
#[derive(Debug)]
pub struct Journal {
    /// The number of the last record.
    number: u64,
    /// The version in `nodes.conf`.
    present: VersionId,
    /// The version that is being written to `nodes.conf`.
    replacing: Option<Arc<Version>>,
    /// The latest version that only the journal has.
    waiting: Option<Arc<Version>>,
    /// Whether the last record may hold a text. An empty (closing) record must then follow, once `nodes.conf` is up
    /// to date.
    is_open: bool,
}

impl Journal {
    /// Reads both records of the journal. `file` is the contents of `nodes.conf`. Also returns the journal's text,
    /// if that is newer and must be used instead of `file`.
    #[must_use]
    pub fn read(places: [&[u8]; 2], file: &[u8]) -> (Self, Option<String>) {
        let records = places.into_iter().filter_map(Version::read);
        let last = records.max_by_key(|record| record.id.number);
        let present = VersionId {
            number: 0,
            checksum: checksum(file),
        };
        let number = last.as_ref().map_or(0, |record| record.id.number);

        // If `nodes.conf` is missing or empty, this is a new node: ignore the journal.
        let newer = last.filter(|record| {
            !file.is_empty() && !record.text.is_empty() && record.former.contains(&present.checksum)
        });
        let text = newer.as_ref().map(|record| record.text.clone());

        let journal = Self {
            number,
            present,
            replacing: None,
            waiting: newer.map(Arc::new),
            is_open: true,
        };
        (journal, text)
    }

    /// Creates the next version. The caller writes it either into the journal, and calls [`Self::on_recorded`], or
    /// into `nodes.conf`, and calls [`Self::on_closed`].
    pub fn next(&mut self, text: &str) -> Arc<Version> {
        self.number += 1;
        self.is_open = true;
        let present = self.present.checksum;
        let checksum = |version: &Option<Arc<Version>>| {
            let version = version.as_ref();
            version.map_or(present, |version| version.id.checksum)
        };
        let former = [present, checksum(&self.replacing), checksum(&self.waiting)];
        Arc::new(Version::new(self.number, former, text))
    }

    /// Notes that the journal has this version, so that it may now be written to `nodes.conf`.
    pub fn on_recorded(&mut self, version: Arc<Version>) {
        self.waiting = Some(version);
    }

    /// Notes that `nodes.conf` has the latest version, and that the journal has its closing record.
    pub const fn on_closed(&mut self) {
        self.is_open = false;
    }

    /// The version to write to `nodes.conf` now. `None` while another version is being written.
    pub fn next_replacement(&mut self) -> Option<Arc<Version>> {
        if self.replacing.is_none() {
            self.replacing = self.waiting.take();
            return self.replacing.clone();
        }
        None
    }

    /// Notes that the attempt to replace `nodes.conf` has ended. If it has failed, its version is queued again,
    /// unless a later version is queued.
    pub fn on_replacement_ended(&mut self) {
        let failed = self.replacing.take();
        let failed = failed.filter(|version| version.id > self.present);
        self.waiting = self.waiting.take().or(failed);
    }

    /// Notes that `nodes.conf` contains this version, or a later one.
    pub fn on_present(&mut self, id: VersionId) {
        self.present = self.present.max(id);
        self.waiting.take_if(|version| version.id <= id);
    }

    /// Whether the journal has a version that is not yet in `nodes.conf`.
    const fn is_ahead(&self) -> bool {
        self.replacing.is_some() || self.waiting.is_some()
    }

    /// Creates the record which says that `nodes.conf` is up to date; `None` if it is not, or the journal has that
    /// record already. Call it only while no other version is being written.
    pub fn closing_record(&mut self) -> Option<Arc<Version>> {
        (self.is_open && !self.is_ahead()).then(|| {
            let closing = self.next("");
            self.is_open = false;
            closing
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;

    /// A disk with both files.
    #[derive(Default)]
    struct Files {
        places: [Vec<u8>; 2],
        file: String,
    }

    impl Files {
        fn record(&mut self, version: &Version) {
            let place = usize::try_from(version.place()).expect("small");
            self.places[place] = version.record();
        }

        fn read(&self) -> (Journal, Option<String>) {
            let [first, second] = &self.places;
            Journal::read([first, second], self.file.as_bytes())
        }

        fn text(&self) -> String {
            self.read().1.unwrap_or_else(|| self.file.clone())
        }
    }

    /// A node whose file has `one`, and whose journal has `two`.
    fn interrupted() -> Files {
        let mut files = Files {
            file: "one".to_owned(),
            ..Files::default()
        };
        let (mut journal, _) = files.read();
        files.record(&journal.next("two"));
        files
    }

    #[test]
    fn a_version_counts_before_the_file_is_replaced() {
        assert_eq!(interrupted().text(), "two");
    }

    #[test]
    fn a_record_that_is_cut_short_leaves_the_version_before() {
        let files = interrupted();
        let (mut journal, _) = files.read();
        let last = journal.next("three");
        let place = usize::try_from(last.place()).expect("small");
        for end in 0..last.record().len() {
            let mut places = files.places.clone();
            places[place] = [&last.record()[..end], &[0; 50]].concat();
            let file = files.file.clone();
            assert_eq!(Files { places, file }.text(), "two", "{end}");
        }
    }

    #[test]
    fn a_file_that_others_have_written_or_removed_counts() {
        for file in ["edited", ""] {
            let mut files = interrupted();
            file.clone_into(&mut files.file);
            assert_eq!(files.text(), file);
        }
    }

    #[test]
    fn the_only_copy_of_a_version_stays_until_the_file_has_it() {
        let files = interrupted();
        let (mut journal, _) = files.read();
        assert_eq!(journal.closing_record(), None);
        let version = journal.next_replacement().expect("the file lacks it");
        assert_eq!(version.text(), "two");
        // The disk is full.
        journal.on_replacement_ended();
        assert_eq!(journal.closing_record(), None);
        let version = journal.next("three");
        journal.on_present(version.id());
        assert!(journal.closing_record().is_some());
    }

    #[test]
    fn a_record_without_a_possible_successor_is_damaged() {
        let record = |number| Version::new(number, [0; 3], "one").record();
        assert_eq!(Version::read(&record(u64::MAX)), None);
        assert!(Version::read(&record(u64::MAX - 1)).is_some());
    }

    #[test]
    fn a_backup_of_the_version_before_can_be_restored() {
        let mut files = interrupted();
        let (mut journal, _) = files.read();
        let version = journal.next("two");
        journal.on_recorded(Arc::clone(&version));
        assert_eq!(journal.next_replacement(), Some(Arc::clone(&version)));
        assert_eq!(journal.closing_record(), None);
        journal.on_present(version.id());
        journal.on_replacement_ended();
        files.record(
            &journal
                .closing_record()
                .expect("the last record has a text"),
        );
        assert_eq!(journal.closing_record(), None);
        assert_eq!(files.text(), "one");
    }

    /// The journal and the file are written at the same time, and the node is killed after each step.
    #[test]
    fn a_restart_finds_the_latest_recorded_version() {
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let mut files = Files {
                file: "0".to_owned(),
                ..Files::default()
            };
            let (mut journal, _) = files.read();
            let mut recording = None::<Arc<Version>>;
            let mut replacing = None::<Arc<Version>>;
            let mut latest = files.file.clone();
            for _ in 0..60 {
                // Texts return, as when a slot moves to and fro.
                let text = rng.below(4).to_string();
                match (rng.below(4), recording.take(), replacing.take()) {
                    (0, None, other) => (recording, replacing) = (Some(journal.next(&text)), other),
                    (1, Some(version), other) => {
                        files.record(&version);
                        version.text().clone_into(&mut latest);
                        journal.on_recorded(version);
                        replacing = other;
                    }
                    (2, other, Some(version)) => {
                        if rng.below(4) > 0 {
                            version.text().clone_into(&mut files.file);
                            journal.on_present(version.id());
                        }
                        journal.on_replacement_ended();
                        recording = other;
                    }
                    (3, None, None) if !journal.is_ahead() => {
                        let version = journal.next(&text);
                        text.clone_into(&mut files.file);
                        let found = files.text();
                        assert!(found == text || found == latest, "seed {seed}");
                        files.record(&version.closing_record());
                        journal.on_present(version.id());
                        journal.on_closed();
                        latest = text;
                    }
                    (_, recorded, None) => {
                        recording = recorded;
                        replacing = journal.next_replacement();
                    }
                    (_, recorded, replaced) => (recording, replacing) = (recorded, replaced),
                }
                if recording.is_none()
                    && let Some(closing) = journal.closing_record()
                {
                    files.record(&closing);
                }
                assert_eq!(files.text(), latest, "seed {seed}");
            }
        }
    }
}
