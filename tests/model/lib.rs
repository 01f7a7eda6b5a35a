//! Checks how threads hand batches to each other, for every order of their steps that the memory model allows.

#![cfg(test)]
#![forbid(unsafe_code)]

#[path = "../../backends/src/poller/threads/exchange.rs"]
#[expect(
    dead_code,
    reason = "the model has no thread that hangs, and does not look for one"
)]
mod exchange;

/// What the mailboxes are made of here.
mod sync {
    pub(super) use loom::sync::atomic::{AtomicBool, Ordering};
    pub(super) use loom::sync::{Mutex, MutexGuard};
}

use exchange::{Batch, Mailbox, Sleeper};
use loom::sync::{Arc, Notify};
use loom::thread;

#[derive(Debug, Default)]
struct Numbers(Vec<u32>);

impl Batch for Numbers {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn append(&mut self, later: &mut Self) {
        self.0.append(&mut later.0);
    }

    fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// A thread that can sleep. `Notify` stands for the eventfd.
struct Thread {
    sleeper: Sleeper,
    eventfd: Notify,
}

impl Thread {
    fn new() -> Self {
        Self {
            sleeper: Sleeper::default(),
            eventfd: Notify::new(),
        }
    }

    fn wake(&self) {
        if self.sleeper.needs_waking() {
            self.eventfd.notify();
        }
    }

    /// Takes the next batch, and sleeps until there is one.
    fn receive(&self, mailbox: &Mailbox<Numbers>) -> Numbers {
        let mut batch = Numbers::default();
        while !mailbox.take(&mut batch) {
            self.sleeper.begin_sleep();
            let has_some = mailbox.take_surely(&mut batch);
            if !has_some {
                self.eventfd.wait();
            }
            self.sleeper.end_sleep();
            if has_some {
                break;
            }
        }
        batch
    }
}

/// Tries all orders in which the threads are interrupted three times in the middle of something. Without a limit, the
/// checker finds no end.
fn check(model: impl Fn() + Sync + Send + 'static) {
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound = Some(3);
    builder.check(model);
}

/// If the receiver slept although there is a batch, no thread would go on, which the checker reports.
#[test]
fn receiver_gets_everything_in_order_and_never_sleeps_too_long() {
    check(|| {
        let shared = Arc::new((Mailbox::default(), Thread::new()));
        let sender = {
            let shared = Arc::clone(&shared);
            thread::spawn(move || {
                for number in 1..=2 {
                    shared.0.put(&mut Numbers(vec![number]));
                    shared.1.wake();
                }
            })
        };
        let mut got = Vec::new();
        while got.len() < 2 {
            got.append(&mut shared.1.receive(&shared.0).0);
        }
        assert_eq!(got, [1, 2]);
        sender.join().unwrap();
    });
}

#[test]
fn sender_without_room_is_woken_when_there_is_some() {
    check(|| {
        let shared = Arc::new((Mailbox::default(), Thread::new(), Thread::new()));
        let sender = {
            let shared = Arc::clone(&shared);
            thread::spawn(move || {
                let (mailbox, receiver, own) = &*shared;
                for number in 1..=2 {
                    let mut batch = Numbers(vec![number]);
                    while !mailbox.put_up_to(1, &mut batch) {
                        own.sleeper.begin_sleep();
                        if !mailbox.has_room(1) {
                            own.eventfd.wait();
                        }
                        own.sleeper.end_sleep();
                    }
                    receiver.wake();
                }
            })
        };
        let (mailbox, own, sending_thread) = &*shared;
        let mut got = Vec::new();
        while got.len() < 2 {
            let mut batch = own.receive(mailbox);
            if batch.bytes() >= 1 {
                sending_thread.wake();
            }
            got.append(&mut batch.0);
        }
        assert_eq!(got, [1, 2]);
        sender.join().unwrap();
    });
}

/// The event loop has a mailbox for each thread. Whichever thread finds it asleep wakes it for all.
#[test]
fn event_loop_hears_every_thread() {
    check(|| {
        let shared = Arc::new(([Mailbox::default(), Mailbox::default()], Thread::new()));
        let senders = [0, 1].map(|index| {
            let shared = Arc::clone(&shared);
            thread::spawn(move || {
                shared.0[index].put(&mut Numbers(vec![1]));
                shared.1.wake();
            })
        });
        let (mailboxes, event_loop) = &*shared;
        let take_all = |got: &mut Numbers| {
            for mailbox in mailboxes {
                let mut batch = Numbers::default();
                mailbox.take_surely(&mut batch);
                got.append(&mut batch);
            }
        };
        let mut got = Numbers::default();
        while got.bytes() < 2 {
            event_loop.sleeper.begin_sleep();
            let before = got.bytes();
            take_all(&mut got);
            if got.bytes() == before {
                event_loop.eventfd.wait();
            }
            event_loop.sleeper.end_sleep();
        }
        for sender in senders {
            sender.join().unwrap();
        }
    });
}
