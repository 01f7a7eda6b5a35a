//! The directives with which the servers of a section were started.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::distinct;

/// The directives of each system, by its name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Settings(BTreeMap<String, BTreeMap<String, String>>);

impl Settings {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records a start of `system`. Only what all its starts share is kept: the rest follows from the scenarios.
    pub(crate) fn add(&mut self, system: String, directives: BTreeMap<String, String>) {
        self.0
            .entry(system)
            .and_modify(|known| known.retain(|name, value| directives.get(name) == Some(value)))
            .or_insert(directives);
    }

    /// The line of a configuration file that gives `system` its value of the directive `name`.
    pub(crate) fn line(&self, system: &str, name: &str) -> Option<String> {
        Some(config_line(name, self.0.get(system)?.get(name)?))
    }

    pub(crate) fn of(&self, system: &str) -> Option<&BTreeMap<String, String>> {
        self.0.get(system)
    }

    pub(super) fn rename(&mut self, new_name: impl Fn(&str) -> String) {
        let all = std::mem::take(&mut self.0).into_iter();
        self.0 = all.map(|(system, own)| (new_name(&system), own)).collect();
    }

    pub(super) fn join(&mut self, other: Self) {
        for (system, directives) in other.0 {
            self.add(system, directives);
        }
    }

    /// A sentence for each group of systems that have the same directives.
    pub(crate) fn sentences(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for directives in distinct(self.0.values().filter(|own| !own.is_empty())) {
            let group = self.0.iter().filter(|(_, own)| *own == directives);
            let systems = Vec::from_iter(group.map(|(system, _)| system.as_str())).join(", ");
            let lines = directives
                .iter()
                .map(|(name, value)| config_line(name, value));
            let lines = Vec::from_iter(lines).join(", ");
            sentences.push(format!("Settings of {systems}: {lines}."));
        }
        sentences
    }
}

fn config_line(name: &str, value: &str) -> String {
    match value {
        "" => format!("{name} \"\""),
        _ => format!("{name} {value}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_all_starts_of_a_system_share_is_named() {
        let mut settings = Settings::default();
        for (system, hz) in [("a", "1"), ("b", "1"), ("c", "1"), ("c", "2")] {
            let directives =
                [("hz", hz), ("save", "")].map(|(name, value)| (name.into(), value.into()));
            settings.add(system.to_owned(), directives.into());
        }
        let expected = [
            r#"Settings of a, b: hz 1, save ""."#,
            r#"Settings of c: save ""."#,
        ];
        assert_eq!(settings.sentences(), expected);
    }
}
