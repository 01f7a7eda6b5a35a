//! The rules of the `Disk` trait, one case each.

use super::{Fixture, TestFolder};
use crate::wait::Wait;
use dovetail_aof::footer::find_end;
use dovetail_seam::disk::{FileId, Open, Sync};
use std::io::Read as _;
use std::sync::{Arc, Mutex};

pub(super) fn written_bytes_are_read_in_order<P: TestFolder>(fixture: &mut Fixture<P>) {
    let bytes: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
    let file = fixture.open("a", Open::Create);
    for piece in bytes.chunks(777) {
        fixture.write(file, piece);
    }
    assert_eq!(fixture.disk().len(file), Ok(bytes.len() as u64));
    let mut whole = vec![0; bytes.len() + 1];
    assert_eq!(fixture.disk().read(file, 0, &mut whole), Ok(bytes.len()));
    assert!(whole[..bytes.len()] == bytes);
}

pub(super) fn a_file_opened_for_writing_can_be_read<P: TestFolder>(fixture: &mut Fixture<P>) {
    for how in [Open::CreateNew, Open::Append, Open::Create] {
        let file = fixture.open("a", how);
        let before = fixture.disk().len(file).unwrap();
        fixture.write(file, b"xyz");
        let mut into = [0; 3];
        assert_eq!(fixture.disk().read(file, before, &mut into), Ok(3));
        assert_eq!(&into, b"xyz");
        fixture.disk().close(file);
    }
}

pub(super) fn every_open_mode_works_as_documented<P: TestFolder>(fixture: &mut Fixture<P>) {
    let path = fixture.path("a");
    for how in [Open::Read, Open::Append] {
        let error = fixture.disk().open(&path, how).unwrap_err();
        assert_eq!(error.cause.errno, libc::ENOENT);
    }
    let file = fixture.open("a", Open::CreateNew);
    fixture.write(file, b"old");
    let error = fixture.disk().open(&path, Open::CreateNew).unwrap_err();
    assert_eq!(error.cause.errno, libc::EEXIST);
    assert_eq!(fixture.contents("a"), b"old");
    fixture.open("a", Open::Create);
    assert_eq!(fixture.contents("a"), b"");
    let nowhere = fixture.path("no/a");
    let error = fixture.disk().open(&nowhere, Open::Create).unwrap_err();
    assert_eq!(error.cause.errno, libc::ENOENT);
}

pub(super) fn a_file_opened_for_reading_cannot_be_written<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.create("a", b"abc");
    let file = fixture.open("a", Open::Read);
    assert!(fixture.disk().write(file, b"x").is_err());
    assert!(fixture.disk().truncate(file, 0).is_err());
    assert_eq!(fixture.contents("a"), b"abc");
}

pub(super) fn appending_continues_at_the_end_of_the_file<P: TestFolder>(fixture: &mut Fixture<P>) {
    let file = fixture.create("a", b"abc");
    fixture.disk().close(file);
    let file = fixture.open("a", Open::Append);
    fixture.write(file, b"def");
    assert_eq!(fixture.contents("a"), b"abcdef");
}

pub(super) fn writing_continues_at_the_new_end_after_truncate<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    let file = fixture.create("a", b"abcdef");
    fixture.disk().truncate(file, 2).unwrap();
    assert_eq!(fixture.disk().len(file), Ok(2));
    fixture.write(file, b"X");
    assert_eq!(fixture.contents("a"), b"abX");
    fixture.disk().truncate(file, 0).unwrap();
    fixture.write(file, b"Y");
    assert_eq!(fixture.contents("a"), b"Y");
}

pub(super) fn two_appending_handles_do_not_overwrite_each_other<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    let first = fixture.create("a", b"1");
    let second = fixture.open("a", Open::Append);
    fixture.write(second, b"2");
    fixture.write(first, b"3");
    fixture.write(second, b"4");
    assert_eq!(fixture.contents("a"), b"1234");
}

pub(super) fn reading_stops_at_the_end<P: TestFolder>(fixture: &mut Fixture<P>) {
    let file = fixture.create("a", b"abc");
    let mut into = [b'-'; 4];
    assert_eq!(fixture.disk().read(file, 2, &mut into), Ok(1));
    assert_eq!(&into, b"c---");
    assert_eq!(fixture.disk().read(file, 3, &mut into), Ok(0));
    assert_eq!(fixture.disk().read(file, 1 << 40, &mut into), Ok(0));
    assert_eq!(fixture.disk().read(file, 0, &mut []), Ok(0));
}

pub(super) fn an_empty_write_writes_nothing<P: TestFolder>(fixture: &mut Fixture<P>) {
    let file = fixture.create("a", b"");
    assert_eq!(fixture.disk().write(file, b""), Ok(0));
    assert_eq!(fixture.disk().len(file), Ok(0));
}

pub(super) fn the_next_process_finds_what_was_written<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.create("a", b"abc");
    fixture.folder_on_disk.reopen();
    assert_eq!(fixture.contents("a"), b"abc");
}

pub(super) fn calls_with_closed_files_fail<P: TestFolder>(fixture: &mut Fixture<P>) {
    let file = fixture.create("a", b"abc");
    fixture.disk().close(file);
    fixture.disk().close(file);
    for file in [file, FileId(u64::MAX)] {
        let disk = fixture.disk();
        assert_eq!(disk.len(file).unwrap_err().cause.errno, libc::EBADF);
        assert!(disk.write(file, b"x").is_err());
        assert!(disk.read(file, 0, &mut [0]).is_err());
        assert!(disk.truncate(file, 0).is_err());
        assert!(disk.sync(file, Sync::Data).is_err());
        assert!(disk.write_back(file).is_err());
    }
    assert_eq!(fixture.contents("a"), b"abc");
}

pub(super) fn file_ids_are_never_reused<P: TestFolder>(fixture: &mut Fixture<P>) {
    let first = fixture.create("a", b"");
    fixture.disk().close(first);
    let second = fixture.open("a", Open::Append);
    assert_ne!(first, second);
}

pub(super) fn renaming_replaces_an_existing_file<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.create("old", b"old");
    fixture.create("new", b"new");
    let from = fixture.path("new");
    let to = fixture.path("old");
    fixture.disk().rename(&from, &to).unwrap();
    assert_eq!(fixture.names(), ["old"]);
    assert_eq!(fixture.contents("old"), b"new");
    let error = fixture.disk().rename(&from, &to).unwrap_err();
    assert_eq!(error.cause.errno, libc::ENOENT);
    assert_eq!(fixture.contents("old"), b"new");
}

pub(super) fn an_open_file_stays_valid_after_a_rename<P: TestFolder>(fixture: &mut Fixture<P>) {
    let file = fixture.create("a", b"1");
    let from = fixture.path("a");
    let to = fixture.path("b");
    fixture.disk().rename(&from, &to).unwrap();
    let other = fixture.create("a", b"x");
    fixture.write(file, b"2");
    fixture.write(other, b"y");
    assert_eq!(fixture.contents("b"), b"12");
    assert_eq!(fixture.contents("a"), b"xy");
}

pub(super) fn removing_a_file_keeps_open_handles_valid<P: TestFolder>(fixture: &mut Fixture<P>) {
    let file = fixture.create("a", b"abc");
    let path = fixture.path("a");
    fixture.disk().remove(&path).unwrap();
    assert_eq!(fixture.names(), [""; 0]);
    fixture.write(file, b"def");
    assert_eq!(fixture.read(file), b"abcdef");
    assert!(fixture.disk().open(&path, Open::Read).is_err());
}

pub(super) fn removing_a_missing_file_fails<P: TestFolder>(fixture: &mut Fixture<P>) {
    let path = fixture.path("a");
    let error = fixture.disk().remove(&path).unwrap_err();
    assert_eq!((error.path, error.cause.errno), (path, libc::ENOENT));
}

pub(super) fn background_removals_free_the_name_at_once<P: TestFolder>(fixture: &mut Fixture<P>) {
    let file = fixture.create("a", &[7; 100_000]);
    fixture.create("b", b"");
    for name in ["a", "b", "never"] {
        let path = fixture.path(name);
        fixture.disk().start_removal(&path);
    }
    assert_eq!(fixture.names(), [""; 0]);
    fixture.create("b", b"another");
    for _ in 0..20 {
        fixture.folder_on_disk.advance_background();
        assert_eq!(fixture.contents("b"), b"another");
    }
    let path = fixture.path("b");
    fixture.disk().remove(&path).unwrap();
    // Closing the file after its removal frees its disk space.
    fixture.disk().close(file);
    assert_eq!(fixture.disk().take_finished_sync(), None);
}

pub(super) fn folders_cannot_be_opened_as_files<P: TestFolder>(fixture: &mut Fixture<P>) {
    let folder = fixture.path("sub");
    fixture.disk().make_folder(&folder).unwrap();
    for how in [Open::Read, Open::Append, Open::Create] {
        let error = fixture.disk().open(&folder, how).unwrap_err();
        assert_eq!(error.cause.errno, libc::EISDIR, "{how:?}");
    }
    fixture.disk().start_removal(&folder);
    fixture.create("sub/a", b"still there");
}

pub(super) fn creating_an_existing_folder_is_harmless<P: TestFolder>(fixture: &mut Fixture<P>) {
    let folder = fixture.path("sub");
    assert_eq!(fixture.disk().file_names(&folder), Ok(Vec::new()));
    fixture.disk().make_folder(&folder).unwrap();
    fixture.disk().make_folder(&folder).unwrap();
    fixture.create("sub/a", b"x");
    fixture.disk().make_folder(&folder).unwrap();
    assert_eq!(fixture.contents("sub/a"), b"x");
    fixture.create("file", b"");
    for taken in ["file", "none/sub"] {
        let path = fixture.path(taken);
        assert!(fixture.disk().make_folder(&path).is_err(), "{taken}");
    }
}

pub(super) fn only_files_are_listed<P: TestFolder>(fixture: &mut Fixture<P>) {
    let folder = fixture.path("sub");
    fixture.disk().make_folder(&folder).unwrap();
    fixture.create("b", b"");
    fixture.create("sub/c", b"");
    fixture.create("a", b"");
    assert_eq!(fixture.names(), ["a", "b"]);
    let file = fixture.path("a");
    assert!(fixture.disk().file_names(&file).is_err());
}

pub(super) fn syncing_succeeds<P: TestFolder>(fixture: &mut Fixture<P>) {
    let file = fixture.create("a", b"abc");
    fixture.disk().write_back(file).unwrap();
    fixture.disk().sync(file, Sync::Data).unwrap();
    fixture.disk().sync(file, Sync::All).unwrap();
    let folder = fixture.folder_on_disk.folder().to_path_buf();
    fixture.disk().sync_folder(&folder).unwrap();
    let missing = fixture.path("no");
    assert!(fixture.disk().sync_folder(&missing).is_err());
    assert_eq!(fixture.disk().take_finished_sync(), None);
}

pub(super) fn a_background_sync_reports_the_length_at_its_start<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    let file = fixture.create("a", b"abc");
    fixture.disk().start_sync(file, Sync::Data);
    fixture.write(file, b"def");
    let end = fixture.synced();
    assert_eq!((end.file, end.len, end.result), (file, 3, Ok(())));
    fixture.disk().start_sync(file, Sync::All);
    assert_eq!(fixture.synced().len, 6);
    assert_eq!(fixture.disk().take_finished_sync(), None);
}

pub(super) fn sync_requests_during_a_sync_are_merged_into_one<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    const REQUESTS: u64 = 200;
    let file = fixture.create("a", b"");
    for _ in 0..REQUESTS {
        fixture.write(file, b"x");
        fixture.disk().start_sync(file, Sync::Data);
    }
    let mut ends = Vec::new();
    let mut wait = Wait::until("a sync covers the last write").in_steps(REQUESTS);
    while ends.last() != Some(&REQUESTS) {
        wait.step();
        ends.push(fixture.synced().len);
    }
    assert!(
        ends.is_sorted_by(|earlier, later| earlier < later),
        "{ends:?}"
    );
    assert_eq!(fixture.disk().take_finished_sync(), None);
}

pub(super) fn a_sync_of_a_closed_file_is_still_reported<P: TestFolder>(fixture: &mut Fixture<P>) {
    let file = fixture.create("a", b"abc");
    fixture.disk().start_sync(file, Sync::Data);
    fixture.disk().start_sync(file, Sync::Data);
    fixture.disk().close(file);
    for _ in 0..2 {
        let end = fixture.synced();
        assert_eq!((end.file, end.len, end.result), (file, 3, Ok(())));
    }
}

pub(super) fn syncs_of_several_files_all_end<P: TestFolder>(fixture: &mut Fixture<P>) {
    let files: Vec<_> = (0..5_usize)
        .map(|index| fixture.create(&index.to_string(), &vec![0; index]))
        .collect();
    for file in &files {
        fixture.disk().start_sync(*file, Sync::Data);
    }
    let mut ends: Vec<_> = files.iter().map(|_| fixture.synced()).collect();
    ends.sort_by_key(|end| end.file);
    let found: Vec<_> = ends.iter().map(|end| (end.file, end.len)).collect();
    let expected: Vec<_> = files.into_iter().zip(0..).collect();
    assert_eq!(found, expected);
}

pub(super) fn a_sync_of_a_closed_file_id_is_reported_as_failed<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    let file = fixture.create("a", b"abc");
    fixture.disk().close(file);
    fixture.disk().start_sync(file, Sync::Data);
    let end = fixture.synced();
    assert_eq!(end.file, file);
    assert_eq!(end.result.unwrap_err().errno, libc::EBADF);
}

pub(super) fn every_finished_sync_wakes_the_loop<P: TestFolder>(fixture: &mut Fixture<P>) {
    let file = fixture.create("a", b"abc");
    for _ in 0..3 {
        fixture.disk().start_sync(file, Sync::Data);
        fixture.synced_after_wake();
    }
}

pub(super) fn deferred_writes_are_visible_at_once_and_survive_after_their_sync<P: TestFolder>(
    fixture: &mut Fixture<P>,
) {
    let file = fixture.create("a", b"before");
    let mut expected = b"before".to_vec();
    let key = fixture.disk().allow_footers(None);
    fixture.disk().defer_writes(file, true).unwrap();

    for piece in [&b"text"[..], &[0; 1500], b"zero at the end\0"] {
        fixture.write(file, piece);
        expected.extend(piece);
        assert_eq!(fixture.contents("a"), expected);

        fixture.disk().start_sync(file, Sync::Data);
        let end = fixture.synced_after_wake();
        assert_eq!((end.len, end.result), (expected.len() as u64, Ok(())));
    }

    fixture.folder_on_disk.reopen();
    let mut found = fixture.contents("a");
    let read = |at: u64, into: &mut [u8]| (&found[at.try_into().unwrap()..]).read_exact(into);
    if let Some(end) = find_end(found.len() as u64, key, read).unwrap() {
        found.truncate(end.later.start.try_into().unwrap());
    }
    assert_eq!(found, expected);
}

pub(super) fn deferred_writes_survive_once_deferring_ends<P: TestFolder>(fixture: &mut Fixture<P>) {
    let file = fixture.create("a", b"");
    fixture.disk().allow_footers(None);
    fixture.disk().defer_writes(file, true).unwrap();
    fixture.write(file, b"deferred");
    fixture.disk().defer_writes(file, false).unwrap();

    fixture.folder_on_disk.reopen();
    assert_eq!(fixture.contents("a"), b"deferred");
}

pub(super) fn jobs_run_in_order_and_wake_the_loop<P: TestFolder>(fixture: &mut Fixture<P>) {
    let rings = fixture.folder_on_disk.wakes();
    let done = Arc::new(Mutex::new(Vec::new()));
    for number in 0..5 {
        let done = Arc::clone(&done);
        fixture
            .disk()
            .start_job(Box::new(move || done.lock().unwrap().push(number)));
    }
    fixture.disk().finish_jobs();
    assert_eq!(*done.lock().unwrap(), [0, 1, 2, 3, 4]);
    fixture.until("each job has woken the loop", |_| rings.count() == 5);
}

pub(super) fn a_job_uses_the_same_files<P: TestFolder>(fixture: &mut Fixture<P>) {
    let first = fixture.path("a");
    let second = fixture.path("b");
    fixture.create("a", b"abc");
    let mut disk = fixture.disk().new_handle();
    fixture.disk().start_job(Box::new(move || {
        disk.rename(&first, &second).unwrap();
        let file = disk.open(&second, Open::Append).unwrap();
        assert_eq!(disk.len(file), Ok(3));
        assert_eq!(disk.write(file, b"d"), Ok(1));
    }));
    fixture.disk().finish_jobs();
    let file = fixture.open("b", Open::Read);
    assert_eq!(fixture.read(file), b"abcd");
}

pub(super) fn errors_name_the_file_and_the_call<P: TestFolder>(fixture: &mut Fixture<P>) {
    let path = fixture.path("a");
    let error = fixture.disk().open(&path, Open::Read).unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("{}: open: No such file or directory", path.display())
    );
}
