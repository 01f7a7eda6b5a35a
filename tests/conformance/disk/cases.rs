//! The rules of the `Disk` trait, one case each.

use super::{Rig, TestFolder, WakeCounter};
use dovetail_seam::disk::{Disk, FileId, Open, Sync};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

pub(super) fn written_bytes_are_read_in_order<P: TestFolder>(rig: &mut Rig<P>) {
    let bytes: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
    let file = rig.open("a", Open::Create);
    for piece in bytes.chunks(777) {
        rig.write(file, piece);
    }
    assert_eq!(rig.disk().len(file), Ok(bytes.len() as u64));
    let mut whole = vec![0; bytes.len() + 1];
    assert_eq!(rig.disk().read(file, 0, &mut whole), Ok(bytes.len()));
    assert!(whole[..bytes.len()] == bytes);
}

pub(super) fn a_file_opened_for_writing_can_be_read<P: TestFolder>(rig: &mut Rig<P>) {
    for how in [Open::CreateNew, Open::Append, Open::Create] {
        let file = rig.open("a", how);
        let before = rig.disk().len(file).unwrap();
        rig.write(file, b"xyz");
        let mut into = [0; 3];
        assert_eq!(rig.disk().read(file, before, &mut into), Ok(3));
        assert_eq!(&into, b"xyz");
        rig.disk().close(file);
    }
}

pub(super) fn every_open_mode_works_as_documented<P: TestFolder>(rig: &mut Rig<P>) {
    let path = rig.path("a");
    for how in [Open::Read, Open::Append] {
        let error = rig.disk().open(&path, how).unwrap_err();
        assert_eq!(error.cause.errno, libc::ENOENT);
    }
    let file = rig.open("a", Open::CreateNew);
    rig.write(file, b"old");
    let error = rig.disk().open(&path, Open::CreateNew).unwrap_err();
    assert_eq!(error.cause.errno, libc::EEXIST);
    assert_eq!(rig.contents("a"), b"old");
    rig.open("a", Open::Create);
    assert_eq!(rig.contents("a"), b"");
    let nowhere = rig.path("no/a");
    let error = rig.disk().open(&nowhere, Open::Create).unwrap_err();
    assert_eq!(error.cause.errno, libc::ENOENT);
}

pub(super) fn a_file_opened_for_reading_cannot_be_written<P: TestFolder>(rig: &mut Rig<P>) {
    rig.create("a", b"abc");
    let file = rig.open("a", Open::Read);
    assert!(rig.disk().write(file, b"x").is_err());
    assert!(rig.disk().truncate(file, 0).is_err());
    assert_eq!(rig.contents("a"), b"abc");
}

pub(super) fn appending_continues_at_the_end_of_the_file<P: TestFolder>(rig: &mut Rig<P>) {
    let file = rig.create("a", b"abc");
    rig.disk().close(file);
    let file = rig.open("a", Open::Append);
    rig.write(file, b"def");
    assert_eq!(rig.contents("a"), b"abcdef");
}

pub(super) fn writing_continues_at_the_new_end_after_truncate<P: TestFolder>(rig: &mut Rig<P>) {
    let file = rig.create("a", b"abcdef");
    rig.disk().truncate(file, 2).unwrap();
    assert_eq!(rig.disk().len(file), Ok(2));
    rig.write(file, b"X");
    assert_eq!(rig.contents("a"), b"abX");
    rig.disk().truncate(file, 0).unwrap();
    rig.write(file, b"Y");
    assert_eq!(rig.contents("a"), b"Y");
}

pub(super) fn two_appending_handles_do_not_overwrite_each_other<P: TestFolder>(rig: &mut Rig<P>) {
    let first = rig.create("a", b"1");
    let second = rig.open("a", Open::Append);
    rig.write(second, b"2");
    rig.write(first, b"3");
    rig.write(second, b"4");
    assert_eq!(rig.contents("a"), b"1234");
}

pub(super) fn reading_stops_at_the_end<P: TestFolder>(rig: &mut Rig<P>) {
    let file = rig.create("a", b"abc");
    let mut into = [b'-'; 4];
    assert_eq!(rig.disk().read(file, 2, &mut into), Ok(1));
    assert_eq!(&into, b"c---");
    assert_eq!(rig.disk().read(file, 3, &mut into), Ok(0));
    assert_eq!(rig.disk().read(file, 1 << 40, &mut into), Ok(0));
    assert_eq!(rig.disk().read(file, 0, &mut []), Ok(0));
}

pub(super) fn an_empty_write_writes_nothing<P: TestFolder>(rig: &mut Rig<P>) {
    let file = rig.create("a", b"");
    assert_eq!(rig.disk().write(file, b""), Ok(0));
    assert_eq!(rig.disk().len(file), Ok(0));
}

pub(super) fn the_next_process_finds_what_was_written<P: TestFolder>(rig: &mut Rig<P>) {
    rig.create("a", b"abc");
    rig.folder_on_disk.reopen();
    assert_eq!(rig.contents("a"), b"abc");
}

pub(super) fn calls_with_closed_files_fail<P: TestFolder>(rig: &mut Rig<P>) {
    let file = rig.create("a", b"abc");
    rig.disk().close(file);
    rig.disk().close(file);
    for file in [file, FileId(u64::MAX)] {
        let disk = rig.disk();
        assert_eq!(disk.len(file).unwrap_err().cause.errno, libc::EBADF);
        assert!(disk.write(file, b"x").is_err());
        assert!(disk.read(file, 0, &mut [0]).is_err());
        assert!(disk.truncate(file, 0).is_err());
        assert!(disk.sync(file, Sync::Data).is_err());
        assert!(disk.write_back(file).is_err());
    }
    assert_eq!(rig.contents("a"), b"abc");
}

pub(super) fn file_ids_are_never_reused<P: TestFolder>(rig: &mut Rig<P>) {
    let first = rig.create("a", b"");
    rig.disk().close(first);
    let second = rig.open("a", Open::Append);
    assert_ne!(first, second);
}

pub(super) fn renaming_replaces_an_existing_file<P: TestFolder>(rig: &mut Rig<P>) {
    rig.create("old", b"old");
    rig.create("new", b"new");
    let from = rig.path("new");
    let to = rig.path("old");
    rig.disk().rename(&from, &to).unwrap();
    assert_eq!(rig.names(), ["old"]);
    assert_eq!(rig.contents("old"), b"new");
    let error = rig.disk().rename(&from, &to).unwrap_err();
    assert_eq!(error.cause.errno, libc::ENOENT);
    assert_eq!(rig.contents("old"), b"new");
}

pub(super) fn an_open_file_stays_valid_after_a_rename<P: TestFolder>(rig: &mut Rig<P>) {
    let file = rig.create("a", b"1");
    let from = rig.path("a");
    let to = rig.path("b");
    rig.disk().rename(&from, &to).unwrap();
    let other = rig.create("a", b"x");
    rig.write(file, b"2");
    rig.write(other, b"y");
    assert_eq!(rig.contents("b"), b"12");
    assert_eq!(rig.contents("a"), b"xy");
}

pub(super) fn removing_a_file_keeps_open_handles_valid<P: TestFolder>(rig: &mut Rig<P>) {
    let file = rig.create("a", b"abc");
    let path = rig.path("a");
    rig.disk().remove(&path).unwrap();
    assert_eq!(rig.names(), [""; 0]);
    rig.write(file, b"def");
    assert_eq!(rig.read(file), b"abcdef");
    assert!(rig.disk().open(&path, Open::Read).is_err());
}

pub(super) fn removing_a_missing_file_fails<P: TestFolder>(rig: &mut Rig<P>) {
    let path = rig.path("a");
    let error = rig.disk().remove(&path).unwrap_err();
    assert_eq!((error.path, error.cause.errno), (path, libc::ENOENT));
}

pub(super) fn background_removals_free_the_name_at_once<P: TestFolder>(rig: &mut Rig<P>) {
    let file = rig.create("a", &[7; 100_000]);
    rig.create("b", b"");
    for name in ["a", "b", "never"] {
        let path = rig.path(name);
        rig.disk().start_removal(&path);
    }
    assert_eq!(rig.names(), [""; 0]);
    rig.create("b", b"another");
    for _ in 0..20 {
        rig.folder_on_disk.advance_background();
        assert_eq!(rig.contents("b"), b"another");
    }
    let path = rig.path("b");
    rig.disk().remove(&path).unwrap();
    // Closing the file after its removal frees its disk space.
    rig.disk().close(file);
    assert_eq!(rig.disk().take_finished_sync(), None);
}

pub(super) fn folders_cannot_be_opened_as_files<P: TestFolder>(rig: &mut Rig<P>) {
    let folder = rig.path("sub");
    rig.disk().make_folder(&folder).unwrap();
    for how in [Open::Read, Open::Append, Open::Create] {
        let error = rig.disk().open(&folder, how).unwrap_err();
        assert_eq!(error.cause.errno, libc::EISDIR, "{how:?}");
    }
    rig.disk().start_removal(&folder);
    rig.create("sub/a", b"still there");
}

pub(super) fn creating_an_existing_folder_is_harmless<P: TestFolder>(rig: &mut Rig<P>) {
    let folder = rig.path("sub");
    assert_eq!(rig.disk().file_names(&folder), Ok(Vec::new()));
    rig.disk().make_folder(&folder).unwrap();
    rig.disk().make_folder(&folder).unwrap();
    rig.create("sub/a", b"x");
    rig.disk().make_folder(&folder).unwrap();
    assert_eq!(rig.contents("sub/a"), b"x");
    rig.create("file", b"");
    for taken in ["file", "none/sub"] {
        let path = rig.path(taken);
        assert!(rig.disk().make_folder(&path).is_err(), "{taken}");
    }
}

pub(super) fn only_files_are_listed<P: TestFolder>(rig: &mut Rig<P>) {
    let folder = rig.path("sub");
    rig.disk().make_folder(&folder).unwrap();
    rig.create("b", b"");
    rig.create("sub/c", b"");
    rig.create("a", b"");
    assert_eq!(rig.names(), ["a", "b"]);
    let file = rig.path("a");
    assert!(rig.disk().file_names(&file).is_err());
}

pub(super) fn syncing_succeeds<P: TestFolder>(rig: &mut Rig<P>) {
    let file = rig.create("a", b"abc");
    rig.disk().write_back(file).unwrap();
    rig.disk().sync(file, Sync::Data).unwrap();
    rig.disk().sync(file, Sync::All).unwrap();
    let folder = rig.folder_on_disk.folder().to_path_buf();
    rig.disk().sync_folder(&folder).unwrap();
    let missing = rig.path("no");
    assert!(rig.disk().sync_folder(&missing).is_err());
    assert_eq!(rig.disk().take_finished_sync(), None);
}

pub(super) fn a_background_sync_reports_the_length_at_its_start<P: TestFolder>(rig: &mut Rig<P>) {
    let file = rig.create("a", b"abc");
    rig.disk().start_sync(file, Sync::Data);
    rig.write(file, b"def");
    let end = rig.synced();
    assert_eq!((end.file, end.len, end.result), (file, 3, Ok(())));
    rig.disk().start_sync(file, Sync::All);
    assert_eq!(rig.synced().len, 6);
    assert_eq!(rig.disk().take_finished_sync(), None);
}

pub(super) fn sync_requests_during_a_sync_are_merged_into_one<P: TestFolder>(rig: &mut Rig<P>) {
    const REQUESTS: u64 = 200;
    let file = rig.create("a", b"");
    for _ in 0..REQUESTS {
        rig.write(file, b"x");
        rig.disk().start_sync(file, Sync::Data);
    }
    let mut ends = Vec::new();
    while ends.last() != Some(&REQUESTS) {
        ends.push(rig.synced().len);
    }
    assert!(
        ends.is_sorted_by(|earlier, later| earlier < later),
        "{ends:?}"
    );
    assert_eq!(rig.disk().take_finished_sync(), None);
}

pub(super) fn a_sync_of_a_closed_file_is_still_reported<P: TestFolder>(rig: &mut Rig<P>) {
    let file = rig.create("a", b"abc");
    rig.disk().start_sync(file, Sync::Data);
    rig.disk().start_sync(file, Sync::Data);
    rig.disk().close(file);
    for _ in 0..2 {
        let end = rig.synced();
        assert_eq!((end.file, end.len, end.result), (file, 3, Ok(())));
    }
}

pub(super) fn syncs_of_several_files_all_end<P: TestFolder>(rig: &mut Rig<P>) {
    let files: Vec<_> = (0..5_usize)
        .map(|index| rig.create(&index.to_string(), &vec![0; index]))
        .collect();
    for file in &files {
        rig.disk().start_sync(*file, Sync::Data);
    }
    let mut ends: Vec<_> = files.iter().map(|_| rig.synced()).collect();
    ends.sort_by_key(|end| end.file);
    let found: Vec<_> = ends.iter().map(|end| (end.file, end.len)).collect();
    let expected: Vec<_> = files.into_iter().zip(0..).collect();
    assert_eq!(found, expected);
}

pub(super) fn a_sync_of_a_closed_file_id_is_reported_as_failed<P: TestFolder>(rig: &mut Rig<P>) {
    let file = rig.create("a", b"abc");
    rig.disk().close(file);
    rig.disk().start_sync(file, Sync::Data);
    let end = rig.synced();
    assert_eq!(end.file, file);
    assert_eq!(end.result.unwrap_err().errno, libc::EBADF);
}

pub(super) fn every_finished_sync_wakes_the_loop<P: TestFolder>(rig: &mut Rig<P>) {
    let rings = Arc::new(WakeCounter::default());
    rig.folder_on_disk.set_wake(Arc::clone(&rings) as _);
    let file = rig.create("a", b"abc");
    for count in 1..4 {
        rig.disk().start_sync(file, Sync::Data);
        let heard = || rings.0.load(Ordering::SeqCst);
        rig.until("the bell has rung", |_| heard() == count);
        assert!(
            rig.disk().take_finished_sync().is_some(),
            "a ring follows its end"
        );
    }
}

pub(super) fn jobs_run_in_order_and_wake_the_loop<P: TestFolder>(rig: &mut Rig<P>) {
    let rings = Arc::new(WakeCounter::default());
    rig.folder_on_disk.set_wake(Arc::clone(&rings) as _);
    let done = Arc::new(Mutex::new(Vec::new()));
    for number in 0..5 {
        let done = Arc::clone(&done);
        rig.disk()
            .start_job(Box::new(move || done.lock().unwrap().push(number)));
    }
    rig.disk().finish_jobs();
    assert_eq!(*done.lock().unwrap(), [0, 1, 2, 3, 4]);
    rig.until("each job has woken the loop", |_| {
        rings.0.load(Ordering::SeqCst) == 5
    });
}

pub(super) fn a_job_uses_the_same_files<P: TestFolder>(rig: &mut Rig<P>) {
    let first = rig.path("a");
    let second = rig.path("b");
    rig.create("a", b"abc");
    let mut disk = rig.disk().new_handle();
    rig.disk().start_job(Box::new(move || {
        disk.rename(&first, &second).unwrap();
        let file = disk.open(&second, Open::Append).unwrap();
        assert_eq!(disk.len(file), Ok(3));
        assert_eq!(disk.write(file, b"d"), Ok(1));
    }));
    rig.disk().finish_jobs();
    let file = rig.open("b", Open::Read);
    assert_eq!(rig.read(file), b"abcd");
}

pub(super) fn errors_name_the_file_and_the_call<P: TestFolder>(rig: &mut Rig<P>) {
    let path = rig.path("a");
    let error = rig.disk().open(&path, Open::Read).unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("{}: open: No such file or directory", path.display())
    );
}
