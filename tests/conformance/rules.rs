//! Runs a case, and quotes the rules of the contract that it checks if it fails.
//!
//! The macros list each case with the numbers of its rules. The text comes from the documentation of the seam, so there is no
//! second copy to keep true.

use crate::wait::within_time_limit;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The numbered rules in the documentation of a trait.
#[derive(Clone, Copy, Debug)]
pub struct Contract {
    name: &'static str,
    /// The file with the rules, relative to `engine/seam/src`.
    path: &'static str,
    source: &'static str,
}

macro_rules! contracts {
    ($($constant:ident: $name:literal in $path:literal;)*) => { $(
        pub const $constant: Contract = Contract {
            name: $name,
            path: $path,
            source: include_str!(concat!("../../engine/seam/src/", $path)),
        };
    )* };
}

contracts! {
    ACK_POLICY: "AckPolicy" in "replication/ack.rs";
    APPEND_LOG: "AppendLog" in "persistence/log.rs";
    CHECKPOINTS: "Checkpoints" in "cold/checkpoint.rs";
    COLD_STORE: "ColdStore" in "cold.rs";
    COMPRESSOR: "Compressor" in "compression.rs";
    DISK: "Disk" in "disk.rs";
    EVICTION_POLICY: "EvictionPolicy" in "eviction.rs";
    FIELD_INDEX: "FieldIndex" in "index.rs";
    PERSISTENCE: "Persistence" in "persistence.rs";
    POLLER: "Poller" in "poller.rs";
    REPLICATION_LINK: "ReplicationLink" in "replication.rs";
    UPSTREAM: "Upstream" in "replication/upstream.rs";
    VALUE_TYPE: "ValueType" in "value_type/mod.rs";
}

impl Contract {
    /// Runs a case that checks the rules with these numbers. A case without numbers checks what single methods promise.
    pub fn check(self, rules: &[u32], case: impl FnOnce() + Send + 'static) {
        // Quoting first makes a wrong number fail with a correct backend, too.
        let quoted = self.quote(rules);

        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| within_time_limit(case))) {
            let formatted = panic.downcast_ref::<String>().map(String::as_str);
            let message = formatted.or(panic.downcast_ref::<&str>().copied());
            // The whole message has been printed already, and can be long.
            let summary = message.and_then(|message| message.lines().next());
            panic!("{}\n\n{quoted}", summary.unwrap_or("the case has failed"));
        }
    }

    fn quote(self, rules: &[u32]) -> String {
        let Self { name, path, .. } = self;
        let place = format!("engine/seam/src/{path}");
        if rules.is_empty() {
            return format!("This case checks what the methods of `{name}` promise in {place}.");
        }

        let quote = |&number| format!("Rule {number} of `{name}`: {}\n", self.rule(number));
        let quoted = String::from_iter(rules.iter().map(quote));
        format!("This case checks the contract in {place}:\n{quoted}")
    }

    /// The text of an item of the numbered list in the documentation.
    pub(crate) fn rule(self, number: u32) -> String {
        let label = format!(" {number}. ");
        let mut lines = self.source.lines().map(|line| {
            let text = line.strip_prefix("///").or(line.strip_prefix("//!"));
            text.unwrap_or_default()
        });

        let Some(first) = lines.find_map(|line| line.strip_prefix(&label)) else {
            panic!("the contract of `{}` has no rule {number}", self.name);
        };
        let continued = lines.take_while(|line| line.starts_with("    "));
        Vec::from_iter([first].into_iter().chain(continued).map(str::trim)).join("\n    ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: Contract = Contract {
        name: "Example",
        path: "example.rs",
        source: "/// 1. One.\n/// 2. Two\n///    lines.\n/// 3. Three.\n///\n///     code\n",
    };

    #[test]
    #[should_panic(
        expected = "it broke\n\nThis case checks the contract in engine/seam/src/example.rs:\n\
            Rule 2 of `Example`: Two\n    lines.\nRule 3 of `Example`: Three.\n"
    )]
    fn a_failure_quotes_its_rules() {
        EXAMPLE.check(&[2, 3], || panic!("it broke\nwith details"));
    }

    #[test]
    #[should_panic(expected = "the contract of `Example` has no rule 4")]
    fn a_wrong_number_fails_a_case_that_passes() {
        EXAMPLE.check(&[4], || {});
    }
}
