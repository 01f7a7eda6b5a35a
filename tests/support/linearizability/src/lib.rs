//! Histories of client operations, and the check that they are linearizable.
//!
//! The search for a valid order is that of the crate `porcupine-rs`. This package has the operations, their generator, the
//! model of a single server, and the explanation of a violation. Simulations, tests and benchmarks share it.
//!
//! ```
//! use std::time::Duration;
//! use dovetail_history::{Generator, History, Reply, Verdict, Workload};
//!
//! let (mut generator, mut history) = (Generator::new(7, &Workload::ALL), History::default());
//! let (client, server) = (0, 6379);
//! let operation = generator.next(client);
//! let id = history.invoke(client, server, operation.clone(), 0);
//! // Send `operation.commands()`, and read one reply for each.
//! let outcome = operation.outcome(&[Reply::Error("LOADING".into())]);
//! generator.observe(client, &operation, &outcome);
//! history.complete(id, outcome, 150);
//! assert_eq!(history.check(Duration::from_secs(60)), Verdict::Linearizable);
//! ```

#![forbid(unsafe_code)]

mod check;
mod clients;
mod generator;
mod history;
mod model;
mod operation;

pub use check::{Anomaly, Verdict, Violation};
pub use clients::{Clients, Habits, await_primaries, primaries};
pub use generator::{Generator, Workload};
pub use history::{History, Record};
pub use operation::{Action, Operation, Outcome, Reply, Step};
