//! The behaviour of persistence members on disk errors.

use super::SimulatedFolder;
use super::built_in::logs;
use super::rig::{Integrity, Rig, SNAPSHOT, whole};
use dovetail_base::Micros;
use dovetail_seam::persistence::{
    Format, Fsync, LogEnd, LogFailure, LogStart, PersistError, Progress, SaveKind,
};
use dovetail_tests::sim::Call;
use std::task::Poll;

/// Runs a case for each member with a log and each `appendfsync`.
fn each(name: &str, case: impl Fn(&mut Rig<SimulatedFolder>, Fsync)) {
    for entry in logs() {
        for fsync in [Fsync::Always, Fsync::EverySec, Fsync::No] {
            let mut rig = Rig::new(entry, name);
            rig.sim().set_short_writes(0);
            rig.apply(|settings| settings.fsync = fsync);
            case(&mut rig, fsync);
        }
    }
}

fn started(name: &str, case: impl Fn(&mut Rig<SimulatedFolder>, Fsync)) {
    each(name, |rig, fsync| {
        rig.start(Integrity::Whole).unwrap();
        rig.append(2);
        rig.sim().finish();
        rig.advance();
        case(rig, fsync);
    });
}

fn write_error(progress: &Progress) -> Option<i32> {
    match &progress.failure {
        Some(LogFailure::Write(error)) => Some(error.cause.errno),
        _ => None,
    }
}

fn sync_error(progress: &Progress) -> Option<i32> {
    match &progress.failure {
        Some(LogFailure::Sync(error)) => Some(error.cause.errno),
        _ => None,
    }
}

/// The number of used bytes on the disk.
fn used(rig: &mut Rig<SimulatedFolder>) -> u64 {
    let mut used = 0;
    for folder in [rig.path(""), rig.path("appendonlydir")] {
        for name in rig.names(&folder) {
            used += rig.sim().peek(&folder.join(name)).unwrap().len() as u64;
        }
    }
    used
}

#[test]
fn a_full_disk_delays_batches_until_there_is_space() {
    started("full", |rig, _| {
        let room = used(rig) + 100;
        rig.sim().set_capacity(Some(room));
        for _ in 0..4 {
            rig.append(2);
            rig.sim().finish();
        }
        let progress = rig.advance();
        assert_eq!(write_error(&progress), Some(libc::ENOSPC));
        assert!(!progress.needs_base && progress.buffered > 0);
        let (released, _) = rig.reached();
        assert!(released < rig.number);
        assert_eq!(rig.look().cut, None, "no batch is there in part");
        assert_eq!(rig.look().number, released);
        let refused = rig.begin_save(SaveKind::Base);
        assert!(matches!(refused, Err(PersistError::Disk(_))));
        rig.sim().set_capacity(None);
        let due = rig.advance().next_deadline.unwrap();
        assert!(due.minus(rig.now.monotonic) <= Micros::from_millis(100));
        rig.now.monotonic = due;
        let progress = rig.advance();
        assert_eq!((progress.failure, progress.buffered), (None, 0));
        assert_eq!(rig.look().number, 10);
        rig.sim().finish();
        assert_eq!(rig.reached().0, 10);
        rig.append(1);
        assert_eq!(rig.look().number, 11);
    });
}

#[test]
fn a_failed_write_is_repeated_only_after_a_pause() {
    started("again", |rig, _| {
        rig.sim().fail_often(Call::Write, 256, libc::EIO);
        rig.append(1);
        let calls = rig.sim().stats().calls;
        for _ in 0..5 {
            rig.advance_time(19);
            assert_eq!(write_error(&rig.advance()), Some(libc::EIO));
        }
        assert_eq!(rig.sim().stats().calls, calls);
        rig.advance_time(19);
        rig.advance();
        assert!(rig.sim().stats().calls > calls);
        rig.sim().fail_often(Call::Write, 0, libc::EIO);
        rig.append(1);
        assert_eq!(rig.advance().failure, None, "a new batch is a good moment");
        assert_eq!(rig.look().number, 4);
    });
}

#[test]
fn a_partial_write_that_cannot_be_truncated_is_not_repeated() {
    started("twice", |rig, _| {
        let room = used(rig) + 10;
        rig.sim().set_capacity(Some(room));
        rig.sim().fail_often(Call::Truncate, 256, libc::EIO);
        rig.append(1);
        rig.append(1);
        assert!(write_error(&rig.advance()).is_some());
        assert!(rig.look().cut.is_some(), "a part of a batch is there");
        rig.sim().set_capacity(Some(room + 10));
        rig.append(1);
        rig.sim().set_capacity(None);
        rig.advance_time(100);
        assert_eq!(rig.advance().failure, None);
        assert_eq!(rig.look().number, 5);
        // The same again, but this time truncating succeeds later.
        let room = used(rig) + 10;
        rig.sim().set_capacity(Some(room));
        rig.append(1);
        rig.sim().fail_often(Call::Truncate, 0, libc::EIO);
        rig.append(1);
        assert_eq!(rig.look().cut, None);
        rig.sim().set_capacity(None);
        rig.append(1);
        assert_eq!(rig.look().number, 8);
    });
}

#[test]
fn a_failed_sync_requests_a_new_base() {
    started("sync", |rig, fsync| {
        if fsync == Fsync::No {
            return;
        }
        rig.advance_time(2000);
        let before = rig.reached().1;
        rig.sim().fail_nth(Call::Sync, 1, libc::EIO);
        rig.append(1);
        rig.sim().finish();
        let progress = rig.advance();
        assert_eq!(sync_error(&progress), Some(libc::EIO));
        assert!(progress.needs_base);
        // The file is never synced again, and no further record becomes durable.
        let syncs = rig.sim().stats().syncs;
        for _ in 0..4 {
            rig.advance_time(1500);
            rig.append(1);
            rig.sim().finish();
            assert!(sync_error(&rig.advance()).is_some());
        }
        assert_eq!(rig.sim().stats().syncs, syncs);
        let (released, durable) = rig.reached();
        assert_eq!(durable, before);
        let expected = if fsync == Fsync::Always {
            before
        } else {
            rig.number
        };
        assert_eq!(released, expected);
        assert!(rig.member.close(rig.now).is_err(), "something may be lost");

        let save = rig.begin_save(SaveKind::Base).unwrap();
        let number = rig.number;
        rig.append(2);
        rig.sim().finish();
        assert!(
            sync_error(&rig.advance()).is_some(),
            "a base that is begun is none"
        );
        // New records are in a file that would not be loaded, so their replies must wait.
        assert_eq!(rig.look().number, number);
        assert_eq!(rig.reached(), (expected, before));
        rig.write_save(&save, number).unwrap();
        rig.finish_save(save).unwrap();
        let progress = rig.advance();
        assert_eq!((progress.failure, progress.needs_base), (None, false));
        rig.advance_time(2000);
        rig.advance();
        rig.sim().finish();
        assert_eq!(rig.reached(), (number + 2, number + 2));
        rig.sim().crash_power();
        assert_eq!(rig.restart(), number + 2);
    });
}

#[test]
fn records_after_a_failed_sync_are_released_only_with_a_new_base() {
    started("apart", |rig, _| {
        // This fails the sync of the rotation.
        rig.sim().fail_nth(Call::Sync, 1, libc::EIO);
        for is_wanted in [false, false, true] {
            let save = rig.begin_save(SaveKind::Base).unwrap();
            assert_eq!(sync_error(&rig.advance()), Some(libc::EIO), "at once");
            let number = rig.number;
            rig.append(2);
            rig.advance_time(2000);
            rig.sim().finish();
            rig.advance();
            rig.sim().finish();
            let (released, durable) = rig.reached();
            assert!(released <= 2 && durable <= released);
            assert_eq!(rig.look().number, 2, "the process may be killed now");
            if !is_wanted {
                rig.abort_save(save);
                continue;
            }
            rig.write_save(&save, number).unwrap();
            rig.finish_save(save).unwrap();
            assert_eq!(rig.look().number, rig.number);
        }
        rig.sim().finish();
        rig.advance();
        let number = rig.number;
        let progress = rig.advance();
        assert_eq!((progress.failure, progress.needs_base), (None, false));
        assert_eq!(rig.reached().0, number);
        rig.append(1);
        rig.sim().crash_process();
        assert_eq!(rig.restart(), number + 1);
    });
}

#[test]
fn a_sync_that_fails_after_a_rotation_still_counts() {
    started("late", |rig, fsync| {
        if fsync == Fsync::No {
            return;
        }
        rig.advance_time(2000);
        rig.sim().set_sync_steps(50..=50);
        rig.append(1);
        rig.advance();
        let save = rig.begin_save(SaveKind::Base).unwrap();
        rig.append(1);
        assert!(rig.reached().1 < 3, "one of two syncs is not enough");
        rig.sim().fail_nth(Call::Sync, 1, libc::EIO);
        rig.sim().finish();
        assert!(sync_error(&rig.advance()).is_some());
        rig.write_save(&save, 3).unwrap();
        rig.finish_save(save).unwrap();
        assert_eq!(
            rig.advance().failure,
            None,
            "this base has what it was about"
        );
        assert!(rig.reached().1 >= 3);
    });
}

#[test]
fn the_event_loop_does_not_write_while_a_sync_runs() {
    for entry in logs() {
        let mut rig = Rig::<SimulatedFolder>::new(entry, "slow");
        rig.start(Integrity::Whole).unwrap();
        rig.sim().set_sync_steps(1000..=1000);
        rig.sim().set_job_steps(1..=1);
        rig.append(1);
        assert_eq!(rig.advance().pending_syncs, 1);
        assert_eq!(rig.reached().0, 1, "no sync was running");
        rig.append(1);
        let progress = rig.advance();
        assert!(progress.buffered > 0 && progress.failure.is_none());
        assert_eq!(progress.next_deadline, None, "the end of the job wakes");
        rig.append(1);
        rig.append(1);
        assert_eq!(rig.reached().0, 1);
        rig.advance_time(1500);
        rig.sim().tick();
        assert_eq!(rig.reached().0, 2, "the next job has the other batches");
        rig.advance_time(500);
        rig.sim().tick();
        let progress = rig.advance();
        assert_eq!((progress.buffered, progress.delayed_fsyncs), (0, 1));
        assert_eq!(progress.longest_write_delay, Micros::from_secs(2));
        assert_eq!(rig.reached().0, 4);
        assert_eq!(rig.look().number, 4);
    }
}

#[test]
fn the_event_loop_does_not_wait_for_a_rewrite() {
    for entry in logs() {
        let mut rig = Rig::<SimulatedFolder>::new(entry, "aside");
        rig.start(Integrity::Whole).unwrap();
        rig.append(3);
        rig.sim().set_job_steps(2..=2);
        let calls = rig.sim().stats().calls;
        let save = rig.begin_save(SaveKind::Base).unwrap();
        rig.append(1);
        assert_eq!(
            rig.sim().stats().calls,
            calls,
            "all calls are left to the job"
        );
        rig.write_save(&save, 3).unwrap();
        let mut result = rig.member.finish_save(rig.now, save);
        let mut ticks = 0;
        while result.is_pending() {
            rig.append(1);
            rig.sim().tick();
            ticks += 1;
            result = rig.member.poll_save();
        }
        assert_eq!(result, Poll::Ready(Ok(())));
        assert!(ticks >= 2);
        rig.sim().finish();
        rig.settle();
        assert_eq!(rig.look().number, 4 + ticks);
        assert_eq!(rig.restart(), 4 + ticks);
    }
}

#[test]
fn a_save_can_follow_an_aborted_one_at_once() {
    for entry in logs() {
        let mut rig = Rig::<SimulatedFolder>::new(entry, "again");
        rig.start(Integrity::Whole).unwrap();
        rig.append(3);
        rig.sim().set_job_steps(2..=2);
        for purpose in [SaveKind::Snapshot, SaveKind::Base] {
            let aborted = rig.begin_save(purpose).unwrap();
            rig.write_save(&aborted, 1).unwrap();
            rig.abort_save(aborted);
            let save = rig.begin_save(purpose).unwrap();
            rig.write_save(&save, 3).unwrap();
            let target = save.target.clone();
            rig.sim().tick();
            rig.sim().tick();
            assert!(rig.sim().peek(&target).is_some(), "{purpose:?} is removed");
            rig.finish_save(save).unwrap();
        }
    }
}

#[test]
fn changes_between_aborted_rewrites_reach_the_right_files() {
    started("between", |rig, _| {
        rig.apply(|settings| settings.checksums = true);
        rig.sim().set_job_steps(2..=2);
        for _ in 0..3 {
            rig.append(1);
            let aborted = rig.begin_save(SaveKind::Base).unwrap();
            rig.append(2);
            rig.abort_save(aborted);
        }
        let save = rig.begin_save(SaveKind::Base).unwrap();
        let number = rig.number;
        rig.append(1);
        rig.write_save(&save, number).unwrap();
        rig.finish_save(save).unwrap();
        rig.member.close(rig.now).unwrap();
        assert_eq!(rig.manifest().lines().count(), 2);
        assert_eq!(rig.restart(), number + 1);
    });
}

#[test]
fn a_rewrite_that_is_aborted_at_its_end_does_not_take_the_next_base() {
    started("taken", |rig, _| {
        let aborted = rig.begin_save(SaveKind::Base).unwrap();
        rig.write_save(&aborted, 2).unwrap();
        rig.append(2);
        rig.sim().set_job_steps(2..=2);
        let result = rig.member.finish_save(rig.now, aborted.clone());
        assert_eq!(result, Poll::Pending);
        rig.abort_save(aborted);
        let save = rig.begin_save(SaveKind::Base).unwrap();
        rig.write_save(&save, 4).unwrap();
        rig.sim().finish();
        assert_eq!(rig.look().number, 4);
        rig.finish_save(save).unwrap();
        assert_eq!(rig.restart(), 4);
    });
}

#[test]
fn a_batch_whose_job_has_failed_is_written_before_later_ones() {
    started("order", |rig, _| {
        let save = rig.begin_save(SaveKind::Snapshot).unwrap();
        rig.sim().set_job_steps(1..=1);
        rig.sim().fail_nth(Call::Write, 1, libc::EIO);
        rig.append(1);
        rig.append(2);
        rig.until("all is written", |progress| progress.buffered == 0);
        assert_eq!(rig.advance().failure, None);
        assert_eq!(rig.look().number, 5);
        rig.abort_save(save);
    });
}

#[test]
fn a_late_failure_to_prepare_a_base_is_reported_at_its_end() {
    for entry in logs() {
        let mut rig = Rig::<SimulatedFolder>::new(entry, "late");
        rig.start(Integrity::Whole).unwrap();
        rig.append(3);
        rig.sim().set_job_steps(1..=1);
        rig.sim().fail_nth(Call::Open, 1, libc::EACCES);
        let save = rig.begin_save(SaveKind::Base).unwrap();
        rig.sim().tick();
        rig.write_save(&save, 3).unwrap();
        rig.append(1);
        let refused = rig.finish_save(save).unwrap_err().to_string();
        assert!(refused.contains("Permission denied"), "{refused}");
        rig.sim().finish();
        rig.settle();
        assert_eq!(rig.restart(), 4, "the log continues as before");
    }
}

#[test]
fn no_appendfsync_on_rewrite_delays_syncs_during_a_save() {
    started("beside", |rig, fsync| {
        rig.apply(|settings| settings.no_fsync_on_rewrite = true);
        for purpose in [SaveKind::Snapshot, SaveKind::Base] {
            let save = rig.begin_save(purpose).unwrap();
            let number = rig.number;
            rig.sim().finish();
            let syncs = rig.sim().stats().syncs;
            for _ in 0..3 {
                rig.append(1);
                rig.advance_time(1500);
                rig.sim().finish();
                assert_eq!(rig.reached().0, rig.number, "it is released");
            }
            assert_eq!(rig.sim().stats().syncs, syncs);
            rig.write_save(&save, number).unwrap();
            rig.finish_save(save).unwrap();
            rig.sim().finish();
            let expected = if fsync == Fsync::No { 0 } else { rig.number };
            assert!(rig.reached().1 >= expected);
        }
    });
}

#[test]
fn a_save_that_cannot_be_prepared_changes_nothing() {
    started("prepare", |rig, _| {
        let calls = [
            (Call::Names, 1),
            (Call::Open, 1),
            (Call::Open, 2),
            (Call::SyncFolder, 1),
            (Call::Write, 1),
            (Call::Rename, 1),
        ];
        let names = rig.log_names();
        let manifest = rig.manifest();
        for (call, nth) in calls {
            rig.sim().fail_nth(call, nth, libc::EIO);
            let refused = rig.begin_save(SaveKind::Base);
            assert!(refused.is_err(), "{call:?} {nth}");
            assert_eq!(rig.log_names(), names);
            assert_eq!(rig.manifest(), manifest);
            rig.append(1);
            assert_eq!(rig.look().number, rig.number);
            assert_eq!(rig.advance().failure, None);
        }
        rig.save(SaveKind::Base);
        assert_eq!(rig.look().number, rig.number);
    });
}

#[test]
fn durability_waits_until_the_new_manifest_is_synced() {
    started("doubt", |rig, _| {
        rig.sim().fail_nth(Call::SyncFolder, 2, libc::EIO);
        let save = rig.begin_save(SaveKind::Base).unwrap();
        let number = rig.number;
        let durable = rig.reached().1;
        rig.append(2);
        rig.advance_time(2000);
        rig.advance();
        rig.sim().finish();
        let progress = rig.advance();
        assert!(sync_error(&progress).is_some() && progress.needs_base);
        assert_eq!(rig.reached().1, durable);
        assert_eq!(rig.look().number, number + 2);
        rig.write_save(&save, number).unwrap();
        rig.finish_save(save).unwrap();
        assert_eq!(rig.advance().failure, None);
        assert_eq!(rig.look().number, number + 2);
    });
}

#[test]
fn a_base_that_cannot_be_installed_leaves_the_old_files() {
    started("take", |rig, _| {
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
            let save = rig.begin_save(SaveKind::Base).unwrap();
            rig.append(1);
            rig.write_save(&save, rig.number - 1).unwrap();
            let manifest = rig.manifest();
            rig.sim().fail_nth(call, nth, libc::EIO);
            let refused = rig.finish_save(save);
            assert!(refused.is_err(), "{call:?} {nth}");
            rig.append(1);
            assert_eq!(rig.manifest(), manifest);
            assert_eq!(rig.look().number, rig.number);
            let home = rig.home();
            assert_eq!(rig.names(&home), [""; 0], "{call:?} {nth}");
            let bases = rig.log_names();
            let bases = bases.iter().filter(|name| name.contains("base"));
            assert_eq!(bases.count(), 1, "{call:?} {nth}");
        }
        // After the rename, the new manifest is in effect.
        let save = rig.begin_save(SaveKind::Base).unwrap();
        rig.append(1);
        rig.write_save(&save, rig.number - 1).unwrap();
        rig.sim().fail_nth(Call::SyncFolder, 3, libc::EIO);
        assert!(rig.finish_save(save).is_err());
        rig.append(1);
        assert!(rig.advance().needs_base);
        assert_eq!(rig.look().number, rig.number);
        rig.save(SaveKind::Base);
        rig.append(1);
        assert!(!rig.advance().needs_base);
        assert_eq!(rig.look().number, rig.number);
        assert_eq!(rig.manifest().lines().count(), 2);
    });
}

/// Runs `case` with a failure of the first call of each kind, then of the second, and so on, until `case`
/// returns false because the call did not happen.
fn fail_each_call(
    calls: &[Call],
    name: &str,
    case: impl Fn(&mut Rig<SimulatedFolder>, Call, u64) -> bool,
) {
    each(name, |rig, fsync| {
        for call in calls {
            for nth in 1.. {
                let mut fresh = Rig::new(rig.entry, name);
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
    fail_each_call(&calls, "live", |rig, call, nth| {
        rig.start_live(10).unwrap();
        rig.append(1);
        let save = rig.begin_save(SaveKind::Base).unwrap();
        rig.append(1);
        rig.write_save(&save, 11).unwrap();
        rig.sim().fail_nth(call, nth, libc::EIO);
        let finished = rig.finish_save(save);
        let was_hit = !rig.sim().clear_faults();
        let has_failed = finished.is_err();
        // If the sync after the rename has failed, the new manifest is in effect but not durable.
        let found = rig.look().number;
        assert!(found == 0 || found == 12, "{found}");
        assert_eq!(has_failed, rig.advance().needs_base);
        if has_failed {
            assert_eq!(rig.reached().1, 10);
        }
        rig.append(1);
        rig.save(SaveKind::Base);
        rig.append(1);
        assert!(!rig.advance().needs_base);
        assert_eq!(rig.look().number, 14);
        was_hit
    });
}

#[test]
fn a_new_log_is_durable_only_when_its_manifest_is_synced() {
    fail_each_call(&[Call::SyncFolder], "back", |rig, call, nth| {
        rig.start_live(10).unwrap();
        rig.append(1);
        let save = rig.begin_save(SaveKind::Base).unwrap();
        rig.append(1);
        rig.write_save(&save, 11).unwrap();
        rig.sim().fail_nth(call, nth, libc::EIO);
        let finished = rig.finish_save(save);
        let was_hit = !rig.sim().clear_faults();
        if finished.is_err() {
            rig.sim().fail_nth(Call::Sync, 1, libc::EIO);
            let save = rig.begin_save(SaveKind::Base).unwrap();
            rig.append(1);
            assert_eq!(rig.reached().1, 10);
            rig.abort_save(save);
            rig.sim().clear_faults();
        }
        rig.save(SaveKind::Base);
        rig.append(1);
        assert!(!rig.advance().needs_base);
        assert_eq!(rig.look().number, rig.number);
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
    fail_each_call(&calls, "begin", |rig, call, nth| {
        let snapshot = rig.path(SNAPSHOT);
        rig.put_file(&snapshot, &whole(Format::Rdb, 8));
        rig.member.find_files().unwrap();
        rig.sim().fail_nth(call, nth, libc::EIO);
        let begin = LogStart::Loaded(LogEnd::default());
        let begun = rig
            .member
            .begin(0, begin, &dovetail_dataset::rdb::empty_snapshot(rig.now));
        let was_hit = !rig.sim().clear_faults();
        assert!(was_hit || begun.is_ok());
        rig.reopen();
        assert_eq!(rig.restart(), 8);
        rig.append(1);
        assert_eq!(rig.look().number, 9);
        was_hit
    });
}

#[test]
fn a_failed_snapshot_does_not_affect_the_log() {
    started("snapshot", |rig, _| {
        let save = rig.begin_save(SaveKind::Snapshot).unwrap();
        rig.append(1);
        rig.sim().fail_nth(Call::Rename, 1, libc::EIO);
        assert!(rig.write_save(&save, 2).is_err());
        rig.abort_save(save);
        let home = rig.home();
        assert_eq!(rig.names(&home), [""; 0]);
        assert_eq!(rig.look().number, 3);
    });
}
