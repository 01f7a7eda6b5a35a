//! What a `Feed` promises to a consumer that is slow, fails or resumes.

use super::{Links, NoWaker, Rig};
use crate::wait::Wait;
use dovetail_aof::Reader;
use dovetail_backends::replication::{on_thread, store_on_threads};
use dovetail_base::Micros;
use dovetail_resp::ReplyBuf;
use dovetail_seam::replication::{
    Epoch, Feed, LinkConnection, LinkEvent, LinkRole, LinkSettings, LinkUpdate, OpenLink, Piece,
    Position, ReplicationLink,
};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Barrier};
use std::task::Poll;
use std::{fs, io, thread};

#[derive(Clone, Copy)]
enum Health {
    Good,
    Stuck,
    Failing,
}

/// A server whose consumer behaves as the test says.
fn rig() -> (Rig, Rc<Cell<Health>>) {
    let health = Rc::new(Cell::new(Health::Good));
    let shared = Rc::clone(&health);
    let open = move |LinkSettings { dir, waker, .. }| {
        let health = Rc::clone(&shared);
        let mut copy = Vec::new();
        let store = move |piece: &Piece| {
            match (health.get(), piece) {
                (Health::Stuck, _) => return Poll::Pending,
                (Health::Failing, _) => return Poll::Ready(Err(io::Error::other("no space"))),
                (_, Piece::SnapshotStart) => copy.clear(),
                (_, Piece::Snapshot(bytes)) => copy.extend_from_slice(bytes),
                (_, Piece::SnapshotEnd(_)) => {}
                (_, Piece::Changes { commands, .. }) => {
                    assert_whole(commands);
                    copy.extend_from_slice(commands);
                }
            }
            Poll::Ready(fs::write(dir.join("copy"), &copy))
        };
        OpenLink {
            link: Box::new(Feed::new(waker, store)),
            confirms_primary: false,
        }
    };
    let rig = Rig::with_files(Links::new(open, &[]), |dir| fs::read(dir.join("copy")));
    (rig, health)
}

fn assert_whole(commands: &[u8]) {
    let mut reader = Reader::for_stream(0);
    reader.push(commands);
    while reader.next_item().unwrap().is_some() {}
    assert_eq!(reader.cut_at(), commands.len() as u64);
}

#[test]
fn a_failure_is_reported_once_and_loses_nothing() {
    let (mut rig, health) = rig();
    health.set(Health::Failing);
    rig.write();
    rig.write_much();
    rig.cluster.run_for(Micros::from_secs(90));
    assert!(rig.field("replication_log_problem").ends_with("no space"));
    assert_ne!(rig.field("replication_log_behind_bytes"), "0");
    let log = rig.cluster.event_log();
    let warnings = log.matches("server: The replication link cannot store");
    assert_eq!(warnings.count(), 1, "{log}");

    health.set(Health::Good);
    rig.assert_copied();
    assert_eq!(rig.field("sync_full"), "1");
}

#[test]
fn a_consumer_that_is_too_far_behind_gets_a_snapshot_and_a_warning() {
    let (mut rig, health) = rig();
    rig.run(&["CONFIG SET repl-backlog-size 16kb"]);
    let limit = [
        "CONFIG",
        "SET",
        "client-output-buffer-limit",
        "replica 3mb 0 0",
    ];
    rig.cluster.ask(rig.server, &limit).unwrap();

    health.set(Health::Stuck);
    rig.write();
    rig.write_much();
    rig.write_much();
    rig.await_field("replication_log_behind_bytes", None);
    rig.await_field("replication_log_state", Some("waiting"));
    rig.write();

    health.set(Health::Good);
    rig.assert_copied();
    assert!(
        rig.cluster
            .event_log()
            .contains("starts over from a snapshot")
    );
}

/// A feed for which the test plays the engine.
struct Script {
    feed: Feed,
    connection: Box<dyn LinkConnection>,
    pieces: Rc<RefCell<Vec<Piece>>>,
}

impl Script {
    fn new(role: LinkRole, stored: Option<Position>) -> Self {
        let pieces = Rc::new(RefCell::new(Vec::new()));
        let shared = Rc::clone(&pieces);
        let store = move |piece: &Piece| {
            shared.borrow_mut().push(piece.clone());
            Poll::Ready(Ok(()))
        };

        let feed = Feed::new(Arc::new(NoWaker), store).resuming(stored);
        Self {
            pieces,
            ..Self::of(feed, role)
        }
    }

    fn of(mut feed: Feed, role: LinkRole) -> Self {
        feed.set_role(role);
        let Some(LinkUpdate::Connected(connection)) = feed.next_update(Micros(0)) else {
            panic!("the feed does not connect");
        };
        Self {
            feed,
            connection,
            pieces: Rc::default(),
        }
    }

    /// Lets the feed work at this second, and returns the last offset that it has acknowledged meanwhile.
    fn acknowledged(&mut self, second: u64) -> Option<u64> {
        while self.feed.next_update(Micros::from_secs(second)).is_some() {}
        let LinkEvent::Received(bytes) = self.connection.next_event()? else {
            return None;
        };
        String::from_utf8(bytes)
            .unwrap()
            .lines()
            .last()?
            .parse()
            .ok()
    }

    /// Sends `text` byte by byte, and returns the new pieces.
    fn send(&mut self, text: &str) -> Vec<Piece> {
        for byte in text.bytes() {
            let mut output = ReplyBuf::new();
            output.tail().push(byte);
            self.connection.send(&output, None);
            while self.feed.next_update(Micros(0)).is_some() {}
        }
        self.pieces.take()
    }
}

pub(super) fn position(id: &str, offset: u64) -> Position {
    Position {
        id: id.to_owned(),
        offset,
    }
}

#[test]
fn a_stored_position_is_resumed_and_heartbeats_only_move_it() {
    let mut script = Script::new(LinkRole::Primary, Some(position("old", 100)));
    let request = script.connection.next_event();
    assert!(
        matches!(request, Some(LinkEvent::Received(bytes)) if bytes.ends_with(b"old\r\n$3\r\n101\r\n"))
    );

    let pieces = script.send("+OK\r\n+CONTINUE new\r\n*1\r\n$4\r\nPING\r\n");
    assert_eq!(
        pieces,
        [Piece::Changes {
            commands: "".into(),
            end: position("new", 114)
        }]
    );
}

#[test]
fn the_snapshot_of_a_leader_ends_when_a_majority_has_confirmed_it() {
    let epoch = Epoch {
        shard: 1,
        number: 1,
        primary: 1,
    };
    let mut script = Script::new(LinkRole::Leader(epoch), None);

    let pieces = script.send("+OK\r\n\n+FULLRESYNC id 7\r\n$EOF:mark\r\nRmark");
    assert_eq!(pieces, [Piece::SnapshotStart, Piece::Snapshot("R".into())]);
    assert_eq!(script.send("*"), [Piece::SnapshotEnd(position("id", 7))]);
}

#[test]
fn a_refusal_is_reported_and_the_feed_asks_again() {
    let mut script = Script::new(LinkRole::Primary, None);
    assert!(script.connection.next_event().is_some());
    script.send("+OK\r\n-ERR not now\r\n");
    assert!(script.feed.status().problem.ends_with("ERR not now"));
    assert_eq!(script.connection.next_event(), Some(LinkEvent::Closed));

    let update = script.feed.next_update(Micros::from_secs(1));
    assert!(matches!(update, Some(LinkUpdate::Connected(_))));
}

const PING: &str = "*1\r\n$4\r\nPING\r\n";

#[test]
fn pieces_overlap_within_the_window_and_are_acknowledged_in_order() {
    // The numbers of the pieces that were offered, each with its health.
    let offered = Rc::new(RefCell::new(Vec::new()));
    let shared = Rc::clone(&offered);
    let store = move |number: u64, _: &Piece| {
        let (mut offered, index) = (shared.borrow_mut(), usize::try_from(number).unwrap());
        if index == offered.len() {
            offered.push(Health::Stuck);
        }
        match offered[index] {
            Health::Good => Poll::Ready(Ok(())),
            Health::Stuck => Poll::Pending,
            Health::Failing => Poll::Ready(Err(io::Error::other("no space"))),
        }
    };
    let feed = Feed::numbered(Arc::new(NoWaker), 3, store).resuming(Some(position("id", 0)));
    let mut script = Script::of(feed, LinkRole::Primary);

    script.send(&format!("+OK\r\n+CONTINUE id\r\n{}", PING.repeat(5)));
    assert_eq!(offered.borrow().len(), 3);
    assert_eq!(script.connection.unsent(), 2 * PING.len());

    *offered.borrow_mut() = vec![Health::Stuck, Health::Failing, Health::Good];
    assert_eq!(script.acknowledged(1), Some(0));
    offered.borrow_mut()[0] = Health::Good;
    assert_eq!(script.acknowledged(2), Some(14));
    assert!(script.feed.status().problem.ends_with("no space"));

    // The two heartbeats that have waited form one piece.
    offered.borrow_mut()[1] = Health::Good;
    assert_eq!(script.acknowledged(3), Some(42));
    offered.borrow_mut()[3] = Health::Good;
    assert_eq!(script.acknowledged(4), Some(70));
}

#[test]
fn pieces_that_fail_because_of_an_earlier_one_cause_no_further_pause() {
    let is_down = Rc::new(Cell::new(true));
    let shared = Rc::clone(&is_down);
    // As on a thread, a later call returns the result of an attempt. It fails unless all earlier pieces were stored.
    let (mut attempts, mut stored) = (BTreeMap::new(), 0);
    let store = move |number: u64, _: &Piece| {
        if shared.get() || !attempts.contains_key(&number) {
            attempts.insert(number, !shared.get() && number == stored);
            return Poll::Pending;
        }
        if attempts.remove(&number) == Some(false) {
            return Poll::Ready(Err(io::Error::other("no space")));
        }
        stored += 1;
        Poll::Ready(Ok(()))
    };
    let feed = Feed::numbered(Arc::new(NoWaker), 4, store).resuming(Some(position("id", 0)));
    let mut script = Script::of(feed, LinkRole::Primary);
    script.send(&format!("+OK\r\n+CONTINUE id\r\n{}", PING.repeat(4)));

    is_down.set(false);
    for (second, offset) in [(1, 0), (2, 56)] {
        let offsets = (0..20).filter_map(|_| script.acknowledged(second));
        assert_eq!(offsets.max(), Some(offset), "{second}");
    }
}

#[test]
fn a_feed_whose_server_has_followed_the_log_does_not_replace_its_own_changes() {
    for is_stored_after_promotion in [false, true] {
        let log = Rc::new(RefCell::new(Vec::new()));
        let is_stuck = Rc::new(Cell::new(false));
        let (target, shared) = (Rc::clone(&log), Rc::clone(&is_stuck));
        let store = move |_, piece: &Piece| {
            if shared.get() {
                return Poll::Pending;
            }
            target.borrow_mut().push(piece.clone());
            Poll::Ready(Ok(()))
        };
        let read = move |first: u64| {
            Poll::Ready(Ok(log.borrow()[usize::try_from(first).unwrap()..].to_vec()))
        };
        let feed = Feed::numbered(Arc::new(NoWaker), 1, store).with_followers(read);
        let mut script = Script::of(feed, LinkRole::Primary);
        script.send("+OK\r\n+FULLRESYNC id 7\r\n$1\r\nR");
        is_stuck.set(is_stored_after_promotion);
        script.send(PING);

        script.feed.set_role(LinkRole::Replica);
        script.connection = script.feed.upstream().unwrap().connect();
        script.acknowledged(1);
        script.feed.set_role(LinkRole::ReturnedPrimary);
        is_stuck.set(false);

        script.connection = (2..10)
            .find_map(
                |second| match script.feed.next_update(Micros::from_secs(second)) {
                    Some(LinkUpdate::Connected(connection)) => Some(connection),
                    _ => None,
                },
            )
            .expect("the feed connects again");
        script.send("+OK\r\n+FULLRESYNC other 0\r\n$1\r\nR");
        script.acknowledged(10);
        let state = script.feed.status().state;
        assert_eq!(state, "refused", "{is_stored_after_promotion}");
    }
}

#[test]
fn pieces_of_a_snapshot_do_not_overlap() {
    let newest = Rc::new(Cell::new(0));
    let shared = Rc::clone(&newest);
    let store = move |number, piece: &Piece| {
        shared.set(number);
        match piece {
            Piece::SnapshotEnd(_) => Poll::Pending,
            _ => Poll::Ready(Ok(())),
        }
    };
    let mut script = Script::of(
        Feed::numbered(Arc::new(NoWaker), 3, store),
        LinkRole::Primary,
    );

    script.send(&format!("+OK\r\n+FULLRESYNC id 7\r\n$1\r\nR{PING}"));
    assert_eq!((newest.get(), script.feed.status().state), (2, "syncing"));
}

fn result_of(mut poll: impl FnMut() -> Poll<io::Result<()>>) -> io::Result<()> {
    let mut wait = Wait::until("the thread has stored the piece");
    loop {
        if let Poll::Ready(result) = poll() {
            return result;
        }
        wait.step();
        thread::yield_now();
    }
}

#[test]
fn a_thread_stores_a_piece_once_for_each_result() {
    let mut calls = 0;
    let fail = move |_: &Piece| {
        calls += 1;
        Err(io::Error::other(format!("call {calls}")))
    };
    let mut store = on_thread(Arc::new(NoWaker), fail).unwrap();
    for message in ["call 1", "call 2"] {
        let result = result_of(|| store(&Piece::SnapshotStart));
        assert_eq!(result.unwrap_err().to_string(), message);
    }
}

#[test]
fn threads_store_pieces_at_the_same_time_and_keep_their_results_apart() {
    let both = Arc::new(Barrier::new(2));
    let meet = move |number: u64, _: &Piece| {
        both.wait();
        Err(io::Error::other(number.to_string()))
    };
    let mut store = store_on_threads(Arc::new(NoWaker), 2, meet).unwrap();

    assert!(store(7, &Piece::SnapshotStart).is_pending());
    for number in [8, 7] {
        let result = result_of(|| store(number, &Piece::SnapshotStart));
        assert_eq!(result.unwrap_err().to_string(), number.to_string());
    }
}
