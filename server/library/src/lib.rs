//! Dovetail as a library: a Redis-compatible storage engine with pluggable backends. It runs on Linux.
//!
//! # A server in your tests
//!
//! [`Server`] runs in a thread of your process, and stops when it is dropped. Any Redis client can connect to it.
//!
//! ```
//! use dovetail_db::Server;
//! use dovetail_db::config::{Config, LogLevel, SavePoints};
//! use std::io::{Read, Write};
//! use std::os::unix::net::UnixStream;
//!
//! let socket = format!("{}/test-{}.sock", std::env::temp_dir().display(), std::process::id());
//! let mut config = Config::default();
//! config.network.port = 0; // no TCP
//! config.network.unixsocket = socket.as_str().into();
//! config.persistence.save = SavePoints(Vec::new());
//! config.logging.loglevel = LogLevel::Nothing;
//! let server = Server::start(config)?;
//!
//! let mut client = UnixStream::connect(&socket)?;
//! client.write_all(b"PING\r\n")?;
//! let mut reply = [0; 7];
//! client.read_exact(&mut reply)?;
//! assert_eq!(&reply, b"+PONG\r\n");
//! server.stop()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! `maxmemory` needs [`CountingAllocator`] as the global allocator of your program, as in the last example. Without it the server
//! refuses the directive, and so it does with those about the process, such as `daemonize`.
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
    BackendError, Backends, CountingAllocator, LinkEntry, Server, SinkEntry, main_with,
};
