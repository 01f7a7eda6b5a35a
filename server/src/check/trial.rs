//! Loads an AOF with the engine of the server, because only running its commands shows whether a server accepts them.
//!
//! Cost: as much memory as a server with this dataset. The trial ends before it takes the memory of other programs.

use super::convert::{begin_replay, replay_more};
use super::report::{Checked, Role, Status, Unreadable, Verdict};
use dovetail_backends::container::free_memory_bytes;
use dovetail_backends::sys::process::resident_bytes;
use dovetail_config::{Config, Text};
use dovetail_core::embed::NullHost;
use dovetail_server::command_line::check::Arguments;
use std::path::Path;

/// The share of the free memory that a trial may take, in percent.
const MEMORY_PERCENT: u64 = 75;
const TOO_LARGE: Unreadable = Unreadable::because(
    "its format is intact, but too little memory is free to run its commands; --no-replay leaves that out",
);

/// If `checked` is an AOF whose format is intact, loads it, and changes its verdict if that fails.
pub(crate) fn load(checked: &mut Checked, args: &Arguments) {
    let mut files = checked.files.iter();
    let is_log = files.any(|file| file.role == Role::Manifest || file.log.is_some());
    if !is_log || args.no_replay || checked.status() != Status::Whole {
        return;
    }

    let bytes_max = free_memory_bytes() / 100 * MEMORY_PERCENT;
    let verdict = match replay(&checked.path, args, bytes_max) {
        Ok(true) => return,
        Ok(false) => Verdict::Unreadable(TOO_LARGE),
        Err(why) => Verdict::Refused(why),
    };

    // The verdict goes to the file that the error names, or else to the first one.
    let paths: Vec<&Path> = checked.files.iter().map(|file| &*file.path).collect();
    let named = first_named(&paths, &verdict.to_string());
    checked.files[named.unwrap_or(0)].verdict = verdict;
}

/// The index of the first of `paths` whose file name appears in `error`. The engine reports a failed
/// start only as text. A name that is part of a longer one in the text does not count: a base file
/// of Redis 6 is called `appendonly.aof`, and the names of all other files begin with that.
fn first_named(paths: &[&Path], error: &str) -> Option<usize> {
    let name_in_error = |path: &&Path| {
        let name = path.file_name()?.to_string_lossy().into_owned();
        error.contains(&name).then_some(name)
    };
    let names: Vec<Option<String>> = paths.iter().map(name_in_error).collect();

    let is_part_of_another = |name: &str| {
        let mut others = names.iter().flatten();
        others.any(|other| other != name && other.contains(name))
    };
    names.iter().position(|name| {
        name.as_deref()
            .is_some_and(|name| !is_part_of_another(name))
    })
}

/// Loads the AOF. Returns false if it takes more than `bytes_max` of memory.
fn replay(log: &Path, args: &Arguments, bytes_max: u64) -> Result<bool, String> {
    let mut config = Config::default();
    config.persistence.dbfilename = Text::default();
    config.limits.databases = args.databases;
    config.limits.proto_max_bulk_len = args.proto_max_bulk_len;
    let before = resident_bytes();
    let mut engine = begin_replay(log, args.tiered_dir.as_deref(), config, Box::new(NullHost))?;
    while !replay_more(&mut engine)? {
        if resident_bytes().saturating_sub(before) > bytes_max {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_inside_a_longer_name_is_not_blamed() {
        let paths = ["d/a.aof.manifest", "d/a.aof", "d/a.aof.1.incr.aof"].map(Path::new);
        assert_eq!(
            first_named(&paths, "bad command in d/a.aof.1.incr.aof"),
            Some(2)
        );
        assert_eq!(first_named(&paths, "bad command in d/a.aof"), Some(1));
        assert_eq!(first_named(&paths, "out of memory"), None);
    }
}
