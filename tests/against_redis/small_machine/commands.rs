//! The commands from which a burst is drawn: the lines of `commands.txt`. A test checks them against Redis's command table.

use std::sync::LazyLock;

use crate::types::Type;

/// What a burst sends for each of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Command {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// The words of the requests, with placeholders, and with `;` between two requests.
    pub(crate) template: &'static str,
    /// The names of the types that it applies to, or `any`.
    types: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Once,
    /// The key is gone afterwards.
    Removes,
    /// It may run any number of times, and the data do not grow.
    Repeats,
    /// It runs before the operation, so that the keys expire during it.
    Expires,
}

const ANY_TYPE: &str = "any";

const EXPIRY: Command = Command {
    name: "expiry",
    kind: Kind::Expires,
    template: "PEXPIRE %key %ttl",
    types: ANY_TYPE,
};

pub(crate) static COMMANDS: LazyLock<Vec<Command>> = LazyLock::new(|| {
    let mut commands = vec![EXPIRY];
    let mut types = ANY_TYPE;
    for line in include_str!("commands.txt").lines() {
        if let Some(names) = line.strip_prefix('[') {
            types = names.trim_end_matches(']');
        } else if !line.is_empty() && !line.starts_with('#') {
            commands.push(Command::parse(line, types));
        }
    }
    commands
});

impl Command {
    fn parse(line: &'static str, types: &'static str) -> Self {
        let (kind, template) = match line.split_once(' ') {
            Some(("once", template)) => (Kind::Once, template),
            Some(("removes", template)) => (Kind::Removes, template),
            Some(("repeats", template)) => (Kind::Repeats, template),
            _ => panic!("the line {line:?} does not begin with its kind"),
        };
        let last_request = template.rsplit(" ; ").next().unwrap_or(template);
        Self {
            name: last_request.split(' ').next().unwrap_or(last_request),
            kind,
            template,
            types,
        }
    }

    pub(crate) fn applies_to_any_type(self) -> bool {
        self.types == ANY_TYPE
    }

    pub(crate) fn applies_to(self, of: Type) -> bool {
        self.applies_to_any_type() || self.types.split(' ').any(|name| name == of.name)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use anyhow::Result;
    use dovetail_tests::oracle::NewerServer;

    use super::COMMANDS;

    /// The writes that no burst sends, by the reason.
    const LEFT_OUT: [&str; 4] = [
        // They leave no data to check.
        "FLUSHALL FLUSHDB SWAPDB",
        // No shape has numbers or HyperLogLogs.
        "INCR INCRBY INCRBYFLOAT INCREX DECR DECRBY PFADD PFMERGE PFDEBUG",
        // They need a payload, another server or a cluster.
        "RESTORE RESTORE-ASKING MIGRATE TRIMSLOTS",
        // It changes no key.
        "FUNCTION",
    ];

    #[test]
    fn each_write_of_redis_has_one_line() -> Result<()> {
        let mut names = BTreeSet::new();
        let left_out = LEFT_OUT.iter().flat_map(|names| names.split(' '));
        for name in COMMANDS.iter().map(|command| command.name).chain(left_out) {
            assert!(names.insert(name), "{name} occurs twice");
        }

        let redis = NewerServer::Redis88.launch()?.start()?;
        let writes = redis.client()?.run("COMMAND LIST FILTERBY ACLCAT write")?;
        let mut missing = BTreeSet::new();
        for write in writes.elements() {
            let write = write.text().to_uppercase();
            let container = write.split('|').next().unwrap_or(&write);
            if !names.contains(container) {
                missing.insert(write);
            }
        }
        assert!(writes.elements().len() > 100, "{writes}");
        assert!(missing.is_empty(), "commands.txt lacks {missing:?}");
        Ok(())
    }
}
