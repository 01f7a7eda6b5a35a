//! The files and settings of Dovetail's own persistence, without any errors.

use super::TestFolder;
use super::built_in::logs;
use super::rig::{FOLDER, Integrity, LOG, PID, Rig, SNAPSHOT};
use dovetail_base::Micros;
use dovetail_seam::disk::Open;
use dovetail_seam::persistence::{FileRole, Format, Fsync, SaveKind, StoredFile};

pub(super) fn each_row_has_the_name_of_its_member<P: TestFolder>(rig: &mut Rig<P>) {
    assert_eq!(rig.member.name(), rig.entry.name);
    assert_eq!(rig.member.keeps_log(), rig.entry.name != "rdb");
    if !rig.member.keeps_log() {
        rig.start(Integrity::Whole).unwrap();
        let progress = rig.advance();
        assert_eq!(
            (progress.released, progress.durable_offset),
            (u64::MAX, u64::MAX)
        );
        return;
    }
    rig.apply(|settings| settings.base_format = Format::Commands);
    assert_eq!(rig.member.name(), "aof");
    rig.apply(|settings| settings.base_format = Format::Rdb);
    assert_eq!(rig.member.name(), "hybrid");
}

/// A member without a log can write one, which is used once the log is switched on.
pub(super) fn a_base_written_without_a_log_can_be_used_as_a_log<P: TestFolder>(rig: &mut Rig<P>) {
    rig.start(Integrity::Whole).unwrap();
    rig.append(4);
    for seq in 1..4 {
        rig.save(SaveKind::Base);
        if rig.member.keeps_log() {
            return;
        }
        let base = rig.base(seq);
        assert_eq!(rig.manifest(), format!("file {base} seq {seq} type b\n"));
        rig.until_names(&[base, format!("{LOG}.manifest")]);
    }
    let save = rig.begin_save(SaveKind::Base).unwrap();
    rig.write_save(&save, 5).unwrap();
    rig.abort_save(save);
    assert_eq!(rig.names(&rig.home()), [""; 0]);
    assert_eq!(rig.member.find_files().unwrap().notes.len(), 1);
    for entry in logs() {
        rig.entry = entry;
        assert_eq!(rig.restart(), 4, "{}", entry.name);
    }
}

pub(super) fn an_aborted_snapshot_leaves_the_previous_one<P: TestFolder>(rig: &mut Rig<P>) {
    rig.start(Integrity::Whole).unwrap();
    rig.save(SaveKind::Snapshot);
    let save = rig.begin_save(SaveKind::Snapshot).unwrap();
    assert_eq!(save.sync_bytes, Some(1 << 20));
    let temporary = format!("temp-{SNAPSHOT}.{PID}.rdb");
    assert_eq!(save.temporary, rig.path(&temporary));
    rig.put_file(&save.temporary, b"half");
    rig.abort_save(save);
    let folder = rig.home();
    assert_eq!(rig.names(&folder), [SNAPSHOT]);
}

pub(super) fn unfinished_snapshots_of_dead_processes_are_removed<P: TestFolder>(rig: &mut Rig<P>) {
    let own = format!("temp-{SNAPSHOT}.{PID}.rdb");
    let alive = format!("temp-{SNAPSHOT}.{}.rdb", std::process::id());
    let dead = format!("temp-{SNAPSHOT}.4294967001.rdb");
    // In the form that Redis uses, from a process that has ended.
    let old = "temp-1700000000.4294967001.rdb";
    // The process ids of another container say nothing here.
    let of_others = ["temp-other.rdb.4294967001.rdb", "temp-other.rdb.77.rdb"];
    let names: [&str; 7] = [&own, &dead, old, "temp-.rdb", "temp-x1.rdb", "a", &alive];
    for name in names.into_iter().chain(of_others) {
        let path = rig.path(name);
        rig.put_file(&path, b"x");
    }
    rig.start(Integrity::Whole).unwrap();
    let folder = rig.home();
    assert!(!rig.names(&folder).contains(&own), "its name is used again");
    let is_removed = |name: &String| *name == dead || name == old;
    while rig.names(&folder).iter().any(is_removed) {
        rig.test_folder.advance_background();
    }
    let names = rig.names(&folder);
    let mut others = vec!["temp-.rdb", "temp-x1.rdb", "a"];
    others.extend(of_others);
    let processes = std::path::Path::new("/proc/self");
    if !rig.names(processes).is_empty() {
        // Another running server may be writing the file.
        others.push(&alive);
    }
    for name in others {
        assert!(names.iter().any(|found| found == name), "{names:?}");
    }
}

pub(super) fn a_truncated_file_stays_truncated<P: TestFolder>(rig: &mut Rig<P>) {
    let path = rig.path("a");
    rig.put_file(&path, b"abcdef");
    let part = StoredFile {
        path: path.clone(),
        name: "a".to_owned(),
        role: FileRole::Increment,
        len: 6,
    };
    rig.member.truncate_file(&part, 2).unwrap();
    assert_eq!(rig.contents(&path), b"ab");
    let missing = StoredFile {
        path: rig.path("b"),
        ..part
    };
    assert!(rig.member.truncate_file(&missing, 0).is_err());
}

pub(super) fn the_longest_sync_that_replies_waited_for_is_reported_once<P: TestFolder>(
    rig: &mut Rig<P>,
) {
    rig.apply(|settings| settings.fsync = Fsync::Always);
    rig.start(Integrity::Whole).unwrap();
    rig.append(1);
    rig.advance_time(30);
    let mut slowest = Micros(0);
    rig.until("the sync is reported", |progress| {
        slowest = progress.slowest_sync;
        slowest > Micros(0)
    });
    assert!(slowest >= Micros::from_millis(30), "{slowest:?}");
    assert_eq!(rig.advance().slowest_sync, Micros(0));
}

pub(super) fn a_new_base_replaces_the_older_files<P: TestFolder>(rig: &mut Rig<P>) {
    rig.start(Integrity::Whole).unwrap();
    rig.append(5);
    let save = rig.begin_save(SaveKind::Base).unwrap();
    assert_eq!((save.purpose, save.sync_bytes), (SaveKind::Base, None));
    assert_eq!(save.format, rig.settings.base_format);
    // Another server may use the same folder, and have the same process id in another container.
    let own = format!("{FOLDER}.{LOG}.{PID}.aof");
    let temporary = rig.path(&format!("temp-rewriteaof-{own}"));
    let target = rig.path(&format!("temp-rewriteaof-bg-{own}"));
    assert_eq!((&save.temporary, &save.target), (&temporary, &target));
    let number = rig.number;
    rig.append(2);
    let first = rig.base(1);
    let second = rig.base(2);
    let len = rig
        .contents(&rig.log_path(&format!("{LOG}.1.incr.aof")))
        .len();
    let during = format!(
        "file {first} seq 1 type b\nfile {LOG}.1.incr.aof seq 1 type i bytes {len}\n\
         file {LOG}.2.incr.aof seq 2 type i\n"
    );
    assert_eq!(rig.manifest(), during);
    assert_eq!(rig.look().number, 7);
    rig.write_save(&save, number).unwrap();
    rig.append(1);
    rig.finish_save(save).unwrap();
    rig.append(1);
    let after = format!("file {second} seq 2 type b\nfile {LOG}.2.incr.aof seq 2 type i\n");
    assert_eq!(rig.manifest(), after);
    assert_eq!(rig.look().number, 9);
    let incr = format!("{LOG}.2.incr.aof");
    let manifest = format!("{LOG}.manifest");
    rig.until_names(&[&incr, &second, &manifest]);
    rig.settle();
    assert_eq!(rig.restart(), 9);
}

pub(super) fn an_aborted_base_leaves_all_increments<P: TestFolder>(rig: &mut Rig<P>) {
    rig.start(Integrity::Whole).unwrap();
    for round in 0..3 {
        rig.append(2);
        let save = rig.begin_save(SaveKind::Base).unwrap();
        rig.append(1);
        match round {
            0 => rig.put_file(&save.temporary, b"half"),
            1 => rig.write_save(&save, 4).unwrap(),
            _ => {}
        }
        rig.abort_save(save);
        assert_eq!(rig.look().number, rig.number);
    }
    let folder = rig.home();
    assert_eq!(rig.names(&folder), [""; 0]);
    let incrs = rig.manifest().matches("type i").count();
    assert_eq!(incrs, 4);
    assert_eq!(rig.restart(), 9);
    rig.append(1);
    rig.save(SaveKind::Base);
    assert_eq!(rig.manifest().lines().count(), 2);
    assert_eq!(rig.look().number, 10);
}

pub(super) fn sizes_are_those_of_the_files<P: TestFolder>(rig: &mut Rig<P>) {
    rig.start(Integrity::Whole).unwrap();
    let check = |rig: &mut Rig<P>, has_grown: bool| {
        let progress = rig.advance();
        let mut other = (rig.entry.open)(rig.disk.clone(), &rig.settings);
        let parts = other.find_files().unwrap().files;
        assert_eq!(
            progress.size,
            parts.iter().map(|part| part.len).sum::<u64>()
        );
        assert_eq!(progress.base_size < progress.size, has_grown);
    };
    check(rig, false);
    rig.append(3);
    check(rig, true);
    let save = rig.begin_save(SaveKind::Base).unwrap();
    rig.append(1);
    check(rig, true);
    rig.write_save(&save, 3).unwrap();
    rig.finish_save(save).unwrap();
    check(rig, false);
    rig.append(1);
    check(rig, true);
    rig.restart();
    check(rig, false);
}

pub(super) fn replaced_files_are_kept_if_configured<P: TestFolder>(rig: &mut Rig<P>) {
    rig.apply(|settings| settings.keeps_history = true);
    rig.start(Integrity::Whole).unwrap();
    rig.append(1);
    rig.save(SaveKind::Base);
    let replaced = |rig: &mut Rig<P>| rig.manifest().matches(" type h").count();
    assert_eq!((rig.manifest().lines().count(), replaced(rig)), (4, 2));
    rig.restart();
    rig.append(1);
    rig.save(SaveKind::Base);
    for _ in 0..10 {
        rig.test_folder.advance_background();
    }
    assert_eq!((rig.log_names().len(), replaced(rig)), (3 + 3 + 1, 4));
    rig.apply(|settings| settings.keeps_history = false);
    assert_eq!(replaced(rig), 0);
    rig.restart();
    let base = rig.base(3);
    let incr = format!("{LOG}.3.incr.aof");
    rig.until_names(&[&incr, &base, &format!("{LOG}.manifest")]);
}

pub(super) fn settings_can_change_while_the_log_runs<P: TestFolder>(rig: &mut Rig<P>) {
    rig.start(Integrity::Whole).unwrap();
    rig.append(3);
    let dir = rig.settings.dir.clone();
    let elsewhere = rig.path("elsewhere");
    rig.disk.borrow_mut().make_folder(&elsewhere).unwrap();
    rig.apply(|settings| {
        settings.dir = elsewhere.clone();
        settings.log = "other.aof".to_owned();
        settings.fsync = Fsync::Always;
    });
    let end = rig.released;
    rig.until("what was not synced is", |now| now.durable_offset >= end);
    rig.append(1);
    rig.save(SaveKind::Base);
    rig.save(SaveKind::Snapshot);
    assert_eq!(rig.names(&elsewhere), [SNAPSHOT]);
    rig.apply(|settings| {
        settings.dir = dir;
        settings.log = LOG.to_owned();
        settings.fsync = Fsync::No;
    });
    rig.append(1);
    assert_eq!(rig.reached().0, 5);
    assert_eq!(rig.look().number, 5);
}

pub(super) fn times_are_annotated_once_a_second<P: TestFolder>(rig: &mut Rig<P>) {
    rig.apply(|settings| {
        settings.timestamps = true;
        settings.fsync = Fsync::No;
    });
    rig.start(Integrity::Whole).unwrap();
    for _ in 0..10 {
        rig.append(2);
        rig.advance_time(250);
    }
    assert_eq!(rig.look().times, 3);
    let save = rig.begin_save(SaveKind::Base).unwrap();
    rig.append(1);
    assert_eq!(rig.look().times, 4, "each file has its own");
    rig.abort_save(save);
    let path = rig.log_path(&format!("{LOG}.1.incr.aof"));
    assert!(rig.contents(&path).starts_with(b"#TS:1700000000\r\n*3"));
}

pub(super) fn seals_continue_after_a_restart<P: TestFolder>(rig: &mut Rig<P>) {
    rig.apply(|settings| settings.checksums = true);
    rig.start(Integrity::Whole).unwrap();
    rig.append(2);
    rig.append(1);
    assert_eq!(rig.look().seals, 2);
    rig.restart();
    rig.append(1);
    assert_eq!(rig.look().seals, 3);
    let path = rig.log_path(&format!("{LOG}.1.incr.aof"));
    let opens = |bytes: &[u8]| String::from_utf8_lossy(bytes).matches("#DT:open").count();
    assert_eq!(opens(&rig.contents(&path)), 0);
    rig.apply(|settings| settings.checksums = false);
    rig.append(2);
    rig.restart();
    rig.apply(|settings| settings.checksums = true);
    rig.append(1);
    assert_eq!(rig.look().seals, 4);
    assert_eq!(opens(&rig.contents(&path)), 1);
    rig.save(SaveKind::Base);
    rig.append(1);
    let found = rig.look();
    assert_eq!((found.seals, found.end.is_sealed), (1, true));
    let folder = rig.path(FOLDER);
    let file = rig
        .disk
        .borrow_mut()
        .open(&folder.join(format!("{LOG}.2.incr.aof")), Open::Read);
    assert!(file.is_ok());
}
