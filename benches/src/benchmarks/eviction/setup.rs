//! A way to configure eviction: a policy for the whole server, or for the database of the cache alone.

use dovetail_seam::eviction::{NO_EVICTION, Scope};

use super::application::OtherKeys;
use crate::load::recorded::Directives;
use crate::parameters::Scenario;
use crate::record::row;

/// The setting of a row whose policy applies only to this database.
pub(super) const DATABASE: &str = "database";
const POLICY: &str = "maxmemory-policy";
pub(crate) const POLICY_OF_DATABASES: &str = "maxmemory-policy-db";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Setup {
    pub(crate) policy: String,
    /// The only database from which the policy evicts.
    pub(crate) database: Option<u32>,
}

impl Setup {
    pub(super) fn of_policy(policy: &str) -> Self {
        Self {
            policy: policy.to_owned(),
            database: None,
        }
    }

    /// The setup of a recorded server, or else the default. `None` if several of its databases evict in different ways.
    pub(crate) fn present(directives: &Directives) -> Option<Self> {
        let policy = directives.get(POLICY).map_or(NO_EVICTION, String::as_str);
        let words = directives.get(POLICY_OF_DATABASES).into_iter();
        let words = Vec::from_iter(words.flat_map(|pairs| pairs.split_whitespace()));
        let exceptions = words.as_chunks().0.iter().filter(|[_, own]| *own != policy);

        let (policy, database) = match Vec::from_iter(exceptions)[..] {
            [] => (policy, None),
            [&[db, own]] if policy == NO_EVICTION => (own, Some(db.parse().ok()?)),
            _ => return None,
        };
        let policy = policy.to_owned();
        Some(Self { policy, database })
    }

    /// The settings of a row that stand for the setup.
    pub(super) fn settings(&self) -> Scenario {
        let mut settings = Scenario::default();
        settings.push(row::POLICY, &self.policy);
        if let Some(db) = self.database {
            settings.push(DATABASE, &db.to_string());
        }
        settings
    }

    pub(crate) fn of_settings(settings: &Scenario) -> Self {
        Self {
            policy: settings.given(row::POLICY).unwrap_or_default().to_owned(),
            database: settings.given(DATABASE).and_then(|db| db.parse().ok()),
        }
    }

    /// The names and values of its directives. The benchmark sets these, and the screen prints them.
    pub(crate) fn directives(&self) -> Vec<(&'static str, String)> {
        match self.database {
            None => vec![(POLICY, self.policy.clone())],
            Some(db) => vec![
                (POLICY, NO_EVICTION.to_owned()),
                (POLICY_OF_DATABASES, format!("{db} {}", self.policy)),
            ],
        }
    }

    pub(crate) fn has_scope(&self, scope: Scope) -> bool {
        self.policy.starts_with(scope.prefix())
    }

    /// Whether it cannot evict the `others`. That it has not done so in a short run would prove nothing.
    pub(super) fn protects(&self, others: OtherKeys) -> bool {
        match others {
            _ if self.policy == NO_EVICTION || self.database.is_some() => true,
            OtherKeys::None => true,
            OtherKeys::WithoutTtl => self.has_scope(Scope::Volatile),
            OtherKeys::WithTtl | OtherKeys::Unseen => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn present_setup_is_known_if_at_most_one_database_differs() {
        for (policy, of_databases, settings) in [
            ("volatile-lru", "", Some("policy=volatile-lru")),
            (
                NO_EVICTION,
                "0 noeviction 2 allkeys-lru",
                Some("policy=allkeys-lru database=2"),
            ),
            ("allkeys-lru", "0 noeviction", None),
        ] {
            let directives = [(POLICY, policy), (POLICY_OF_DATABASES, of_databases)];
            let directives = directives.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let present = Setup::present(&directives.into());
            assert_eq!(
                present.map(|setup| setup.settings().to_string()).as_deref(),
                settings
            );
        }
    }
}
