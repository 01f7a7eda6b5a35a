//! The rules of the trait that hold whatever files a backend has, one case each.

use super::TestFolder;
use super::fixture::{Fixture, Integrity, SNAPSHOT, whole};
use dovetail_base::Micros;
use dovetail_seam::persistence::{FileRole, Format, Fsync, SaveKind, StoredFile};

pub(super) fn a_snapshot_is_found_again<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.start(Integrity::Whole).unwrap();
    fixture.number = 7;
    fixture.save(SaveKind::Snapshot);
    let path = fixture.path(SNAPSHOT);
    assert_eq!(fixture.contents(&path), whole(Format::Rdb, 7));
    fixture.close().unwrap();
    if fixture.backend.log().is_some() {
        return;
    }
    fixture.reopen();
    let stored = fixture.backend.find_files().unwrap();
    let expected = StoredFile {
        path,
        name: SNAPSHOT.to_owned(),
        role: FileRole::Snapshot,
        len: whole(Format::Rdb, 7).len() as u64,
    };
    assert_eq!(stored.files, [expected]);
}

pub(super) fn a_snapshot_follows_a_changed_name<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.start(Integrity::Whole).unwrap();
    fixture.apply(|settings| "other.rdb".clone_into(&mut settings.snapshot));
    fixture.number = 7;
    fixture.save(SaveKind::Snapshot);
    assert_eq!(
        fixture.contents(&fixture.path("other.rdb")),
        whole(Format::Rdb, 7)
    );
}

pub(super) fn an_aborted_snapshot_changes_no_file<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.start(Integrity::Whole).unwrap();
    fixture.number = 7;
    fixture.save(SaveKind::Snapshot);

    let save = fixture.begin_save(SaveKind::Snapshot).unwrap();
    let folder = save.temporary.parent().unwrap().to_owned();
    let mut others = fixture.names(&folder);
    others.retain(|name| !save.temporary.ends_with(name));
    fixture.put_file(&save.temporary, b"half");
    fixture.abort_save(save);

    assert_eq!(fixture.names(&folder), others);
    let snapshot = fixture.contents(&fixture.path(SNAPSHOT));
    assert_eq!(snapshot, whole(Format::Rdb, 7));
}

pub(super) fn appended_records_are_read_back_in_order<P: TestFolder>(fixture: &mut Fixture<P>) {
    for fsync in [Fsync::EverySec, Fsync::No, Fsync::Always] {
        fixture.apply(|settings| settings.fsync = fsync);
        fixture.restart();
        for count in 1..40 {
            fixture.append(count % 4);
            if fsync != Fsync::Always {
                assert_eq!(fixture.reached().0, fixture.number, "it has been written");
            }
        }
        assert_eq!(fixture.look().number, fixture.number, "without any end");
    }
}

pub(super) fn all_records_survive_a_restart<P: TestFolder>(fixture: &mut Fixture<P>) {
    for round in 0..5 {
        fixture.apply(|settings| settings.checksums = round % 2 == 1);
        fixture.restart();
        assert_eq!(fixture.number, round * 5);
        fixture.append(3);
        if round % 2 == 0 {
            fixture.save(SaveKind::Base);
        }
        fixture.append(2);
    }
}

pub(super) fn everysec_syncs_once_a_second<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.start(Integrity::Whole).unwrap();
    fixture.append(2);
    // The first sync begins at once.
    fixture.until("it is durable", |now| now.durable_offset == now.released);
    assert_eq!(
        fixture.advance().next_deadline,
        None,
        "there is nothing to do"
    );
    fixture.append(1);
    let progress = fixture.advance();
    assert!(!progress.delays_reads && progress.failure.is_none());
    let due = progress.next_deadline.unwrap();
    let wait = due.minus(fixture.now.monotonic);
    assert!(wait <= Micros::from_secs(1), "{wait:?}");
    assert!(fixture.reached().1 < 3, "not yet");
    fixture.now.monotonic = due;
    let end = fixture.released;
    fixture.until("it is durable", |now| now.durable_offset == end);
}

pub(super) fn always_releases_replies_only_after_the_sync<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.apply(|settings| settings.fsync = Fsync::Always);
    fixture.start(Integrity::Whole).unwrap();
    for _ in 0..20 {
        fixture.append(2);
        let progress = fixture.advance();
        assert!(progress.delays_reads);
        assert_eq!(progress.released, progress.durable_offset);
        let number = fixture.number;
        let mut reached = 0;
        while reached < number {
            fixture.test_folder.advance_background();
            reached = fixture.reached().0;
        }
    }
    assert_eq!(fixture.advance().pending_syncs, 0);
}

pub(super) fn fsync_no_requests_no_syncs<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.apply(|settings| settings.fsync = Fsync::No);
    fixture.start(Integrity::Whole).unwrap();
    for _ in 0..20 {
        fixture.append(1);
        fixture.advance_time(500);
        let progress = fixture.advance();
        assert_eq!((progress.pending_syncs, progress.next_deadline), (0, None));
        assert_eq!(fixture.reached(), (fixture.number, 0));
        fixture.test_folder.advance_background();
    }
}

pub(super) fn closing_makes_everything_durable<P: TestFolder>(fixture: &mut Fixture<P>) {
    for fsync in [Fsync::No, Fsync::EverySec, Fsync::Always] {
        fixture.apply(|settings| settings.fsync = fsync);
        fixture.restart();
        fixture.append(3);
        fixture.close().unwrap();
        let number = fixture.number;
        if fsync == Fsync::No {
            assert_eq!(fixture.reached(), (number, number));
        }
        // If the shutdown is cancelled, the process must be able to continue.
        fixture.append(1);
        fixture.close().unwrap();
        assert_eq!(fixture.look().number, number + 1);
    }
}
