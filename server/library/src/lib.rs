//! Dovetail as a library: a Redis-compatible storage engine with pluggable backends. It runs on Linux.
//!
//! # A server in your tests
//!
//! [`TestServer`] runs in a thread of your test, on a free port, and leaves no files. Pass its URL to any Redis client. You
//! control its clock, and can make requests fail with a [`Fault`].
//!
//! ```
//! use dovetail_db::{Fault, TestServer};
//! use std::time::Duration;
//!
//! let server = TestServer::start()?;
//! let url = server.url(); // such as redis://127.0.0.1:40123
//! # use std::io::{BufRead, BufReader, Write};
//! # let mut client = BufReader::new(std::net::TcpStream::connect(server.address())?);
//! # let mut send = |command: &str| -> std::io::Result<String> {
//! #     client.get_mut().write_all(format!("{command}\r\n").as_bytes())?;
//! #     let mut reply = String::new();
//! #     client.read_line(&mut reply)?;
//! #     Ok(reply.trim_end().to_owned())
//! # };
//!
//! // `send` stands for your client.
//! send("SET session ann EX 3600")?;
//! server.advance_clock(Duration::from_secs(3600))?;
//! assert_eq!(send("EXISTS session")?, ":0");
//!
//! server.inject(Fault::error("LOADING try again").command("GET"))?;
//! assert_eq!(send("GET session")?, "-LOADING try again");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Outside of tests, [`Server`] runs a server with any [`config::Config`] in a thread. Both return an [`Error`], whose
//! [`ErrorKind`] tells a wrong configuration from an address that is in use, or from data that cannot be loaded.
//!
//! `maxmemory` needs [`CountingAllocator`] as the global allocator of your program, as in the last example. Without it both
//! refuse the directive, and so they do with those about the process, such as `daemonize`.
//!
//! # The engine without sockets
//!
//! [`Embedded`] runs commands in your thread. You pass the time and a seed, so a test can repeat a run, and need not wait for
//! a TTL. With [`options`] as they are, it counts no memory and stores nothing, so it refuses `maxmemory`, `save` and the like.
//!
//! ```
//! use dovetail_db::{Embedded, Micros, Now, Value};
//!
//! let at = |secs: u64| Now { monotonic: Micros::from_secs(secs), unix_us: secs * 1_000_000 };
//! let mut engine = Embedded::new(dovetail_db::options(1), at(1))?;
//!
//! engine.query(at(1), &[b"SET", b"greeting", b"hello", b"EX", b"60"]);
//! assert_eq!(engine.query(at(11), &[b"TTL", b"greeting"]), [Value::Integer(50)]);
//! assert_eq!(engine.query(at(62), &[b"GET", b"greeting"]), [Value::Null]);
//! # Ok::<(), dovetail_db::StartError>(())
//! ```
//!
//! # Failovers in your tests
//!
//! With the cargo feature `simulator`, the module `simulator` runs replicas, sentinels and clusters on a simulated network
//! and clock. A test can then partition, kill and pause them, and repeat any run from its seed.
//!
//! # Your own backend
//!
//! Implement a trait of [`seam`], and register it in [`Backends`]. It then stands beside the built-in ones:
//! `CONFIG SET maxmemory-policy allkeys-two-choices` selects this one.
//!
//! ```no_run,standalone_crate
//! use dovetail_db::seam::eviction::{Candidates, EvictionPolicy, Pick, PolicyEntry, PolicyMemory, Touch, Victim};
//! use dovetail_db::{Backends, CountingAllocator};
//! use std::process::ExitCode;
//!
//! // `maxmemory` limits what this allocator counts.
//! #[global_allocator]
//! static ALLOCATOR: CountingAllocator = CountingAllocator;
//!
//! /// Of two random keys, evicts the less recently used one.
//! struct TwoChoices;
//!
//! impl EvictionPolicy for TwoChoices {
//!     fn pick(&mut self, keys: &mut dyn Candidates, _steps: &mut u32) -> Pick {
//!         let two = [keys.sample(), keys.sample()];
//!         match two.into_iter().flatten().min_by_key(|candidate| candidate.clock) {
//!             Some(older) => Pick::Victim(Victim { key: older.key, rank: 0 }),
//!             None => Pick::Nothing,
//!         }
//!     }
//!
//!     fn memory(&self) -> PolicyMemory {
//!         PolicyMemory::default()
//!     }
//! }
//!
//! fn main() -> Result<ExitCode, dovetail_db::BackendError> {
//!     let policy = PolicyEntry::new("two-choices", |_| Box::new(TwoChoices)).touch(Touch::FineClock);
//!     let backends = Backends::default().with_eviction_policy(policy)?;
//!     Ok(dovetail_db::main_with(std::env::args_os(), backends))
//! }
//! ```
//!
//! The crate `dovetail-conformance` has a macro for each seam, which tests that a backend keeps its contract.

#![forbid(unsafe_code)]

pub use dovetail_backends as backends;
pub use dovetail_engine::base::{Micros, Now};
pub use dovetail_engine::embed::Embedded;
pub use dovetail_engine::resp::Value;
pub use dovetail_engine::{
    EngineOptions, StartError, base, command, config, dataset, options, resp, seam,
};
pub use dovetail_server::{
    BackendError, Backends, CountingAllocator, Error, ErrorKind, Fault, LinkEntry, Server,
    SinkEntry, TestServer, main_with,
};
#[cfg(feature = "simulator")]
pub use dovetail_simulator as simulator;
