//! Parses the shebang line of a script (`#!lua flags=no-writes,allow-stale`) or of a library (`#!lua name=mylib`).

use dovetail_resp::split_args;

/// The flags that a script or a function declares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Declared {
    /// The script has a `#!` line. Always true for functions, even without flags.
    pub any: bool,
    /// `no-writes`: it may not write.
    pub no_writes: bool,
    /// `allow-oom`: it may run when `maxmemory` is reached.
    pub allow_oom: bool,
    /// `allow-stale`: it may run on a replica with stale data.
    pub allow_stale: bool,
    /// `no-cluster`: it may not run in a cluster.
    pub no_cluster: bool,
    /// `allow-cross-slot-keys`: its keys may lie in several slots.
    pub allow_cross_slot_keys: bool,
}

impl Declared {
    /// The flags with their names, in the order in which FUNCTION LIST reports them.
    const fn fields(&mut self) -> [(&'static str, &mut bool); 5] {
        [
            ("no-writes", &mut self.no_writes),
            ("allow-oom", &mut self.allow_oom),
            ("allow-stale", &mut self.allow_stale),
            ("no-cluster", &mut self.no_cluster),
            ("allow-cross-slot-keys", &mut self.allow_cross_slot_keys),
        ]
    }

    /// Sets the flag `name`. Returns false if there is no such flag.
    #[must_use]
    pub(super) fn declare(&mut self, name: &[u8]) -> bool {
        let mut known = self.fields().into_iter();
        let Some((_, is_set)) = known.find(|(flag, _)| flag.as_bytes() == name) else {
            return false;
        };
        *is_set = true;
        true
    }

    /// The names of the flags that are set.
    #[must_use]
    pub fn names(mut self) -> Vec<&'static str> {
        let set = self.fields().into_iter().filter(|(_, is_set)| **is_set);
        set.map(|(name, _)| name).collect()
    }
}

/// Parses the flags of `source`. Also returns the length of the line, which is not part of the Lua
/// code.
///
/// # Errors
/// The error line.
pub fn read(source: &[u8]) -> Result<(Declared, usize), Vec<u8>> {
    if !source.starts_with(b"#!") {
        return Ok((Declared::default(), 0));
    }
    let Some(end) = memchr::memchr(b'\n', source) else {
        return Err(b"ERR Invalid script shebang".to_vec());
    };

    let invalid = || b"ERR Invalid engine in script shebang".to_vec();
    let parts = split_args::split(&source[..end]).map_err(|_| invalid())?;
    let (engine, options) = parts.split_first().ok_or_else(invalid)?;
    if engine != b"#!lua" {
        return Err([b"ERR Unexpected engine in script shebang: ", &engine[..]].concat());
    }

    // `any` records that the script has a shebang line, even one without flags.
    let mut declared = Declared {
        any: true,
        ..Declared::default()
    };
    for option in options {
        let Some(flags) = option.strip_prefix(b"flags=") else {
            return Err([b"ERR Unknown lua shebang option: ", &option[..]].concat());
        };
        if !flags.is_empty() {
            for flag in flags.split(|byte| *byte == b',') {
                if !declared.declare(flag) {
                    return Err([b"ERR Unexpected flag in script shebang: ", flag].concat());
                }
            }
        }
    }
    Ok((declared, end))
}

/// The error for the name of a library or a function. Redis has the same text for both.
pub(super) const INVALID_NAME: &str = "ERR Library names can only contain letters, numbers, or \
                                       underscores(_) and must be at least one character long";

/// Whether a library or a function may have this name.
pub(super) fn is_valid_name(name: &[u8]) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    !name.is_empty() && name.iter().all(is_allowed)
}

/// Parses the library name from the shebang line of `source`. Also returns the length of that line, as [`read`]
/// does.
///
/// # Errors
/// The error line.
pub(super) fn read_library(source: &[u8]) -> Result<(Vec<u8>, usize), Vec<u8>> {
    let error = |text: &str| Err(text.as_bytes().to_vec());
    let quoting = |before: &str, arg: &[u8], after: &str| {
        Err([before.as_bytes(), arg, after.as_bytes()].concat())
    };

    if !source.starts_with(b"#!") {
        return error("ERR Missing library metadata");
    }
    let line = memchr::memchr(b'\n', source).map(|end| &source[..end]);
    let argv = line.and_then(|line| split_args::split(line).ok());
    let Some((line, argv)) = line.zip(argv) else {
        return error("ERR Invalid library metadata");
    };

    // The first word is `#!` followed by the name of the engine, which may be empty.
    let engine = argv.first().and_then(|first| first.strip_prefix(b"#!"));
    let engine = engine.unwrap_or_default();
    let mut name = None;
    for option in argv.iter().skip(1) {
        let parts = option.split_at_checked(b"name=".len());
        let Some((_, value)) = parts.filter(|(prefix, _)| prefix.eq_ignore_ascii_case(b"name="))
        else {
            return quoting("ERR Invalid metadata value given: ", option, "");
        };
        if name.replace(value.to_vec()).is_some() {
            return error("ERR Invalid metadata value, name argument was given multiple times");
        }
    }

    let Some(name) = name else {
        return error("ERR Library name was not given");
    };
    if !is_valid_name(&name) {
        return error(INVALID_NAME);
    }
    if !engine.eq_ignore_ascii_case(b"lua") {
        return quoting("ERR Engine '", engine, "' not found");
    }
    Ok((name, line.len()))
}
