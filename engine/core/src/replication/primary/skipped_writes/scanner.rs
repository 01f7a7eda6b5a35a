//! Finds certain commands in the replication stream, without a copy and without a look at their values.

use super::Name;
use dovetail_resp::split_header;
use std::collections::BTreeMap;

/// The one optional command whose loss changes the data: the members of a set would never expire.
pub(super) const MEMBER_TTL: Name = "spexpireat";
/// The index of the wrapped command's name in an [optional](dovetail_aof::write::optional) record.
const WRAPPED_NAME_INDEX: usize = 4;

/// Reads records from parts of the stream. A part can end before, inside or after a large argument, but in no header or name.
#[derive(Debug, Default)]
pub(super) struct Scanner {
    wanted: BTreeMap<&'static [u8], Name>,
    /// The bytes that are left of the current argument.
    unread: usize,
    /// The index of the next argument.
    index: usize,
    is_script: bool,
    lowercase: Vec<u8>,
}

impl Scanner {
    pub(super) fn new(wanted: impl Iterator<Item = Name>) -> Self {
        Self {
            wanted: wanted.map(|name| (name.as_bytes(), name)).collect(),
            ..Self::default()
        }
    }

    /// Calls `found` for each wanted command in the next part of the stream.
    pub(super) fn scan(&mut self, mut bytes: &[u8], found: &mut dyn FnMut(Name)) {
        loop {
            let skipped = self.unread.min(bytes.len());
            self.unread -= skipped;
            bytes = &bytes[skipped..];

            if let Ok((len, rest)) = split_header(bytes, b'$') {
                if let Some(name) = self.take_arg(&rest[..len.min(rest.len())]) {
                    found(name);
                }
                self.unread = len + b"\r\n".len();
                bytes = rest;
            } else if let Ok((_, rest)) = split_header(bytes, b'*') {
                self.index = 0;
                bytes = rest;
            } else {
                debug_assert!(
                    bytes.is_empty(),
                    "a part of the stream ends inside a header"
                );
                return;
            }
        }
    }

    /// The wanted command that the next argument names, if any.
    fn take_arg(&mut self, arg: &[u8]) -> Option<Name> {
        self.index += 1;
        match self.index - 1 {
            0 => {
                self.lowercase.clear();
                self.lowercase
                    .extend(arg.iter().map(u8::to_ascii_lowercase));
                self.is_script = self.lowercase == b"eval";
                // Redis need not list the internal commands of its search module.
                if self.lowercase.starts_with(b"ft._") {
                    return Some("ft.create");
                }
                self.wanted.get(self.lowercase.as_slice()).copied()
            }
            WRAPPED_NAME_INDEX if self.is_script => arg
                .eq_ignore_ascii_case(MEMBER_TTL.as_bytes())
                .then_some(MEMBER_TTL),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_aof::write;

    #[test]
    fn names_are_found_around_a_value_that_looks_like_a_command_and_arrives_in_parts() {
        let mut value = Vec::new();
        write::command(&mut value, ["VADD", "k"]);
        let mut stream = Vec::new();
        write::command(&mut stream, [b"Json.Set".as_slice(), b"vadd", &value]);
        let value_end = stream.len() - 2;
        write::optional(&mut stream, &[b"SPEXPIREAT", b"k", b"1"]);
        write::optional(&mut stream, &[b"XCFGSET", b"k", b"1"]);

        for cut in value_end - value.len()..=value_end {
            let mut scanner = Scanner::new(["json.set", "vadd", "xcfgset"].into_iter());
            let mut found = Vec::new();
            for part in [&stream[..cut], &stream[cut..]] {
                scanner.scan(part, &mut |name| found.push(name));
            }
            assert_eq!(found, ["json.set", "spexpireat"], "cut at {cut}");
        }
    }
}
