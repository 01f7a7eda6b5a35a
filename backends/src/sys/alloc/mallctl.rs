//! The allocator's own statistics, settings and actions, by their names in the manual of jemalloc.
//!
//! The names come from clients. Only names that cannot damage the memory of the process are used.

use super::jemalloc::mallctl;
use dovetail_seam::host::{AllocatorRequest, AllocatorValue};
use dovetail_seam::poller::SystemError;
use std::ffi::{CStr, CString, c_char, c_int};
use std::ptr::null_mut;

/// The names whose value is a string. The value of any other name is a number, and must not be read as a pointer.
const TEXTS: &[&str] = &[
    "config.malloc_conf",
    "opt.dss",
    "opt.junk",
    "opt.metadata_thp",
    "opt.percpu_arena",
    "opt.thp",
    "opt.zero_realloc",
    "version",
];
/// The suffixes of the names of numbers that may be set. Other settings hold addresses.
const SETTINGS: &[&str] = &["_decay_ms", ".retain_grow_limit"];
/// The suffixes of the names of allowed actions. Other actions free memory that is in use.
const ACTIONS: &[&str] = &["thread.tcache.flush", "thread.idle", ".purge", ".decay"];

/// Reads, sets or runs the jemalloc control `name`. As in Redis, numbers must be as wide as a pointer.
///
/// # Errors
/// When there is no such name, or it does not allow the request.
pub(super) fn ask(name: &str, request: AllocatorRequest) -> Result<AllocatorValue, SystemError> {
    let ends_with = |ends: &[&str]| ends.iter().any(|end| name.ends_with(end));
    let terminated = CString::new(name).map_err(|_| failed(libc::EINVAL))?;
    match request {
        AllocatorRequest::Number => read(&terminated).map(AllocatorValue::Number),
        AllocatorRequest::Set(new) if ends_with(SETTINGS) => {
            let old = read(&terminated)?;
            write(&terminated, new)?;
            Ok(AllocatorValue::Number(old))
        }
        AllocatorRequest::Text if TEXTS.contains(&name) => {
            read_text(&terminated).map(AllocatorValue::Text)
        }
        AllocatorRequest::Text => Err(failed(libc::ENOENT)),
        AllocatorRequest::Run if ends_with(ACTIONS) => {
            run(&terminated).map(|()| AllocatorValue::Done)
        }
        AllocatorRequest::Set(_) | AllocatorRequest::Run => Err(failed(libc::EPERM)),
    }
}

const fn failed(errno: c_int) -> SystemError {
    SystemError::new("mallctl", errno)
}

fn check(errno: c_int) -> Result<(), SystemError> {
    match errno {
        0 => Ok(()),
        errno => Err(failed(errno)),
    }
}

fn read(name: &CStr) -> Result<i64, SystemError> {
    let mut value = 0_i64;
    let mut len = size_of::<i64>();
    let at = (&raw mut value).cast();
    // SAFETY: the name is terminated, and the allocator writes at most `len` bytes of `value`.
    check(unsafe { mallctl(name.as_ptr(), at, &raw mut len, null_mut(), 0) })?;
    Ok(value)
}

fn write(name: &CStr, mut value: i64) -> Result<(), SystemError> {
    let at = (&raw mut value).cast();
    // SAFETY: the name is terminated, and the allocator reads a number of this size or refuses it.
    check(unsafe { mallctl(name.as_ptr(), null_mut(), null_mut(), at, size_of::<i64>()) })
}

/// Reads one of [`TEXTS`].
fn read_text(name: &CStr) -> Result<String, SystemError> {
    let mut text = null_mut::<c_char>();
    let mut len = size_of::<*mut c_char>();
    let at = (&raw mut text).cast();
    // SAFETY: the name is terminated, and the allocator writes the address of a text.
    check(unsafe { mallctl(name.as_ptr(), at, &raw mut len, null_mut(), 0) })?;
    if text.is_null() {
        return Ok(String::new());
    }
    // SAFETY: the text is terminated and never changes.
    let text = unsafe { CStr::from_ptr(text) };
    Ok(text.to_string_lossy().into_owned())
}

/// Runs one of [`ACTIONS`].
fn run(name: &CStr) -> Result<(), SystemError> {
    // SAFETY: the name is terminated; an action has no input and no output.
    check(unsafe { mallctl(name.as_ptr(), null_mut(), null_mut(), null_mut(), 0) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errno(name: &str, request: AllocatorRequest) -> Option<c_int> {
        ask(name, request).err().map(|error| error.errno)
    }

    #[test]
    fn figures_texts_and_actions_have_their_own_names() {
        let decay = "arenas.muzzy_decay_ms";
        let before = ask(decay, AllocatorRequest::Number).unwrap();
        assert_eq!(ask(decay, AllocatorRequest::Set(7000)), Ok(before.clone()));
        let now = ask(decay, AllocatorRequest::Number);
        assert_eq!(now, Ok(AllocatorValue::Number(7000)));
        if let AllocatorValue::Number(before) = before {
            ask(decay, AllocatorRequest::Set(before)).unwrap();
        }
        for name in TEXTS {
            let text = ask(name, AllocatorRequest::Text);
            assert!(matches!(text, Ok(AllocatorValue::Text(_))), "{name}");
        }
        let done = ask("thread.tcache.flush", AllocatorRequest::Run);
        assert_eq!(done, Ok(AllocatorValue::Done));
    }

    #[test]
    fn requests_that_could_damage_memory_are_refused() {
        let address = AllocatorRequest::Set(1);
        assert_eq!(
            errno("arena.0.extent_hooks", address),
            Some(libc::EPERM),
            "an address"
        );
        assert_eq!(
            errno("arena.0.reset", AllocatorRequest::Run),
            Some(libc::EPERM)
        );
        assert_eq!(
            errno("stats.allocated", AllocatorRequest::Text),
            Some(libc::ENOENT)
        );
        assert_eq!(
            errno("nosuch", AllocatorRequest::Number),
            Some(libc::ENOENT)
        );
        assert_eq!(
            errno("arenas.narenas", AllocatorRequest::Number),
            Some(libc::EINVAL),
            "a narrow number"
        );
    }
}
