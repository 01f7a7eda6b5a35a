//! What the sentinels of a cluster promise each other: an epoch has one leader, a configuration epoch has one
//! address, and a sentinel tells others only what a crash cannot undo.
//!
//! Shape: every sentinel reports its files, elections and messages here. A broken promise is a panic in the
//! turn that breaks it.

use crate::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

#[derive(Debug, Default)]
struct Records {
    /// The address of the primary in each configuration epoch.
    addresses: BTreeMap<u64, String>,
    /// The sentinel that was elected in each epoch.
    leaders: BTreeMap<u64, IpAddr>,
}

/// The addresses and leaders that the sentinels of a cluster have had so far. Clones share the same history.
#[derive(Clone, Debug, Default)]
pub struct SentinelHistory(Rc<RefCell<Records>>);

impl SentinelHistory {
    /// The number of elections that a sentinel has won.
    #[must_use]
    pub fn elections(&self) -> usize {
        self.0.borrow().leaders.len()
    }

    pub(super) fn record_address(&self, config_epoch: u64, address: &str) {
        if config_epoch == 0 {
            // Operators choose these addresses.
            return;
        }
        let mut records = self.0.borrow_mut();
        let known = records.addresses.entry(config_epoch);
        let known = known.or_insert_with(|| address.to_owned());
        assert_eq!(
            known, address,
            "configuration epoch {config_epoch} has two addresses"
        );
    }

    pub(super) fn record_leader(&self, epoch: u64, sentinel: IpAddr) {
        let mut records = self.0.borrow_mut();
        let known = *records.leaders.entry(epoch).or_insert(sentinel);
        assert_eq!(known, sentinel, "epoch {epoch} has two leaders");
    }

    /// Checks a message that a sentinel is about to send. `saved` is the state in its file.
    pub(super) fn check_message(&self, saved: &SavedState, bytes: &[u8]) {
        let is_saved = |epoch: u64, latest: u64, what: &str| {
            assert!(
                epoch <= latest,
                "the file has {what} {latest}, but the sentinel tells others {epoch}"
            );
        };
        for value in Value::decode_all(bytes).expect("a sentinel sends whole messages") {
            let Value::Array(words) = &value else {
                continue;
            };
            match &words[..] {
                [Value::Bulk(command), _, hello] if command == b"PUBLISH" => {
                    let hello = hello.text();
                    let words: Vec<&str> = hello.split(',').collect();
                    let [_, _, _, epoch, _, host, port, config_epoch] = words[..] else {
                        panic!("a malformed hello: {hello}");
                    };
                    let config_epoch = number(config_epoch);
                    is_saved(number(epoch), saved.epoch, "current-epoch");
                    is_saved(config_epoch, saved.config_epoch, "config-epoch");
                    self.record_address(config_epoch, &format!("{host}:{port}"));
                }
                [Value::Bulk(command), _, _, _, epoch, _] if command == b"SENTINEL" => {
                    is_saved(number(&epoch.text()), saved.epoch, "current-epoch");
                }
                // The reply to IS-MASTER-DOWN-BY-ADDR: the last number is the epoch of the vote.
                [Value::Integer(_), Value::Bulk(_), Value::Integer(epoch)] => {
                    let epoch = u64::try_from(*epoch).expect("an epoch");
                    is_saved(epoch, saved.leader_epoch, "leader-epoch");
                }
                _ => {}
            }
        }
    }
}

/// The state in the configuration file of a sentinel that watches one primary.
#[derive(Debug, Default)]
pub(super) struct SavedState {
    pub(super) id: String,
    pub(super) epoch: u64,
    /// The epoch of its last vote.
    pub(super) leader_epoch: u64,
    pub(super) config_epoch: u64,
    /// The address of the primary; empty while it watches none.
    pub(super) address: String,
}

impl SavedState {
    pub(super) fn read(file: &[u8]) -> Self {
        let mut state = Self::default();
        for line in String::from_utf8_lossy(file).lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["sentinel", "myid", id] => id.clone_into(&mut state.id),
                ["sentinel", "monitor", _, host, port, _] => {
                    state.address = format!("{host}:{port}");
                }
                ["sentinel", "current-epoch", epoch] => state.epoch = number(epoch),
                ["sentinel", "leader-epoch", _, epoch] => state.leader_epoch = number(epoch),
                ["sentinel", "config-epoch", _, epoch] => state.config_epoch = number(epoch),
                _ => {}
            }
        }
        state
    }
}

fn number(word: &str) -> u64 {
    word.parse().expect("a sentinel writes numbers")
}
