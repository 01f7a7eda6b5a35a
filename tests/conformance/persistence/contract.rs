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
            // Some batches follow before the earlier ones are released.
            if count % 3 == 0 {
                fixture.until_released();
            }
        }
        fixture.until_released();
        assert_eq!(
            fixture.look().number,
            fixture.number,
            "released records must be in the files, also before `close`"
        );
    }
}

pub(super) fn all_records_survive_a_restart<P: TestFolder>(fixture: &mut Fixture<P>) {
    for round in 0..5 {
        fixture.apply(|settings| settings.checksums = round % 2 == 1);
        fixture.restart();
        assert_eq!(fixture.number, round * 5, "released records are lost");
        fixture.append(3);
        if round % 2 == 0 {
            fixture.save(SaveKind::Base);
        }
        fixture.append(2);
        fixture.until_released();
    }
}

pub(super) fn everysec_syncs_once_a_second<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.start(Integrity::Whole).unwrap();
    fixture.append(2);
    let end = fixture.end();
    fixture.until("the first records are durable", |now| {
        now.durable_offset == end
    });
    let idle = fixture.advance();
    assert_eq!(idle.next_deadline, None, "an idle log has no deadline");

    fixture.append(1);
    let progress = fixture.advance();
    assert!(
        !progress.delays_reads && progress.failure.is_none(),
        "{progress:?}"
    );
    let due = progress.next_deadline.expect("the next sync is announced");
    let wait = due.minus(fixture.now.monotonic);
    assert!(
        wait <= Micros::from_secs(1),
        "the next sync is {wait:?} away"
    );
    assert!(fixture.reached().1 < 3, "the second sync comes too early");

    fixture.advance_time_to(due);
    let end = fixture.end();
    fixture.until("the sync that is due ends", |now| now.durable_offset == end);
}

pub(super) fn always_releases_replies_only_after_the_sync<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.apply(|settings| settings.fsync = Fsync::Always);
    fixture.start(Integrity::Whole).unwrap();
    for _ in 0..20 {
        fixture.append(2);
        fixture.until_released_with(|progress| {
            assert!(progress.delays_reads, "`delays_reads` is not set");
            assert!(
                progress.released <= progress.durable_offset,
                "records are released before they are durable: {progress:?}"
            );
        });
    }
    let idle = fixture.advance();
    assert_eq!(idle.pending_syncs, 0, "a sync runs without new records");
}

pub(super) fn fsync_no_requests_no_syncs<P: TestFolder>(fixture: &mut Fixture<P>) {
    fixture.apply(|settings| settings.fsync = Fsync::No);
    fixture.start(Integrity::Whole).unwrap();
    for _ in 0..20 {
        fixture.append(1);
        fixture.advance_time(500);
        fixture.until_released();
        let progress = fixture.advance();
        assert!(
            progress.pending_syncs == 0 && progress.next_deadline.is_none(),
            "a sync runs or is announced: {progress:?}"
        );
        assert_eq!(fixture.reached().1, 0, "records have been synced");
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
