//! The rules of the trait that hold whatever files a backend has, one case each.

use super::TestFolder;
use super::rig::{Integrity, Rig, SNAPSHOT, whole};
use dovetail_base::Micros;
use dovetail_seam::persistence::{FileRole, Format, Fsync, SaveKind, StoredFile};

pub(super) fn a_snapshot_is_found_again<P: TestFolder>(rig: &mut Rig<P>) {
    rig.start(Integrity::Whole).unwrap();
    rig.number = 7;
    rig.save(SaveKind::Snapshot);
    let path = rig.path(SNAPSHOT);
    assert_eq!(rig.contents(&path), whole(Format::Rdb, 7));
    rig.member.close(rig.now).unwrap();
    if rig.member.keeps_log() {
        return;
    }
    rig.reopen();
    let stored = rig.member.find_files().unwrap();
    let expected = StoredFile {
        path,
        name: SNAPSHOT.to_owned(),
        role: FileRole::Snapshot,
        len: whole(Format::Rdb, 7).len() as u64,
    };
    assert_eq!(stored.files, [expected]);
}

pub(super) fn appended_records_are_read_back_in_order<P: TestFolder>(rig: &mut Rig<P>) {
    for fsync in [Fsync::EverySec, Fsync::No, Fsync::Always] {
        rig.apply(|settings| settings.fsync = fsync);
        rig.restart();
        for count in 1..40 {
            rig.append(count % 4);
            if fsync != Fsync::Always {
                assert_eq!(rig.reached().0, rig.number, "it has been written");
            }
        }
        assert_eq!(rig.look().number, rig.number, "without any end");
    }
}

pub(super) fn all_records_survive_a_restart<P: TestFolder>(rig: &mut Rig<P>) {
    for round in 0..5 {
        rig.apply(|settings| settings.checksums = round % 2 == 1);
        rig.restart();
        assert_eq!(rig.number, round * 5);
        rig.append(3);
        if round % 2 == 0 {
            rig.save(SaveKind::Base);
        }
        rig.append(2);
    }
}

pub(super) fn everysec_syncs_once_a_second<P: TestFolder>(rig: &mut Rig<P>) {
    rig.start(Integrity::Whole).unwrap();
    rig.append(2);
    // The first sync begins at once.
    rig.until("it is durable", |now| now.durable_offset == now.released);
    assert_eq!(rig.advance().next_deadline, None, "there is nothing to do");
    rig.append(1);
    let progress = rig.advance();
    assert!(!progress.delays_reads && progress.failure.is_none());
    let due = progress.next_deadline.unwrap();
    let wait = due.minus(rig.now.monotonic);
    assert!(wait <= Micros::from_secs(1), "{wait:?}");
    assert!(rig.reached().1 < 3, "not yet");
    rig.now.monotonic = due;
    let end = rig.released;
    rig.until("it is durable", |now| now.durable_offset == end);
}

pub(super) fn always_releases_replies_only_after_the_sync<P: TestFolder>(rig: &mut Rig<P>) {
    rig.apply(|settings| settings.fsync = Fsync::Always);
    rig.start(Integrity::Whole).unwrap();
    for _ in 0..20 {
        rig.append(2);
        let progress = rig.advance();
        assert!(progress.delays_reads);
        assert_eq!(progress.released, progress.durable_offset);
        let number = rig.number;
        let mut reached = 0;
        while reached < number {
            rig.test_folder.advance_background();
            reached = rig.reached().0;
        }
    }
    assert_eq!(rig.advance().pending_syncs, 0);
}

pub(super) fn fsync_no_requests_no_syncs<P: TestFolder>(rig: &mut Rig<P>) {
    rig.apply(|settings| settings.fsync = Fsync::No);
    rig.start(Integrity::Whole).unwrap();
    for _ in 0..20 {
        rig.append(1);
        rig.advance_time(500);
        let progress = rig.advance();
        assert_eq!((progress.pending_syncs, progress.next_deadline), (0, None));
        assert_eq!(rig.reached(), (rig.number, 0));
        rig.test_folder.advance_background();
    }
}

pub(super) fn closing_makes_everything_durable<P: TestFolder>(rig: &mut Rig<P>) {
    for fsync in [Fsync::No, Fsync::EverySec, Fsync::Always] {
        rig.apply(|settings| settings.fsync = fsync);
        rig.restart();
        rig.append(3);
        rig.member.close(rig.now).unwrap();
        let number = rig.number;
        if fsync == Fsync::No {
            assert_eq!(rig.reached(), (number, number));
        }
        // If the shutdown is cancelled, the process must be able to continue.
        rig.append(1);
        rig.member.close(rig.now).unwrap();
        assert_eq!(rig.look().number, number + 1);
    }
}
