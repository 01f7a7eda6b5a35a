//! The directives that a test server takes from a configuration file or from the environment.
//!
//! Those may be production's. So this is a list of what to keep: whatever is not on it could name a path, a port or another
//! server, and is dropped.

use dovetail_base::glob::{self, CaseFold};
use dovetail_config::{Directive, find, text};

/// The name of the file in which a test server keeps its configuration. A file of this name is read as it is.
pub(crate) const OWN_FILE: &str = "test-server.conf";

/// Patterns for the names of the harmless directives, separated by white space.
const HARMLESS: &str = "
    include loadmodule redis-version extended-redis-compatibility poller io-threads* hz dynamic-hz timeout tcp-keepalive
    maxclients* databases client-*-limit proto-max-bulk-len command-max-* tracking-table-max-keys busy-reply-threshold lua-*
    requirepass masterauth tls-*-pass user rename-command acllog-max-len acl-pubsub-default
    slowlog-* commandlog-* latency-* notify-keyspace-events key-memory-histograms
    maxmemory* lfu-* expiry-cycle expire-jitter active* lazyfree-* hash-* list-* set-max-* zset-* hll-* stream-* array-*
    bf-* bf.* cf-* ts-* search-* value-compression* sanitize-dump-payload
    tiering tiered-store tiered-compression tiered-max-disk tiered-min-value-size tiered-page-size tiered-policy
    appendonly appendfsync persistence-backend backend-parameters snapshot-method aof-* auto-aof-* rdb-format rdbcompression rdbchecksum
    cluster-enabled cluster-databases cluster-node-timeout cluster-require-full-coverage cluster-allow-*
";

pub(crate) fn is_harmless(directive: &Directive) -> bool {
    let name = directive.name.as_bytes();
    let mut patterns = HARMLESS.split_ascii_whitespace();
    patterns.any(|pattern| glob::matches(pattern.as_bytes(), name, CaseFold::Sensitive))
}

/// The text of a configuration file with empty lines in place of the directives that are not harmless. Adds their names to
/// `dropped`. An invalid line stays, so that it gets its usual error.
pub(crate) fn keep_harmless(file: &[u8], dropped: &mut Vec<&'static str>) -> Vec<u8> {
    let mut kept = Vec::new();
    for (number, line) in text::lines(file) {
        if number > 1 {
            kept.push(b'\n');
        }
        let words = text::split(line).unwrap_or_default();
        match words.first().and_then(|name| find(name)) {
            Some((name, directive)) if !is_harmless(directive) => {
                if !dropped.contains(&name) {
                    dropped.push(name);
                }
            }
            _ => kept.extend_from_slice(line),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_config::Kind;

    /// The harmless directives whose values are not numbers, switches or keywords. None is a path or an address, except that
    /// of `include`, whose file is filtered too, and that of `loadmodule`, which is never opened.
    const FREE_FORM: &str = "
        client-output-buffer-limit requirepass rename-command user redis-version aof-rewrite-cpulist backend-parameters
        latency-tracking-info-percentiles notify-keyspace-events maxmemory-policy-db hash-seed
        bf-error-rate bf.bloom-tightening-ratio ts-ignore-max-val-diff ts-compaction-policy masterauth tls-key-file-pass
        tls-client-key-file-pass include loadmodule search-* list-max-ziplist-entries
    ";

    #[test]
    fn every_harmless_directive_has_a_value_that_cannot_point_anywhere() {
        let mut free_form = Vec::new();
        for directive in dovetail_config::all().filter(|row| is_harmless(row)) {
            let name = directive.name;
            let is_place = |word| ["port", "bind", "dir", "file", "url", "ip"].contains(&word);
            assert!(
                name.ends_with("-pass") || !name.split('-').any(is_place),
                "{name}"
            );
            let is_plain = matches!(
                directive.kind,
                Kind::Bool
                    | Kind::Int { .. }
                    | Kind::Clamped { .. }
                    | Kind::Memory { .. }
                    | Kind::SignedMemory
                    | Kind::MemoryOrPercent
                    | Kind::OrAuto(_)
                    | Kind::Choice(_)
                    | Kind::Choices(_)
                    | Kind::Backend(_)
            );
            if !is_plain {
                free_form.push(name);
            }
        }
        assert_eq!(
            free_form,
            Vec::from_iter(FREE_FORM.split_ascii_whitespace())
        );
    }

    #[test]
    fn every_other_directive_is_dropped_under_each_of_its_names() {
        for directive in dovetail_config::all() {
            for name in directive.names() {
                let file = format!("# a comment\n  \"{}\" value\r\n", name.to_uppercase());
                let mut dropped = Vec::new();
                let kept = keep_harmless(file.as_bytes(), &mut dropped);
                let is_kept = is_harmless(directive);
                assert_eq!(kept != b"# a comment\n\n", is_kept, "{name}");
                assert_eq!(dropped.is_empty(), is_kept, "{name}");
            }
        }
    }

    #[test]
    fn every_pattern_names_a_directive() {
        for pattern in HARMLESS.split_ascii_whitespace() {
            let matches = |row: &Directive| {
                glob::matches(pattern.as_bytes(), row.name.as_bytes(), CaseFold::Sensitive)
            };
            assert!(dovetail_config::all().any(matches), "{pattern}");
        }
    }
}
