//! An empty replication link to copy: it shows every change that the engine has executed.
//!
//!     cargo run -p dovetail-backends --example replication_link
//!
//! To send changes to other servers in a way of your own, copy this file and add your link to
//! `Parts::replication_links`. The stream that replicas follow by `PSYNC` exists beside it.

use dovetail_engine::base::Now;
use dovetail_engine::embed::Embedded;
use dovetail_engine::seam::replication::{ChangeBatch, ReplicationLink};
use std::cell::RefCell;
use std::rc::Rc;

/// Collects the changes. A link to another server would give them to a thread that sends them.
#[derive(Debug, Default)]
struct Capture(Rc<RefCell<Vec<u8>>>);

impl ReplicationLink for Capture {
    fn name(&self) -> &'static str {
        "capture"
    }

    /// Required: with `true`, the engine records changes and gives them to `send`.
    fn is_active(&self) -> bool {
        true
    }

    /// Required: take the changes at once, without waiting for the network.
    fn send(&mut self, changes: ChangeBatch<'_>) {
        self.0.borrow_mut().extend_from_slice(changes.bytes);
    }
}

/// Runs the requests and returns the changes that they have made, in the Redis protocol.
fn changes_of(requests: &[&[&[u8]]]) -> Vec<u8> {
    let captured = Rc::default();
    let mut parts = dovetail_engine::parts(1);
    parts
        .replication_links
        .push(Box::new(Capture(Rc::clone(&captured))));
    let mut engine = Embedded::new(parts, Now::default()).expect("the default configuration");
    for request in requests {
        engine.call(Now::default(), request);
    }
    captured.take()
}

fn main() -> std::io::Result<()> {
    use std::io::Write as _;
    let changes = changes_of(&[
        &[b"SET", b"user:7", b"Ann"],
        &[b"INCRBYFLOAT", b"n", b"0.5"],
    ]);
    std::io::stdout().write_all(&changes)
}

#[test]
fn a_link_gets_changes_but_no_reads() {
    let changes = changes_of(&[&[b"GET", b"k"], &[b"SET", b"k", b"v"], &[b"DEL", b"none"]]);
    let select = b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n".as_slice();
    let set = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n".as_slice();
    assert_eq!(changes, [select, set].concat());
}
