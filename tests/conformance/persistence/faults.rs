//! The behaviour of persistence backends on disk errors.

use super::SimulatedFolder;
use super::built_in::logs;
use super::fixture::{Fixture, Integrity, SNAPSHOT, whole};
use dovetail_base::Micros;
use dovetail_seam::error::ErrorKind;
use dovetail_seam::persistence::{
    AofEnd, AofFailure, AofStart, Format, Fsync, PersistError, Progress, SaveKind,
};
use dovetail_tests::sim::Call;
use std::task::Poll;

/// Runs a case for each backend with a log and each `appendfsync`.
fn each(name: &str, case: impl Fn(&mut Fixture<SimulatedFolder>, Fsync)) {
    for entry in logs() {
        for fsync in [Fsync::Always, Fsync::EverySec, Fsync::No] {
            let mut fixture = Fixture::new(entry, name);
            fixture.sim().set_short_writes(0);
            fixture.apply(|settings| settings.fsync = fsync);
            case(&mut fixture, fsync);
        }
    }
}

fn started(name: &str, case: impl Fn(&mut Fixture<SimulatedFolder>, Fsync)) {
    each(name, |fixture, fsync| {
        fixture.start(Integrity::Whole).unwrap();
        fixture.append(2);
        fixture.sim().finish();
        fixture.advance();
        case(fixture, fsync);
    });
}

/// Under `appendfsync always`, a change is written when the previous fsync and the pause after it have ended.
fn until_written(fixture: &mut Fixture<SimulatedFolder>) {
    fixture.sim().finish();
    fixture.advance();
    fixture.advance_time(10);
    fixture.until("all is written", |progress| progress.buffered == 0);
}

fn write_error(progress: &Progress) -> Option<i32> {
    match &progress.failure {
        Some(AofFailure::Write(error)) => Some(error.cause.errno),
        _ => None,
    }
}

fn sync_error(progress: &Progress) -> Option<i32> {
    match &progress.failure {
        Some(AofFailure::Sync(error)) => Some(error.cause.errno),
        _ => None,
    }
}

/// The number of used bytes on the disk.
fn used(fixture: &mut Fixture<SimulatedFolder>) -> u64 {
    let mut used = 0;
    for folder in [fixture.path(""), fixture.path("appendonlydir")] {
        for name in fixture.names(&folder) {
            used += fixture.sim().peek(&folder.join(name)).unwrap().len() as u64;
        }
    }
    used
}

#[test]
fn a_full_disk_delays_batches_until_there_is_space() {
    started("full", |fixture, _| {
        let room = used(fixture) + 100;
        fixture.sim().set_capacity(Some(room));
        for _ in 0..4 {
            fixture.append(2);
            fixture.sim().finish();
        }
        let progress = fixture.advance();
        assert_eq!(write_error(&progress), Some(libc::ENOSPC));
        assert!(!progress.needs_base && progress.buffered > 0);
        let (released, _) = fixture.reached();
        assert!(released < fixture.number);
        assert_eq!(fixture.look().cut, None, "no batch is there in part");
        assert_eq!(fixture.look().number, released);
        let refused = fixture.begin_save(SaveKind::Base);
        assert!(matches!(refused, Err(PersistError::Disk(_))));
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::NoSpace);
        fixture.sim().set_capacity(None);
        let due = fixture.advance().next_deadline.unwrap();
        assert!(due.minus(fixture.now.monotonic) <= Micros::from_millis(100));
        fixture.now.monotonic = due;
        let progress = fixture.advance();
        assert_eq!((progress.failure, progress.buffered), (None, 0));
        assert_eq!(fixture.look().number, 10);
        fixture.sim().finish();
        assert_eq!(fixture.reached().0, 10);
        fixture.append(1);
        assert_eq!(fixture.look().number, 11);
    });
}

#[test]
fn a_failed_write_is_repeated_only_after_a_pause() {
    started("again", |fixture, _| {
        fixture.sim().fail_often(Call::Write, 256, libc::EIO);
        fixture.append(1);
        let calls = fixture.sim().stats().calls;
        for _ in 0..5 {
            fixture.advance_time(19);
            assert_eq!(write_error(&fixture.advance()), Some(libc::EIO));
        }
        assert_eq!(fixture.sim().stats().calls, calls);
        fixture.advance_time(19);
        fixture.advance();
        assert!(fixture.sim().stats().calls > calls);
        fixture.sim().fail_often(Call::Write, 0, libc::EIO);
        fixture.append(1);
        assert_eq!(
            fixture.advance().failure,
            None,
            "a new batch is a good moment"
        );
        assert_eq!(fixture.look().number, 4);
    });
}

#[test]
fn a_partial_write_that_cannot_be_truncated_is_not_repeated() {
    started("twice", |fixture, _| {
        let room = used(fixture) + 10;
        fixture.sim().set_capacity(Some(room));
        fixture.sim().fail_often(Call::Truncate, 256, libc::EIO);
        fixture.append(1);
        fixture.append(1);
        assert!(write_error(&fixture.advance()).is_some());
        assert!(fixture.look().cut.is_some(), "a part of a batch is there");
        fixture.sim().set_capacity(Some(room + 10));
        fixture.append(1);
        fixture.sim().set_capacity(None);
        fixture.advance_time(100);
        assert_eq!(fixture.advance().failure, None);
        assert_eq!(fixture.look().number, 5);
        // The same again, but this time truncating succeeds later.
        let room = used(fixture) + 10;
        fixture.sim().set_capacity(Some(room));
        fixture.append(1);
        fixture.sim().fail_often(Call::Truncate, 0, libc::EIO);
        fixture.append(1);
        assert_eq!(fixture.look().cut, None);
        fixture.sim().set_capacity(None);
        fixture.append(1);
        fixture.until_released();
        assert_eq!(fixture.look().number, 8);
    });
}

#[test]
fn a_failed_sync_requests_a_new_base() {
    started("sync", |fixture, fsync| {
        if fsync == Fsync::No {
            return;
        }
        fixture.advance_time(2000);
        let before = fixture.reached().1;
        fixture.sim().fail_nth(Call::Sync, 1, libc::EIO);
        fixture.append(1);
        fixture.sim().finish();
        let progress = fixture.advance();
        assert_eq!(sync_error(&progress), Some(libc::EIO));
        assert!(progress.needs_base);
        // The file is never synced again, and no further record becomes durable.
        let syncs = fixture.sim().stats().syncs;
        for _ in 0..4 {
            fixture.advance_time(1500);
            fixture.append(1);
            fixture.sim().finish();
            assert!(sync_error(&fixture.advance()).is_some());
        }
        assert_eq!(fixture.sim().stats().syncs, syncs);
        let (released, durable) = fixture.reached();
        assert_eq!(durable, before);
        let expected = if fsync == Fsync::Always {
            before
        } else {
            fixture.number
        };
        assert_eq!(released, expected);
        assert!(fixture.close().is_err(), "something may be lost");

        let save = fixture.begin_save(SaveKind::Base).unwrap();
        let number = fixture.number;
        fixture.append(2);
        fixture.sim().finish();
        assert!(
            sync_error(&fixture.advance()).is_some(),
            "a base that is begun is none"
        );
        // New records are in a file that would not be loaded, so their replies must wait.
        assert_eq!(fixture.look().number, number);
        assert_eq!(fixture.reached(), (expected, before));
        fixture.write_save(&save, number).unwrap();
        fixture.finish_save(save).unwrap();
        let progress = fixture.advance();
        assert_eq!((progress.failure, progress.needs_base), (None, false));
        fixture.advance_time(2000);
        fixture.advance();
        fixture.sim().finish();
        assert_eq!(fixture.reached(), (number + 2, number + 2));
        fixture.sim().crash_power();
        assert_eq!(fixture.restart(), number + 2);
    });
}

#[test]
fn records_after_a_failed_sync_are_released_only_with_a_new_base() {
    started("apart", |fixture, _| {
        // This fails the sync of the rotation.
        fixture.sim().fail_nth(Call::Sync, 1, libc::EIO);
        for is_wanted in [false, false, true] {
            let save = fixture.begin_save(SaveKind::Base).unwrap();
            assert_eq!(sync_error(&fixture.advance()), Some(libc::EIO), "at once");
            let number = fixture.number;
            fixture.append(2);
            fixture.advance_time(2000);
            fixture.sim().finish();
            fixture.advance();
            fixture.sim().finish();
            let (released, durable) = fixture.reached();
            assert!(released <= 2 && durable <= released);
            assert_eq!(fixture.look().number, 2, "the process may be killed now");
            if !is_wanted {
                fixture.abort_save(save);
                continue;
            }
            fixture.write_save(&save, number).unwrap();
            fixture.finish_save(save).unwrap();
            assert_eq!(fixture.look().number, fixture.number);
        }
        fixture.sim().finish();
        fixture.advance();
        let number = fixture.number;
        let progress = fixture.advance();
        assert_eq!((progress.failure, progress.needs_base), (None, false));
        assert_eq!(fixture.reached().0, number);
        fixture.append(1);
        fixture.until_released();
        fixture.sim().crash_process();
        assert_eq!(fixture.restart(), number + 1);
    });
}

#[test]
fn a_sync_that_fails_after_a_rotation_still_counts() {
    started("late", |fixture, fsync| {
        if fsync == Fsync::No {
            return;
        }
        fixture.advance_time(2000);
        fixture.sim().set_sync_steps(50..=50);
        fixture.append(1);
        fixture.advance();
        let save = fixture.begin_save(SaveKind::Base).unwrap();
        fixture.append(1);
        assert!(fixture.reached().1 < 3, "one of two syncs is not enough");
        fixture.sim().fail_nth(Call::Sync, 1, libc::EIO);
        fixture.sim().finish();
        assert!(sync_error(&fixture.advance()).is_some());
        fixture.write_save(&save, 3).unwrap();
        fixture.finish_save(save).unwrap();
        assert_eq!(
            fixture.advance().failure,
            None,
            "this base has what it was about"
        );
        assert!(fixture.reached().1 >= 3);
    });
}

#[test]
fn the_event_loop_does_not_write_while_a_sync_runs() {
    for entry in logs() {
        let mut fixture = Fixture::<SimulatedFolder>::new(entry, "slow");
        fixture.start(Integrity::Whole).unwrap();
        fixture.sim().set_sync_steps(1000..=1000);
        fixture.sim().set_job_steps(1..=1);
        fixture.append(1);
        assert_eq!(fixture.advance().pending_syncs, 1);
        assert_eq!(fixture.reached().0, 1, "no sync was running");
        fixture.append(1);
        let progress = fixture.advance();
        assert!(progress.buffered > 0 && progress.failure.is_none());
        assert_eq!(progress.next_deadline, None, "the end of the job wakes");
        fixture.append(1);
        fixture.append(1);
        assert_eq!(fixture.reached().0, 1);
        fixture.advance_time(1500);
        fixture.sim().tick();
        assert_eq!(fixture.reached().0, 2, "the next job has the other batches");
        fixture.advance_time(500);
        fixture.sim().tick();
        let progress = fixture.advance();
        assert_eq!((progress.buffered, progress.delayed_fsyncs), (0, 1));
        assert_eq!(progress.longest_write_delay, Micros::from_secs(2));
        assert_eq!(fixture.reached().0, 4);
        assert_eq!(fixture.look().number, 4);
    }
}

#[test]
fn the_event_loop_does_not_wait_for_a_rewrite() {
    for entry in logs() {
        let mut fixture = Fixture::<SimulatedFolder>::new(entry, "aside");
        fixture.start(Integrity::Whole).unwrap();
        fixture.append(3);
        fixture.sim().set_job_steps(2..=2);
        let calls = fixture.sim().stats().calls;
        let save = fixture.begin_save(SaveKind::Base).unwrap();
        fixture.append(1);
        assert_eq!(
            fixture.sim().stats().calls,
            calls,
            "all calls are left to the job"
        );
        fixture.write_save(&save, 3).unwrap();
        let mut result = fixture.backend.finish_save(fixture.now, save);
        let mut ticks = 0;
        while result.is_pending() {
            assert!(ticks < 1000, "the save does not end");
            fixture.append(1);
            fixture.sim().tick();
            ticks += 1;
            result = fixture.backend.poll_save();
        }
        assert_eq!(result, Poll::Ready(Ok(())));
        assert!(ticks >= 2);
        fixture.sim().finish();
        fixture.settle();
        assert_eq!(fixture.look().number, 4 + ticks);
        assert_eq!(fixture.restart(), 4 + ticks);
    }
}

#[test]
fn a_save_can_follow_an_aborted_one_at_once() {
    for entry in logs() {
        let mut fixture = Fixture::<SimulatedFolder>::new(entry, "again");
        fixture.start(Integrity::Whole).unwrap();
        fixture.append(3);
        fixture.sim().set_job_steps(2..=2);
        for purpose in [SaveKind::Snapshot, SaveKind::Base] {
            let aborted = fixture.begin_save(purpose).unwrap();
            fixture.write_save(&aborted, 1).unwrap();
            fixture.abort_save(aborted);
            let save = fixture.begin_save(purpose).unwrap();
            fixture.write_save(&save, 3).unwrap();
            let target = save.target.clone();
            fixture.sim().tick();
            fixture.sim().tick();
            assert!(
                fixture.sim().peek(&target).is_some(),
                "{purpose:?} is removed"
            );
            fixture.finish_save(save).unwrap();
        }
    }
}

#[test]
fn changes_between_aborted_rewrites_reach_the_right_files() {
    started("between", |fixture, _| {
        fixture.apply(|settings| settings.checksums = true);
        fixture.sim().set_job_steps(2..=2);
        for _ in 0..3 {
            fixture.append(1);
            let aborted = fixture.begin_save(SaveKind::Base).unwrap();
            fixture.append(2);
            fixture.abort_save(aborted);
        }
        let save = fixture.begin_save(SaveKind::Base).unwrap();
        let number = fixture.number;
        fixture.append(1);
        fixture.write_save(&save, number).unwrap();
        fixture.finish_save(save).unwrap();
        fixture.close().unwrap();
        assert_eq!(fixture.manifest().matches("file ").count(), 2);
        assert_eq!(fixture.restart(), number + 1);
    });
}

#[test]
fn a_rewrite_that_is_aborted_at_its_end_does_not_take_the_next_base() {
    started("taken", |fixture, _| {
        let aborted = fixture.begin_save(SaveKind::Base).unwrap();
        fixture.write_save(&aborted, 2).unwrap();
        fixture.append(2);
        fixture.sim().set_job_steps(2..=2);
        let result = fixture.backend.finish_save(fixture.now, aborted.clone());
        assert_eq!(result, Poll::Pending);
        fixture.abort_save(aborted);
        let save = fixture.begin_save(SaveKind::Base).unwrap();
        fixture.write_save(&save, 4).unwrap();
        fixture.sim().finish();
        assert_eq!(fixture.look().number, 4);
        fixture.finish_save(save).unwrap();
        assert_eq!(fixture.restart(), 4);
    });
}

#[test]
fn a_batch_whose_job_has_failed_is_written_before_later_ones() {
    started("order", |fixture, _| {
        let save = fixture.begin_save(SaveKind::Snapshot).unwrap();
        fixture.sim().set_job_steps(1..=1);
        fixture.sim().fail_nth(Call::Write, 1, libc::EIO);
        fixture.append(1);
        fixture.append(2);
        fixture.until("all is written", |progress| progress.buffered == 0);
        assert_eq!(fixture.advance().failure, None);
        assert_eq!(fixture.look().number, 5);
        fixture.abort_save(save);
    });
}

#[test]
fn a_late_failure_to_prepare_a_base_is_reported_at_its_end() {
    for entry in logs() {
        let mut fixture = Fixture::<SimulatedFolder>::new(entry, "late");
        fixture.start(Integrity::Whole).unwrap();
        fixture.append(3);
        fixture.sim().set_job_steps(1..=1);
        fixture.sim().fail_nth(Call::Open, 1, libc::EACCES);
        let save = fixture.begin_save(SaveKind::Base).unwrap();
        fixture.sim().tick();
        fixture.write_save(&save, 3).unwrap();
        fixture.append(1);
        let refused = fixture.finish_save(save).unwrap_err().to_string();
        assert!(refused.contains("Permission denied"), "{refused}");
        fixture.sim().finish();
        fixture.settle();
        assert_eq!(fixture.restart(), 4, "the log continues as before");
    }
}

#[test]
fn no_appendfsync_on_rewrite_delays_syncs_during_a_save() {
    started("beside", |fixture, fsync| {
        fixture.apply(|settings| settings.no_fsync_on_rewrite = true);
        for purpose in [SaveKind::Snapshot, SaveKind::Base] {
            let save = fixture.begin_save(purpose).unwrap();
            let number = fixture.number;
            fixture.sim().finish();
            let syncs = fixture.sim().stats().syncs;
            for _ in 0..3 {
                fixture.append(1);
                fixture.advance_time(1500);
                fixture.sim().finish();
                assert_eq!(fixture.reached().0, fixture.number, "it is released");
            }
            assert_eq!(fixture.sim().stats().syncs, syncs);
            fixture.write_save(&save, number).unwrap();
            fixture.finish_save(save).unwrap();
            fixture.sim().finish();
            let expected = if fsync == Fsync::No {
                0
            } else {
                fixture.number
            };
            assert!(fixture.reached().1 >= expected);
        }
    });
}

#[test]
fn a_save_that_cannot_be_prepared_changes_nothing() {
    started("prepare", |fixture, _| {
        let calls = [
            (Call::Names, 1),
            (Call::Open, 1),
            (Call::Open, 2),
            (Call::SyncFolder, 1),
            (Call::Write, 1),
            (Call::Rename, 1),
        ];
        let names = fixture.log_names();
        let manifest = fixture.manifest();
        for (call, nth) in calls {
            fixture.sim().fail_nth(call, nth, libc::EIO);
            let refused = fixture.begin_save(SaveKind::Base);
            assert!(refused.is_err(), "{call:?} {nth}");
            assert_eq!(fixture.log_names(), names);
            assert_eq!(fixture.manifest(), manifest);
            fixture.append(1);
            fixture.until_released();
            assert_eq!(fixture.look().number, fixture.number);
            assert_eq!(fixture.advance().failure, None);
        }
        fixture.save(SaveKind::Base);
        assert_eq!(fixture.look().number, fixture.number);
    });
}

#[test]
fn durability_waits_until_the_new_manifest_is_synced() {
    started("doubt", |fixture, _| {
        fixture.sim().fail_nth(Call::SyncFolder, 2, libc::EIO);
        let save = fixture.begin_save(SaveKind::Base).unwrap();
        let number = fixture.number;
        let durable = fixture.reached().1;
        fixture.append(2);
        fixture.advance_time(2000);
        fixture.advance();
        fixture.sim().finish();
        let progress = fixture.advance();
        assert!(sync_error(&progress).is_some() && progress.needs_base);
        assert_eq!(fixture.reached().1, durable);
        assert_eq!(fixture.look().number, number + 2);
        fixture.write_save(&save, number).unwrap();
        fixture.finish_save(save).unwrap();
        assert_eq!(fixture.advance().failure, None);
        assert_eq!(fixture.look().number, number + 2);
    });
}

#[test]
fn a_base_that_cannot_be_installed_leaves_the_old_files() {
    started("take", |fixture, _| {
        let calls = [
            (Call::Length, 1),
            (Call::Names, 1),
            (Call::Rename, 1),
            (Call::SyncFolder, 1),
            (Call::SyncFolder, 2),
            (Call::Write, 1),
            (Call::Rename, 2),
        ];
        for (call, nth) in calls {
            let save = fixture.begin_save(SaveKind::Base).unwrap();
            fixture.append(1);
            fixture.until_released();
            fixture.write_save(&save, fixture.number - 1).unwrap();
            let manifest = fixture.manifest();
            fixture.sim().fail_nth(call, nth, libc::EIO);
            let refused = fixture.finish_save(save);
            assert!(refused.is_err(), "{call:?} {nth}");
            fixture.append(1);
            fixture.until_released();
            assert_eq!(fixture.manifest(), manifest);
            assert_eq!(fixture.look().number, fixture.number);
            let home = fixture.home();
            assert_eq!(fixture.names(&home), [""; 0], "{call:?} {nth}");
            let bases = fixture.log_names();
            let bases = bases.iter().filter(|name| name.contains("base"));
            assert_eq!(bases.count(), 1, "{call:?} {nth}");
        }
        // After the rename, the new manifest is in effect.
        let save = fixture.begin_save(SaveKind::Base).unwrap();
        fixture.append(1);
        fixture.write_save(&save, fixture.number - 1).unwrap();
        fixture.sim().fail_nth(Call::SyncFolder, 3, libc::EIO);
        assert!(fixture.finish_save(save).is_err());
        fixture.append(1);
        until_written(fixture);
        assert!(fixture.advance().needs_base);
        assert_eq!(fixture.look().number, fixture.number);
        fixture.save(SaveKind::Base);
        fixture.append(1);
        fixture.until_released();
        assert!(!fixture.advance().needs_base);
        assert_eq!(fixture.look().number, fixture.number);
        assert_eq!(fixture.manifest().matches("file ").count(), 2);
    });
}

/// Runs `case` with a failure of the first call of each kind, then of the second, and so on, until `case`
/// returns false because the call did not happen.
fn fail_each_call(
    calls: &[Call],
    name: &str,
    case: impl Fn(&mut Fixture<SimulatedFolder>, Call, u64) -> bool,
) {
    each(name, |fixture, fsync| {
        for call in calls {
            for nth in 1.. {
                let mut fresh = Fixture::new(fixture.entry, name);
                fresh.apply(|settings| settings.fsync = fsync);
                if !case(&mut fresh, *call, nth) {
                    assert!(nth > 1, "there is no {call:?}");
                    break;
                }
                assert!(nth < 50, "{call:?} without end");
            }
        }
    });
}

#[test]
fn installing_the_first_base_of_a_log_is_repeated_after_a_failure() {
    let calls = [
        Call::Open,
        Call::Write,
        Call::Rename,
        Call::SyncFolder,
        Call::Names,
    ];
    fail_each_call(&calls, "live", |fixture, call, nth| {
        fixture.start_live(10).unwrap();
        fixture.append(1);
        let save = fixture.begin_save(SaveKind::Base).unwrap();
        fixture.append(1);
        until_written(fixture);
        fixture.write_save(&save, 11).unwrap();
        fixture.sim().fail_nth(call, nth, libc::EIO);
        let finished = fixture.finish_save(save);
        let was_hit = !fixture.sim().clear_faults();
        let has_failed = finished.is_err();
        // If the sync after the rename has failed, the new manifest is in effect but not durable.
        let found = fixture.look().number;
        assert!(found == 0 || found == 12, "{found}");
        assert_eq!(has_failed, fixture.advance().needs_base);
        if has_failed {
            assert_eq!(fixture.reached().1, 10);
        }
        fixture.append(1);
        fixture.save(SaveKind::Base);
        fixture.append(1);
        fixture.until_released();
        assert!(!fixture.advance().needs_base);
        assert_eq!(fixture.look().number, 14);
        was_hit
    });
}

#[test]
fn a_new_log_is_durable_only_when_its_manifest_is_synced() {
    fail_each_call(&[Call::SyncFolder], "back", |fixture, call, nth| {
        fixture.start_live(10).unwrap();
        fixture.append(1);
        let save = fixture.begin_save(SaveKind::Base).unwrap();
        fixture.append(1);
        fixture.write_save(&save, 11).unwrap();
        fixture.sim().fail_nth(call, nth, libc::EIO);
        let finished = fixture.finish_save(save);
        let was_hit = !fixture.sim().clear_faults();
        if finished.is_err() {
            fixture.sim().fail_nth(Call::Sync, 1, libc::EIO);
            let save = fixture.begin_save(SaveKind::Base).unwrap();
            fixture.append(1);
            assert_eq!(fixture.reached().1, 10);
            fixture.abort_save(save);
            fixture.sim().clear_faults();
        }
        fixture.save(SaveKind::Base);
        fixture.append(1);
        assert!(!fixture.advance().needs_base);
        assert_eq!(fixture.look().number, fixture.number);
        was_hit
    });
}

#[test]
fn starting_a_log_can_be_repeated_after_a_failure() {
    let calls = [
        Call::Open,
        Call::Write,
        Call::Rename,
        Call::Read,
        Call::SyncFolder,
        Call::MakeFolder,
        Call::Names,
    ];
    fail_each_call(&calls, "begin", |fixture, call, nth| {
        let snapshot = fixture.path(SNAPSHOT);
        fixture.put_file(&snapshot, &whole(Format::Rdb, 8));
        fixture.backend.find_files().unwrap();
        fixture.sim().fail_nth(call, nth, libc::EIO);
        let begin = AofStart::Loaded(AofEnd::default());
        let begun = fixture.begin_log(begin);
        let was_hit = !fixture.sim().clear_faults();
        assert!(was_hit || begun.is_ok());
        fixture.reopen();
        assert_eq!(fixture.restart(), 8);
        fixture.append(1);
        assert_eq!(fixture.look().number, 9);
        was_hit
    });
}

#[test]
fn a_failed_snapshot_does_not_affect_the_log() {
    started("snapshot", |fixture, _| {
        let save = fixture.begin_save(SaveKind::Snapshot).unwrap();
        fixture.append(1);
        fixture.sim().fail_nth(Call::Rename, 1, libc::EIO);
        assert!(fixture.write_save(&save, 2).is_err());
        fixture.abort_save(save);
        let home = fixture.home();
        assert_eq!(fixture.names(&home), [""; 0]);
        assert_eq!(fixture.look().number, 3);
    });
}
