//! The process title, which programs such as `ps` show. It overwrites the memory in which the kernel has put
//! the command line.
//!
//! Shape: the environment follows the command line there. [`ProcessTitle::take_over`] copies the environment elsewhere,
//! so that both areas are free for the title.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::ptr::NonNull;
use std::time::Duration;

/// Field numbers in `/proc/self/stat`. `FIRST_FIELD` is the first one after the program's name, which may contain
/// spaces. The bounds of the command line and of the environment start at `ARGUMENTS_BEGIN`.
const FIRST_FIELD: usize = 3;
const ARGUMENTS_BEGIN: usize = 48;
/// The name of the allocator's thread.
const ALLOCATOR: &str = "jemalloc_bg_thd";
/// How many milliseconds to wait for a new thread to set its name, which shows whether it is the allocator's.
const UNNAMED_MAX_MS: u32 = 2000;

/// The memory that holds the title. Each process has only one.
#[derive(Debug)]
pub struct ProcessTitle {
    at: NonNull<u8>,
    len: usize,
}

impl ProcessTitle {
    /// Takes over the memory of the command line and of the environment; [`std::env::args`] then returns parts of
    /// the title. `None` if this process has other threads already, if the name of an environment variable cannot be
    /// copied, or if `/proc` does not say where that memory is.
    #[must_use]
    pub fn take_over() -> Option<Self> {
        let (at, len) = place()?;
        let is_odd = |(name, _): (OsString, OsString)| name.as_bytes().contains(&b'=');
        if !is_alone()? || std::env::vars_os().any(is_odd) {
            return None;
        }
        for (name, value) in std::env::vars_os() {
            // SAFETY: no other thread reads or changes the environment.
            unsafe { std::env::set_var(name, value) };
        }
        Some(Self { at, len })
    }

    /// Replaces the title. A longer one is cut off.
    pub fn set(&mut self, title: &str) {
        // The last byte stays 0: the old arguments still end there.
        let len = title.len().min(self.len - 1);
        // SAFETY: the range is writable and belongs to this value. Code that still has a pointer into the range
        // reads only up to the next zero byte, and the last byte of the range is zero.
        unsafe { self.at.as_ptr().copy_from(title.as_ptr(), len) };
        // SAFETY: `len` is less than the length of the range.
        let rest = unsafe { self.at.add(len) };
        // SAFETY: the rest of the range.
        unsafe { rest.as_ptr().write_bytes(0, self.len - len) };
    }
}

/// Whether this process has no other thread. The allocator's thread does not count, because the allocator reads the
/// environment only when the process starts.
fn is_alone() -> Option<bool> {
    let own = std::fs::read_to_string("/proc/self/comm").ok()?;
    for _ in 0..UNNAMED_MAX_MS {
        let others = names_of_others()?;
        let mut others = others.iter().filter(|name| name.trim_end() != ALLOCATOR);
        match others.next() {
            None => return Some(true),
            // This may be the allocator's new thread, which has not set its own name yet: wait and check again.
            Some(name) if *name == own => std::thread::sleep(Duration::from_millis(1)),
            Some(_) => return Some(false),
        }
    }
    Some(false)
}

/// The names of all threads but the first one.
fn names_of_others() -> Option<Vec<String>> {
    // `std::process::id` has another number if /proc belongs to an outer PID namespace.
    let first = std::fs::read_link("/proc/self").ok()?;
    let threads = std::fs::read_dir("/proc/self/task").ok()?.flatten();
    let others = threads.filter(|thread| thread.file_name() != first);
    let names =
        others.filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
    Some(names.collect())
}

/// The address and length of the command line and the environment together, if they are adjacent.
fn place() -> Option<(NonNull<u8>, usize)> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let (_, fields) = stat.rsplit_once(')')?;
    let fields = fields
        .split_whitespace()
        .skip(ARGUMENTS_BEGIN - FIRST_FIELD);
    let mut ends = fields.map_while(|field| field.parse::<usize>().ok());
    let [begin, end, next, last] = std::array::from_fn(|_| ends.next().unwrap_or(0));
    let end = if next == end { last } else { end };
    let at = NonNull::new(std::ptr::with_exposed_provenance_mut(begin))?;
    (end > begin).then(|| (at, end - begin))
}
