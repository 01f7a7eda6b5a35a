//! SLOWLOG TIMES: what clients have waited for whose replies were late.

use super::delayed_replies::rig_without_acknowledgements;
use super::expiry::ticking;
use super::{Rig, parts_with};
use dovetail_seam::machine::Machine as _;

impl Rig {
    /// Ends the iteration as the event loop does, before it waits for the next events.
    fn finish_iteration(&mut self) {
        self.end_iteration();
        self.engine.wait_timeout(self.now());
    }

    /// The last argument of each command in the log of slow replies, and what its client has waited for, in milliseconds:
    /// other requests or a pause, the command itself, the disk, and replicas. The newest comes first.
    fn late_replies(&mut self, client: usize) -> Vec<(String, [u64; 4])> {
        self.received(client);
        let text = self.run(client, &["SLOWLOG TIMES -1"]);
        let mut entries = text.split("$2\r\nid\r\n");
        assert!(entries.next().is_some_and(|head| head.starts_with('*')));
        let entries = entries.map(|entry| {
            let after = |name: &str| entry.split_once(name).unwrap().1;
            let times = ["queue", "execution", "disk", "replicas"].map(|part| {
                let micros = after(&format!("{part}-usec\r\n:")).split_once('\r');
                micros.unwrap().0.parse::<u64>().unwrap() / 1000
            });
            let words = after("command\r\n")
                .split_once("\r\n$6\r\nclient")
                .unwrap()
                .0;
            (words.rsplit('\n').next().unwrap().to_owned(), times)
        });
        entries.collect()
    }
}

fn late(word: &str, times: [u64; 4]) -> (String, [u64; 4]) {
    (word.to_owned(), times)
}

#[test]
fn a_slow_request_tells_waiting_from_working() {
    let mut parts = parts_with(&[(b"slowlog-log-slower-than", b"1000")]);
    parts.clock_ns = ticking;
    let mut rig = Rig::with(parts);
    let client = rig.connect();
    rig.finish_iteration();
    // With this monotonic clock, each command takes a millisecond.
    rig.send(client, b"GET a\r\nGET b\r\nGET c\r\n");
    rig.finish_iteration();
    let expected = [("c", 2), ("b", 1), ("a", 0)];
    let expected = expected.map(|(key, queue)| late(key, [queue, 1, 0, 0]));
    assert_eq!(rig.late_replies(client), expected);
    rig.run(
        client,
        &["SLOWLOG RESET", "CONFIG SET slowlog-log-slower-than -1"],
    );
    rig.finish_iteration();
    assert_eq!(rig.late_replies(client), []);
}

#[test]
fn a_request_that_has_waited_for_the_end_of_a_pause_is_late() {
    let mut rig = Rig::new();
    let clients = [rig.connect(), rig.connect(), rig.connect()];
    rig.run(clients[0], &["CLIENT PAUSE 1000 WRITE"]);
    rig.run(clients[1], &["SET a 1"]);
    rig.run(clients[2], &["SET b 1"]);
    rig.advance_ms(500);
    rig.run(clients[0], &["CLIENT UNPAUSE"]);
    rig.finish_iteration();
    // There is one entry, and not one for each client.
    assert_eq!(rig.late_replies(clients[0]), [late("set", [500, 0, 0, 0])]);
    assert_eq!(
        rig.run(clients[0], &["SLOWLOG LEN"]),
        ":0\r\n",
        "no command was slow"
    );
}

#[test]
fn a_request_that_has_waited_for_replicas_is_late() {
    let (mut rig, client) = rig_without_acknowledgements();
    let other = rig.connect();
    rig.run(client, &["SET a 1"]);
    rig.finish_iteration();
    rig.run(other, &["SET a 1"]);
    rig.advance_ms(700);
    rig.finish_iteration();
    rig.advance_ms(1_300);
    rig.finish_iteration();
    assert!(rig.received(client).starts_with("-UNCERTAIN "));
    let reader = rig.connect();
    assert_eq!(rig.late_replies(reader), [late("set", [0, 0, 0, 2000])]);
}
