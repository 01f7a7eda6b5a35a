//! The files and settings of Dovetail's own persistence, without any errors.

use super::TestFolder;
use super::built_in::logs;
use super::fixture::{FOLDER, Fixture, Integrity, LOG, PID, SNAPSHOT};
use dovetail_base::Micros;
use dovetail_seam::disk::Open;
use dovetail_seam::persistence::{FileRole, Fsync, SaveKind, StoredFile};

pub(super) fn each_backend_offers_its_abilities<P: TestFolder>(fixture: &mut Fixture<P>) {
    let name = fixture.entry.name;
    assert_eq!(fixture.entry.writes_checkpoints, name == "checkpoint");
    assert_eq!(fixture.backend.log().is_some(), name != "rdb");

    fixture.start(Integrity::Whole).unwrap();
    if let Some(log) = fixture.backend.log() {
        assert!(log.backlog().is_some());
        assert!(log.backups().is_some());
    }
}

/// A backend without a log can write one, which is used once the log is switched on.
pub(super) fn a_base_written_without_a_log_can_be_used_as_a_log<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    fixture.start(Integrity::Whole).unwrap();
    fixture.append(4);
    for seq in 1..4 {
        fixture.save(SaveKind::Base);
        if fixture.backend.log().is_some() {
            return;
        }
        let base = fixture.base(seq);
        assert_eq!(
            fixture.manifest(),
            format!("file {base} seq {seq} type b\n#DT:own\n")
        );
        fixture.until_names(&[base, format!("{LOG}.manifest")]);
    }
    let save = fixture.begin_save(SaveKind::Base).unwrap();
    fixture.write_save(&save, 5).unwrap();
    fixture.abort_save(save);
    assert_eq!(fixture.names(&fixture.home()), [""; 0]);
    assert_eq!(fixture.backend.find_files().unwrap().files, []);
    assert_eq!(fixture.backend.find_ignored().unwrap().len(), 1);
    for entry in logs() {
        fixture.entry = entry;
        assert_eq!(fixture.restart(), 4, "{}", entry.name);
    }
}

pub(super) fn an_aborted_snapshot_leaves_the_previous_one<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.start(Integrity::Whole).unwrap();
    fixture.save(SaveKind::Snapshot);
    let save = fixture.begin_save(SaveKind::Snapshot).unwrap();
    assert_eq!(save.sync_bytes, Some(1 << 20));
    let temporary = format!("temp-{SNAPSHOT}.{PID}.rdb");
    assert_eq!(save.temporary, fixture.path(&temporary));
    fixture.put_file(&save.temporary, b"half");
    fixture.abort_save(save);
    let folder = fixture.home();
    assert_eq!(fixture.names(&folder), [SNAPSHOT]);
}

pub(super) fn unfinished_snapshots_of_dead_processes_are_removed<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    let own = format!("temp-{SNAPSHOT}.{PID}.rdb");
    let alive = format!("temp-{SNAPSHOT}.{}.rdb", std::process::id());
    let dead = format!("temp-{SNAPSHOT}.4294967001.rdb");
    // In the form that Redis uses, from a process that has ended.
    let old = "temp-1700000000.4294967001.rdb";
    // The process ids of another container say nothing here.
    let of_others = ["temp-other.rdb.4294967001.rdb", "temp-other.rdb.77.rdb"];
    let names: [&str; 7] = [&own, &dead, old, "temp-.rdb", "temp-x1.rdb", "a", &alive];
    for name in names.into_iter().chain(of_others) {
        let path = fixture.path(name);
        fixture.put_file(&path, b"x");
    }
    fixture.start(Integrity::Whole).unwrap();
    let folder = fixture.home();
    assert!(
        !fixture.names(&folder).contains(&own),
        "its name is used again"
    );
    let is_removed = |name: &String| *name == dead || name == old;
    let mut wait = fixture.wait_until("the unfinished snapshots are removed");
    while fixture.names(&folder).iter().any(is_removed) {
        wait.step();
        fixture.test_folder.advance_background();
    }
    let names = fixture.names(&folder);
    let mut others = vec!["temp-.rdb", "temp-x1.rdb", "a"];
    others.extend(of_others);
    let processes = std::path::Path::new("/proc/self");
    if !fixture.names(processes).is_empty() {
        // Another running server may be writing the file.
        others.push(&alive);
    }
    for name in others {
        assert!(names.iter().any(|found| found == name), "{names:?}");
    }
}

/// The contract allows a delay here, but these backends have none.
pub(super) fn records_that_need_no_sync_are_released_at_once<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    for fsync in [Fsync::EverySec, Fsync::No] {
        fixture.apply(|settings| settings.fsync = fsync);
        fixture.restart();
        for count in 1..40 {
            fixture.append(count % 4);
            assert_eq!(fixture.reached().0, fixture.number);
        }
    }
}

pub(super) fn a_truncated_file_stays_truncated<P: TestFolder>(fixture: &mut Fixture<P>) {
    let path = fixture.path("a");
    fixture.put_file(&path, b"abcdef");
    let part = StoredFile {
        path: path.clone(),
        name: "a".to_owned(),
        role: FileRole::Increment,
        len: 6,
    };
    fixture.log().truncate_file(&part, 2).unwrap();
    assert_eq!(fixture.contents(&path), b"ab");
    let missing = StoredFile {
        path: fixture.path("b"),
        ..part
    };
    assert!(fixture.log().truncate_file(&missing, 0).is_err());
}

pub(super) fn the_longest_sync_that_replies_waited_for_is_reported_once<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    fixture.apply(|settings| settings.fsync = Fsync::Always);
    fixture.start(Integrity::Whole).unwrap();
    fixture.append(1);
    fixture.advance_time(30);
    let mut slowest = Micros(0);
    fixture.until("the sync is reported", |progress| {
        slowest = progress.slowest_sync;
        slowest > Micros(0)
    });
    assert!(slowest >= Micros::from_millis(30), "{slowest:?}");
    assert_eq!(fixture.advance().slowest_sync, Micros(0));
}

pub(super) fn a_new_base_replaces_the_older_files<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.start(Integrity::Whole).unwrap();
    fixture.append(5);
    let save = fixture.begin_save(SaveKind::Base).unwrap();
    assert_eq!((save.purpose, save.sync_bytes), (SaveKind::Base, None));
    assert_eq!(save.format, fixture.settings.base_format);
    // Another server may use the same folder, and have the same process id in another container.
    let own = format!("{FOLDER}.{LOG}.{PID}.aof");
    let temporary = fixture.path(&format!("temp-rewriteaof-{own}"));
    let target = fixture.path(&format!("temp-rewriteaof-bg-{own}"));
    assert_eq!((&save.temporary, &save.target), (&temporary, &target));
    let number = fixture.number;
    fixture.append(2);
    let first = fixture.base(1);
    let second = fixture.base(2);
    let len = fixture
        .contents(&fixture.log_path(&format!("{LOG}.1.incr.aof")))
        .len();
    let during = format!(
        "file {first} seq 1 type b\nfile {LOG}.1.incr.aof seq 1 type i bytes {len}\n\
         file {LOG}.2.incr.aof seq 2 type i\n#DT:own\n"
    );
    assert_eq!(fixture.manifest(), during);
    assert_eq!(fixture.look().number, 7);
    fixture.write_save(&save, number).unwrap();
    fixture.append(1);
    fixture.finish_save(save).unwrap();
    fixture.append(1);
    let after =
        format!("file {second} seq 2 type b\nfile {LOG}.2.incr.aof seq 2 type i\n#DT:own\n");
    assert_eq!(fixture.manifest(), after);
    assert_eq!(fixture.look().number, 9);
    let incr = format!("{LOG}.2.incr.aof");
    let manifest = format!("{LOG}.manifest");
    fixture.until_names(&[&incr, &second, &manifest]);
    fixture.settle();
    assert_eq!(fixture.restart(), 9);
}

pub(super) fn an_aborted_base_leaves_all_increments<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.start(Integrity::Whole).unwrap();
    for round in 0..3 {
        fixture.append(2);
        let save = fixture.begin_save(SaveKind::Base).unwrap();
        fixture.append(1);
        match round {
            0 => fixture.put_file(&save.temporary, b"half"),
            1 => fixture.write_save(&save, 4).unwrap(),
            _ => {}
        }
        fixture.abort_save(save);
        assert_eq!(fixture.look().number, fixture.number);
    }
    let folder = fixture.home();
    assert_eq!(fixture.names(&folder), [""; 0]);
    let incrs = fixture.manifest().matches("type i").count();
    assert_eq!(incrs, 4);
    assert_eq!(fixture.restart(), 9);
    fixture.append(1);
    fixture.save(SaveKind::Base);
    assert_eq!(fixture.manifest().matches("file ").count(), 2);
    assert_eq!(fixture.look().number, 10);
}

pub(super) fn sizes_are_those_of_the_files<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.start(Integrity::Whole).unwrap();
    let check = |fixture: &mut Fixture<P>, has_grown: bool| {
        let progress = fixture.advance();
        let mut other = (fixture.entry.open)(fixture.disk.clone(), &fixture.settings);
        let parts = other.find_files().unwrap().files;
        assert_eq!(
            progress.size,
            parts.iter().map(|part| part.len).sum::<u64>()
        );
        assert_eq!(progress.base_size < progress.size, has_grown);
    };
    check(fixture, false);
    fixture.append(3);
    check(fixture, true);
    let save = fixture.begin_save(SaveKind::Base).unwrap();
    fixture.append(1);
    check(fixture, true);
    fixture.write_save(&save, 3).unwrap();
    fixture.finish_save(save).unwrap();
    // After a checkpoint, all that follows it counts as growth.
    let is_checkpoint = fixture.entry.writes_checkpoints;
    check(fixture, is_checkpoint);
    fixture.append(1);
    check(fixture, true);
    // Otherwise a server that restarts often would never rewrite its AOF.
    fixture.restart();
    check(fixture, true);
}

pub(super) fn replaced_files_are_kept_if_configured<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.apply(|settings| settings.keeps_replaced_files = true);
    fixture.start(Integrity::Whole).unwrap();
    fixture.append(1);
    fixture.save(SaveKind::Base);
    let replaced = |fixture: &mut Fixture<P>| fixture.manifest().matches(" type h").count();
    assert_eq!(
        (
            fixture.manifest().matches("file ").count(),
            replaced(fixture)
        ),
        (4, 2)
    );
    fixture.restart();
    fixture.append(1);
    fixture.save(SaveKind::Base);
    for _ in 0..10 {
        fixture.test_folder.advance_background();
    }
    assert_eq!(
        (fixture.log_names().len(), replaced(fixture)),
        (3 + 3 + 1, 4)
    );
    fixture.apply(|settings| settings.keeps_replaced_files = false);
    assert_eq!(replaced(fixture), 0);
    fixture.restart();
    let base = fixture.base(3);
    let incr = format!("{LOG}.3.incr.aof");
    fixture.until_names(&[&incr, &base, &format!("{LOG}.manifest")]);
}

pub(super) fn settings_can_change_while_the_log_runs<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.start(Integrity::Whole).unwrap();
    fixture.append(3);
    let dir = fixture.settings.dir.clone();
    let elsewhere = fixture.path("elsewhere");
    fixture.disk.borrow_mut().make_folder(&elsewhere).unwrap();
    fixture.apply(|settings| {
        settings.dir = elsewhere.clone();
        settings.log = "other.aof".to_owned();
        settings.fsync = Fsync::Always;
    });
    let end = fixture.released;
    fixture.until("what was not synced is", |now| now.durable_offset >= end);
    fixture.append(1);
    fixture.save(SaveKind::Base);
    fixture.save(SaveKind::Snapshot);
    assert_eq!(fixture.names(&elsewhere), [SNAPSHOT]);
    fixture.apply(|settings| {
        settings.dir = dir;
        settings.log = LOG.to_owned();
        settings.fsync = Fsync::No;
    });
    fixture.append(1);
    assert_eq!(fixture.reached().0, 5);
    assert_eq!(fixture.look().number, 5);
}

pub(super) fn times_are_annotated_once_a_second<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.apply(|settings| {
        settings.timestamps = true;
        settings.fsync = Fsync::No;
    });
    fixture.start(Integrity::Whole).unwrap();
    for _ in 0..10 {
        fixture.append(2);
        fixture.advance_time(250);
    }
    assert_eq!(fixture.look().times, 3);
    let save = fixture.begin_save(SaveKind::Base).unwrap();
    fixture.append(1);
    assert_eq!(fixture.look().times, 4, "each file has its own");
    fixture.abort_save(save);
    let path = fixture.log_path(&format!("{LOG}.1.incr.aof"));
    assert!(fixture.contents(&path).starts_with(b"#TS:1700000000\r\n*3"));
}

pub(super) fn checksums_continue_after_a_restart<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.apply(|settings| settings.checksums = true);
    fixture.start(Integrity::Whole).unwrap();
    fixture.append(2);
    fixture.append(1);
    assert_eq!(fixture.look().checksums, 2);
    fixture.restart();
    fixture.append(1);
    assert_eq!(fixture.look().checksums, 3);
    let path = fixture.log_path(&format!("{LOG}.1.incr.aof"));
    let opens = |bytes: &[u8]| String::from_utf8_lossy(bytes).matches("#DT:open").count();
    assert_eq!(opens(&fixture.contents(&path)), 0);
    fixture.apply(|settings| settings.checksums = false);
    fixture.append(2);
    fixture.restart();
    fixture.apply(|settings| settings.checksums = true);
    fixture.append(1);
    assert_eq!(fixture.look().checksums, 4);
    assert_eq!(opens(&fixture.contents(&path)), 1);
    fixture.save(SaveKind::Base);
    fixture.append(1);
    let found = fixture.look();
    assert_eq!((found.checksums, found.end.ends_with_checksum), (1, true));
    let folder = fixture.path(FOLDER);
    let file = fixture
        .disk
        .borrow_mut()
        .open(&folder.join(format!("{LOG}.2.incr.aof")), Open::Read);
    assert!(file.is_ok());
}
