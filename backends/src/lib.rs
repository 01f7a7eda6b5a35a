//! Implementations of the engine's traits (pollers, disk, persistence, eviction), and system calls.
//!
//! | directory | what it holds |
//! | --- | --- |
//! | [`announcer`] | the thread that tells the members of a shard that this server is busy |
//! | [`child`] | forked child processes, in which the engine writes snapshots |
//! | [`cold`] | the stores for values that do not fit into memory |
//! | [`compression`] | LZ4 and Zstandard with trained dictionaries, for values in memory |
//! | [`container`] | how much memory and CPU time the process may use |
//! | [`debug_children`] | forked child processes, in which clients debug scripts |
//! | [`disk`] | files, with threads for syncs, removals and other jobs |
//! | [`eviction`] | the eviction policies |
//! | [`lazyfree`] | the thread that frees large values |
//! | [`persistence`] | RDB snapshots and the AOF |
//! | [`poller`] | `io_uring`, `epoll`, `poll` and `select` |
//! | [`replication`] | how many replicas must acknowledge a change before its reply is sent |
//! | [`resolver`] | threads that look up host names |
//! | [`tls`] | certificates, keys, and the encryption of one connection |
//! | [`sys`] | thin safe wrappers over system calls; the only `unsafe` code of this package |

#![deny(unsafe_code)]

pub mod announcer;
pub mod child;
pub mod cold;
pub mod compression;
pub mod container;
pub mod debug_children;
pub mod disk;
pub mod eviction;
pub mod lazyfree;
pub mod memory_gauge;
pub mod persistence;
pub mod poller;
pub mod replication;
pub mod resolver;
#[expect(
    unsafe_code,
    reason = "this folder wraps system calls in safe functions"
)]
pub mod sys;
pub mod tls;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Whether this package was compiled with `opt-level = 0`.
///
/// It stands for the whole server: each request passes through it, and no profile gives it a level of its own. Debug
/// assertions would not tell, because the profile `ci` has them and is optimized.
pub const IS_UNOPTIMIZED: bool = cfg!(unoptimized);

/// Locks `mutex`, even if a thread has panicked while holding it. No lock of this package guards data that a panic
/// could leave half changed.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
