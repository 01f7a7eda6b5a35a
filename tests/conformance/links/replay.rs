//! What a `Feed` promises to its followers, whatever its log holds, and how the suite treats a link that stalls.

use super::feed::position;
use super::{NoWaker, Rig};
use dovetail_aof::write::command;
use dovetail_base::Micros;
use dovetail_resp::ReplyBuf;
use dovetail_seam::parameters::Parameter;
use dovetail_seam::replication::{
    Feed, LinkEntry, LinkEvent, LinkSettings, Piece, ReplicationLink,
};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::task::Poll;

const FOLDER: Parameter = Parameter::shared_folder("folder", "", "");

/// The log of each test, by its folder.
static LOGS: Mutex<BTreeMap<String, Vec<Piece>>> = Mutex::new(BTreeMap::new());

/// A feed with three pieces in flight, whose log is in memory. Two of three stores are not ready, and every other read.
fn in_memory(settings: LinkSettings) -> Feed {
    let (name, mut calls) = (settings.texts.get(FOLDER), 0_usize);
    let mut failed: Option<u64> = None;
    let store = move |number: u64, piece: &Piece| {
        let (mut logs, index) = (LOGS.lock().unwrap(), usize::try_from(number).unwrap());
        let log = logs.entry(name.clone()).or_default();
        let follows_failure = failed.take().is_some_and(|failed| failed + 1 == number);
        if index < log.len() || follows_failure {
            failed = Some(number);
            return Poll::Ready(Err(io::Error::other("the number is taken")));
        }
        calls += usize::from(index == log.len());
        if index > log.len() || !calls.is_multiple_of(3) {
            return Poll::Pending;
        }
        log.push(piece.clone());
        Poll::Ready(Ok(()))
    };

    let (name, mut is_ready) = (settings.texts.get(FOLDER), true);
    let read = move |first: u64| {
        is_ready = !is_ready;
        if !is_ready {
            return Poll::Pending;
        }
        let mut logs = LOGS.lock().unwrap();
        let later = &logs.entry(name.clone()).or_default()[usize::try_from(first).unwrap()..];
        Poll::Ready(Ok(later.iter().take(2).cloned().collect()))
    };
    Feed::numbered(settings.waker, 3, store).with_followers(read)
}

const IN_MEMORY: LinkEntry =
    LinkEntry::new("in-memory", |settings| Ok(Box::new(in_memory(settings))))
        .with_parameters(&[FOLDER]);

crate::followed_link!(suite: IN_MEMORY);

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
#[should_panic(expected = "the follower has synced (rules 1 and 2 of `Upstream`)")]
fn a_link_whose_reads_never_end_fails_with_its_rules() {
    let stalled = LinkEntry::new("stalled", |settings| {
        // The primary needs one read, to see that the log is empty.
        let mut first = Some(Poll::Ready(Ok(Vec::new())));
        let read = move |_| first.take().unwrap_or(Poll::Pending);
        Ok(Box::new(in_memory(settings).with_followers(read)))
    });
    Rig::with_follower(stalled.with_parameters(&[FOLDER]));
}

fn snapshot(bytes: &'static str, id: &str, offset: u64) -> Vec<Piece> {
    let (bytes, end) = (bytes.into(), position(id, offset));
    vec![
        Piece::SnapshotStart,
        Piece::Snapshot(bytes),
        Piece::SnapshotEnd(end),
    ]
}

fn changes(commands: &'static str, id: &str, offset: u64) -> Vec<Piece> {
    let (commands, end) = (commands.into(), position(id, offset));
    vec![Piece::Changes { commands, end }]
}

/// A feed of a replica, whose log has these pieces.
fn replica_of(log: &[Vec<Piece>]) -> Feed {
    let log = log.concat();
    let read = move |first: u64| Poll::Ready(Ok(log[usize::try_from(first).unwrap()..].to_vec()));
    Feed::numbered(Arc::new(NoWaker), 1, |_, _| Poll::Pending).with_followers(read)
}

/// All that a follower at this position gets on a new connection. `<closed>` marks its end.
fn answer(feed: &mut Feed, id: &str, offset: u64) -> String {
    let mut connection = feed.upstream().unwrap().connect();
    let mut request = ReplyBuf::new();
    command(request.tail(), ["PSYNC", id, &(offset + 1).to_string()]);
    connection.send(&request, None);
    while feed.next_update(Micros(0)).is_some() {}

    let mut text = String::new();
    while let Some(event) = connection.next_event() {
        match event {
            LinkEvent::Received(bytes) => text += &String::from_utf8(bytes).unwrap(),
            _ => text += "<closed>",
        }
    }
    text.replace("\r\n", "|")
}

#[test]
fn a_follower_gets_exactly_what_it_lacks() {
    let abandoned = vec![Piece::SnapshotStart, Piece::Snapshot("junk".into())];
    let mut feed = replica_of(&[
        snapshot("OLD", "a", 0),
        changes("12", "a", 2),
        snapshot("NEW", "a", 10),
        changes("345", "a", 13),
        abandoned,
        changes("67", "b", 15),
    ]);

    let from_snapshot = "+FULLRESYNC a 10|$3|NEW345<closed>";
    for (id, offset, expected) in [
        ("a", 10, "+CONTINUE a|345<closed>"),
        ("a", 12, "+CONTINUE a|5<closed>"),
        // It asks again, and goes on where its last connection has ended.
        ("a", 13, "+CONTINUE b|67"),
        ("b", 13, "+CONTINUE b|67"),
        ("b", 15, "+CONTINUE b|"),
        // A later snapshot has replaced these changes.
        ("a", 1, from_snapshot),
        // The former primary has made changes that never reached the log.
        ("a", 14, from_snapshot),
        ("other", 13, from_snapshot),
    ] {
        assert_eq!(answer(&mut feed, id, offset), expected, "{id}:{offset}");
    }
}

#[test]
fn a_follower_stops_before_a_gap_or_a_repeated_piece() {
    for end in [2, 5] {
        let mut feed = replica_of(&[
            snapshot("RDB", "a", 0),
            changes("12", "a", 2),
            changes("34", "a", end),
        ]);
        assert_eq!(answer(&mut feed, "a", 0), "+CONTINUE a|12<closed>");
        assert!(feed.status().problem.contains("piece 4 does not begin"));
    }
}

#[test]
fn a_follower_of_an_empty_log_is_told_to_ask_again() {
    let mut feed = replica_of(&[vec![Piece::SnapshotStart]]);
    assert!(answer(&mut feed, "a", 0).starts_with("-NOMASTERLINK no primary has written"));
    assert_eq!(feed.status().state, "waiting");
}

#[test]
fn a_follower_that_does_not_read_holds_the_log_back() {
    let large = |offset: u64| Piece::Changes {
        commands: vec![b'x'; 1 << 20].into(),
        end: position("a", offset << 20),
    };
    let mut feed = replica_of(&[snapshot("RDB", "a", 0), vec![large(1), large(2)]]);

    assert_eq!(answer(&mut feed, "a", 0).len() >> 20, 1);
    assert_eq!(feed.status().state, "catching-up");
}

#[test]
fn a_follower_catches_up_until_it_has_taken_the_end_of_the_log() {
    let mut feed = replica_of(&[snapshot("RDB", "a", 0), changes("12", "a", 2)]);
    let mut connection = feed.upstream().unwrap().connect();
    let mut request = ReplyBuf::new();
    command(request.tail(), ["PSYNC", "?", "-1"]);
    connection.send(&request, None);
    while feed.next_update(Micros(0)).is_some() {}
    assert_eq!(feed.status().state, "catching-up");

    assert!(connection.next_event().is_some());
    assert_eq!(feed.status().state, "following");
}
