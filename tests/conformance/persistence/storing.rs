//! Finding stored files at the start, and beginning a log after them.

use super::TestFolder;
use super::fixture::{FOLDER, Fixture, Integrity, LOG, SNAPSHOT, record, whole};
use dovetail_config::{Encodings, RdbVersionCheck};
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::rdb::{Event, ReadOptions, Reader, VerifyChecksum};
use dovetail_dataset::value::restore::Limits;
use dovetail_memory::HeapPages;
use dovetail_seam::persistence::{AofEnd, FileRole, Format, Fsync, PersistError, SaveKind};
use std::rc::Rc;

fn incr(seq: u64) -> String {
    format!("{LOG}.{seq}.incr.aof")
}

fn manifest_name() -> String {
    format!("{LOG}.manifest")
}

/// Records from one number to another.
fn records(numbers: std::ops::RangeInclusive<u64>) -> Vec<u8> {
    numbers.flat_map(record).collect()
}

/// A log with a base at 3, and increments up to 5 and 6.
fn plant_log<P: TestFolder>(fixture: &mut Fixture<P>) {
    let files = [
        ("b.rdb".to_owned(), whole(Format::Rdb, 3)),
        (incr(4), records(4..=5)),
        (incr(5), records(6..=6)),
        (
            manifest_name(),
            format!(
                "file b.rdb seq 9 type b\nfile {} seq 4 type i\nfile {} seq 5 type i endoffset 9\n",
                incr(4),
                incr(5)
            )
            .into_bytes(),
        ),
    ];
    for (name, bytes) in files {
        let path = fixture.log_path(&name);
        fixture.put_file(&path, &bytes);
    }
}

pub(super) fn a_log_begins_with_an_empty_base<P: TestFolder>(fixture: &mut Fixture<P>) {
    let stored = fixture.start(Integrity::Whole).unwrap();
    assert_eq!((stored.files, stored.notes), (vec![], vec![]));
    let base = fixture.base(1);
    let names = [incr(1), base.clone(), manifest_name()];
    fixture.until_names(&names);
    let expected = format!(
        "file {base} seq 1 type b\nfile {} seq 1 type i\n#DT:own\n",
        incr(1)
    );
    assert_eq!(fixture.manifest(), expected);
    let path = fixture.log_path(&base);
    let bytes = fixture.contents(&path);
    if fixture.settings.base_format == Format::Commands {
        assert_eq!(bytes, b"");
        return;
    }
    let keyspace = Keyspace::new(1, 1, Rc::new(HeapPages));
    let read_options = ReadOptions {
        limits: Limits::of(&Encodings::default(), keyspace.hasher()),
        adopts_seed: false,
        verify: VerifyChecksum::Yes,
        versions: RdbVersionCheck::Strict,
        batch: 1,
    };
    let mut reader = Reader::new(bytes.as_slice(), read_options);
    let mut fields = Vec::new();
    loop {
        match reader.next().unwrap() {
            Event::Aux { name, value } => {
                fields.push((
                    name.escape_ascii().to_string(),
                    value.escape_ascii().to_string(),
                ));
            }
            Event::End(_) => break,
            other => panic!("{other:?} in an empty snapshot"),
        }
    }
    let expected = [
        ("redis-ver", "7.2.4"),
        ("redis-bits", "64"),
        ("ctime", "1700000000"),
        ("other-copy", "0 0 unknown"),
        ("aof-base", "1"),
    ];
    assert_eq!(
        fields,
        expected.map(|(name, value)| (name.to_owned(), value.to_owned()))
    );
}

pub(super) fn a_new_log_begins_with_the_existing_snapshot<P: TestFolder>(fixture: &mut Fixture<P>) {
    let path = fixture.path(SNAPSHOT);
    let mut snapshot = whole(Format::Rdb, 12);
    snapshot.resize(600_000, b'.');
    fixture.put_file(&path, &snapshot);
    let stored = fixture.start(Integrity::Whole).unwrap();
    assert_eq!(
        (stored.files.len(), stored.files[0].role),
        (1, FileRole::Snapshot)
    );
    assert_eq!(stored.notes.len(), 1);
    fixture.append(2);
    let base = fixture.log_path(&format!("{LOG}.1.base.rdb"));
    assert!(fixture.contents(&base) == snapshot);
    assert_eq!(fixture.contents(&path).len(), snapshot.len());
    assert_eq!(fixture.restart(), 14);
}

pub(super) fn a_single_file_log_is_moved_into_the_folder<P: TestFolder>(fixture: &mut Fixture<P>) {
    let path = fixture.path(LOG);
    fixture.put_file(&path, &records(1..=4));
    let stored = fixture.start(Integrity::Whole).unwrap();
    assert_eq!(stored.notes.len(), 1);
    assert_eq!(
        fixture.log_names(),
        [LOG.to_owned(), incr(1), manifest_name()]
    );
    let folder = fixture.home();
    assert_eq!(fixture.names(&folder), [""; 0]);
    fixture.append(1);
    assert_eq!(fixture.restart(), 5);
    fixture.save(SaveKind::Base);
    let base = fixture.manifest();
    assert!(
        base.starts_with(&format!("file {} seq 2 type b\n", fixture.base(2))),
        "{base}"
    );
    assert_eq!(fixture.look().number, 5);
}

pub(super) fn a_single_file_log_that_was_already_moved_is_found<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    let path = fixture.log_path(LOG);
    fixture.put_file(&path, &records(1..=4));
    fixture.start(Integrity::Whole).unwrap();
    assert_eq!(fixture.number, 4);
    let again = fixture.path(LOG);
    fixture.put_file(&again, &records(1..=2));
    fixture.reopen();
    fixture.start(Integrity::Whole).unwrap();
    assert_eq!(fixture.number, 4, "the manifest counts");
    let manifest = fixture.log_path(&manifest_name());
    let increment = fixture.log_path(&incr(1));
    for path in [manifest, increment] {
        fixture.disk.borrow_mut().remove(&path).unwrap();
    }
    fixture.reopen();
    let refused = fixture.backend.find_files();
    let expected = PersistError::NoManifest(fixture.path(FOLDER), LOG.to_owned());
    assert_eq!(refused, Err(expected), "which of the two is it?");
}

pub(super) fn files_without_a_manifest_are_refused<P: TestFolder>(fixture: &mut Fixture<P>) {
    plant_log(fixture);
    let manifest = fixture.log_path(&manifest_name());
    fixture.disk.borrow_mut().remove(&manifest).unwrap();
    let names = fixture.log_names();
    let snapshot = fixture.path(SNAPSHOT);
    fixture.put_file(&snapshot, &whole(Format::Rdb, 1));
    for _ in 0..2 {
        fixture.reopen();
        let Err(PersistError::NoManifest(folder, name)) = fixture.backend.find_files() else {
            panic!("it is not to begin anew");
        };
        assert_eq!(folder, fixture.path(FOLDER));
        assert!(names.contains(&name));
        assert!(fixture.start_live(9).is_err());
        assert_eq!(fixture.log_names(), names, "nothing has changed");
    }
}

pub(super) fn a_broken_manifest_is_refused<P: TestFolder>(fixture: &mut Fixture<P>) {
    plant_log(fixture);
    let path = fixture.log_path(&manifest_name());
    let long = format!("# {}\n", "x".repeat(100)).repeat(20_000);
    for text in ["", "file", "file a seq 0 type b\n", &long] {
        fixture.put_file(&path, text.as_bytes());
        fixture.reopen();
        match fixture.backend.find_files() {
            Err(PersistError::Manifest(found, flaw)) => {
                assert_eq!(found, path);
                assert!(!flaw.is_empty());
            }
            other => panic!("{other:?} of {text:.20}"),
        }
        assert!(fixture.start_live(9).is_err());
        assert_eq!(
            fixture.contents(&path).len(),
            text.len(),
            "nothing has changed"
        );
    }
}

pub(super) fn a_missing_file_is_refused<P: TestFolder>(fixture: &mut Fixture<P>) {
    plant_log(fixture);
    let path = fixture.log_path(&incr(4));
    fixture.disk.borrow_mut().remove(&path).unwrap();
    assert_eq!(
        fixture.backend.find_files(),
        Err(PersistError::Missing(path))
    );
}

pub(super) fn a_shortened_earlier_file_is_refused<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.start(Integrity::Whole).unwrap();
    fixture.append(3);
    let save = fixture.begin_save(SaveKind::Base).unwrap();
    fixture.abort_save(save);
    fixture.append(1);
    let path = fixture.log_path(&incr(1));
    let len = fixture.contents(&path).len() as u64;
    // Remove a complete record, so that the file does not look torn.
    fixture.put_file(&path, &records(1..=2));
    fixture.reopen();
    assert_eq!(
        fixture.backend.find_files(),
        Err(PersistError::Truncated(path, len))
    );
}

/// A process that crashes while it creates its log leaves files that are marked as not begun.
pub(super) fn a_log_whose_first_start_crashed_is_created_again<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    let snapshot = fixture.path(SNAPSHOT);
    fixture.put_file(&snapshot, &whole(Format::Rdb, 4));
    let files = [
        (manifest_name(), b"# This log has not begun.\n".to_vec()),
        (format!("{LOG}.1.base.rdb"), b"REDIS0".to_vec()),
        (incr(1), Vec::new()),
    ];
    for (name, bytes) in files {
        let path = fixture.log_path(&name);
        fixture.put_file(&path, &bytes);
    }
    fixture.start(Integrity::Whole).unwrap();
    assert_eq!(fixture.number, 4);
    fixture.append(1);
    assert_eq!(fixture.restart(), 5);
}

pub(super) fn a_torn_end_is_truncated_and_the_log_continues<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    for checksums in [false, true] {
        fixture.apply(|settings| settings.checksums = checksums);
        fixture.restart();
        fixture.append(3);
        let manifest = fixture.manifest();
        let last = manifest.lines().rfind(|line| line.starts_with("file "));
        let name = last.unwrap().split(' ').nth(1).unwrap();
        let path = fixture.log_path(name);
        let mut bytes = fixture.contents(&path);
        bytes.extend_from_slice(&record(99)[..20]);
        fixture.put_file(&path, &bytes);
        let number = fixture.number;
        assert_eq!(fixture.restart(), number);
        fixture.append(1);
        assert_eq!(fixture.restart(), number + 1);
    }
}

pub(super) fn a_changed_file_is_refused<P: TestFolder>(fixture: &mut Fixture<P>) {
    plant_log(fixture);
    fixture.backend.find_files().unwrap();
    let len = record(6).len() as u64;
    let begin = |fixture: &mut Fixture<P>, len| {
        let end = AofEnd {
            len,
            ..AofEnd::default()
        };
        let begin = dovetail_seam::persistence::AofStart::Loaded(end);
        fixture.begin_log(begin)
    };
    let path = fixture.log_path(&incr(5));
    assert_eq!(begin(fixture, len - 1), Err(PersistError::Changed(path)));
    fixture.backend.find_files().unwrap();
    let first = fixture.log_path(&incr(4));
    fixture.put_file(&first, &records(4..=4));
    assert_eq!(
        begin(fixture, len),
        Err(PersistError::Changed(first.clone()))
    );
    fixture.put_file(&first, &records(4..=5));
    fixture.backend.find_files().unwrap();
    assert_eq!(begin(fixture, len), Ok(()));
}

pub(super) fn a_manifest_without_increments_gets_one<P: TestFolder>(fixture: &mut Fixture<P>) {
    let base = fixture.log_path("a.aof");
    fixture.put_file(&base, &records(7..=7));
    let manifest = fixture.log_path(&manifest_name());
    fixture.put_file(&manifest, b"file a.aof seq 3 type b\n");
    fixture.apply(|settings| settings.checksums = true);
    fixture.start(Integrity::Whole).unwrap();
    fixture.append(1);
    let expected = format!("file a.aof seq 3 type b\nfile {} seq 1 type i\n", incr(1));
    assert_eq!(fixture.manifest(), expected);
    assert_eq!(fixture.restart(), 8);
}

pub(super) fn unfinished_files_are_removed<P: TestFolder>(fixture: &mut Fixture<P>) {
    plant_log(fixture);
    let leftovers = [
        format!("{LOG}.1.base.rdb"),
        format!("{LOG}.10.base.aof"),
        incr(2),
        format!("temp-{LOG}.manifest"),
        format!("temp-{LOG}.incr"),
        "old.rdb".to_owned(),
    ];
    for name in &leftovers {
        let path = fixture.log_path(name);
        fixture.put_file(&path, b"x");
    }
    let empty = fixture.log_path(&incr(8));
    fixture.put_file(&empty, b"");
    // Files that no server writes must stay.
    let others = [
        format!("{LOG}.x"),
        "other.aof.1.incr.aof".to_owned(),
        format!("{LOG}.12.base.aof"),
        incr(6),
    ];
    for name in &others {
        let path = fixture.log_path(name);
        fixture.put_file(&path, b"x");
    }
    let rewrite = fixture.path("temp-rewriteaof-bg-4294967001.aof");
    fixture.put_file(&rewrite, b"x");
    let path = fixture.log_path(&manifest_name());
    let mut manifest = fixture.contents(&path);
    manifest.extend_from_slice(b"file old.rdb seq 1 type h\n");
    fixture.put_file(&path, &manifest);
    let stored = fixture.start(Integrity::Whole).unwrap();
    assert_eq!(
        stored.notes.len(),
        1,
        "of the log that was being switched on"
    );
    assert_eq!(fixture.number, 6);
    let mut left = vec!["b.rdb".to_owned(), incr(4), incr(5), manifest_name()];
    left.extend(others);
    fixture.until_names(&left);
    let text = fixture.manifest();
    assert!(
        !text.contains("type h") && !text.contains("endoffset"),
        "{text}"
    );
    let folder = fixture.home();
    let mut wait = fixture.wait_until("the folder is empty");
    while !fixture.names(&folder).is_empty() {
        wait.step();
        fixture.test_folder.advance_background();
    }
    fixture.append(1);
    fixture.save(SaveKind::Base);
    let text = fixture.manifest();
    assert!(
        text.contains("seq 10 type b") && text.contains("seq 7 type i"),
        "{text}"
    );
}

/// Switches a log on with a dataset of 20.
pub(super) fn a_log_switched_on_at_runtime_counts_once_its_base_is_complete<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    for fsync in [Fsync::Always, Fsync::EverySec] {
        let folder = fixture.path(FOLDER);
        for name in fixture.log_names() {
            let path = folder.join(name);
            fixture.disk.borrow_mut().remove(&path).unwrap();
        }
        fixture.reopen();
        fixture.apply(|settings| settings.fsync = fsync);
        fixture.start_live(20).unwrap();
        let progress = fixture.advance();
        assert!(progress.needs_base && progress.failure.is_none());
        let save = fixture.begin_save(SaveKind::Base).unwrap();
        fixture.append(2);
        let end = fixture.end();
        fixture.until("the records are released", |now| now.released == end);
        assert_eq!(
            fixture.reached(),
            (22, 20),
            "written, but to nothing that counts"
        );
        assert_eq!(fixture.log_names(), [format!("temp-{LOG}.incr")]);
        fixture.write_save(&save, 20).unwrap();
        fixture.finish_save(save).unwrap();
        assert!(!fixture.advance().needs_base);
        fixture.append(1);
        assert_eq!(fixture.look().number, 23);
        fixture.until_names(&[incr(1), fixture.base(1), manifest_name()]);
        fixture.settle();
        assert_eq!(fixture.restart(), 23);
        fixture.reopen();
    }
}

pub(super) fn switching_a_log_on_can_be_repeated_after_a_failure<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    fixture.start_live(5).unwrap();
    for _ in 0..3 {
        fixture.append(1);
        let save = fixture.begin_save(SaveKind::Base).unwrap();
        fixture.append(1);
        fixture.abort_save(save);
        fixture.append(1);
        assert!(fixture.advance().needs_base);
    }
    let save = fixture.begin_save(SaveKind::Base).unwrap();
    let refused = fixture.finish_save(save);
    assert!(refused.is_err(), "there is no file");
    fixture.append(1);
    fixture.save(SaveKind::Base);
    fixture.append(1);
    assert_eq!(fixture.look().number, 16);
    fixture.until_names(&[incr(1), fixture.base(1), manifest_name()]);
}

pub(super) fn a_log_switched_on_at_runtime_replaces_an_older_one<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    plant_log(fixture);
    let before = fixture.manifest();
    fixture.start_live(40).unwrap();
    let save = fixture.begin_save(SaveKind::Base).unwrap();
    fixture.append(1);
    assert_eq!(fixture.manifest(), before);
    fixture.write_save(&save, 40).unwrap();
    fixture.finish_save(save).unwrap();
    fixture.append(1);
    let base = fixture.base(10);
    let after = format!(
        "file {base} seq 10 type b\nfile {} seq 6 type i\n#DT:own\n",
        incr(6)
    );
    assert_eq!(fixture.manifest(), after);
    assert_eq!(fixture.look().number, 42);
    fixture.until_names(&[base, incr(6), manifest_name()]);
}

pub(super) fn a_log_switched_off_before_its_base_is_complete_changes_nothing<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    let snapshot = fixture.path(SNAPSHOT);
    fixture.put_file(&snapshot, &whole(Format::Rdb, 3));
    fixture.start_live(5).unwrap();
    fixture.append(2);
    fixture.reopen();
    let stored = fixture.backend.find_files().unwrap();
    assert_eq!((stored.files.len(), stored.notes.len()), (1, 2));
    fixture.start_live(5).unwrap();
    fixture.append(2);
    fixture.close().unwrap();
    assert_eq!(fixture.log_names(), [""; 0]);
    assert_eq!(fixture.restart(), 3);
}

pub(super) fn a_running_log_can_be_read_again<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.start(Integrity::Whole).unwrap();
    fixture.append(3);
    let parts = fixture.backend.find_files().unwrap().files;
    assert_eq!(fixture.read(&parts, Integrity::Whole).number, 3);
    fixture.append(1);
    assert_eq!(fixture.look().number, 4);
    fixture.reopen();
    fixture.start_live(1).unwrap();
    assert_eq!(
        fixture.backend.find_files(),
        Err(PersistError::NoPersistence)
    );
}
