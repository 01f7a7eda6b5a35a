//! Variants of a server: the values of a directive, each of which is measured as a system of its own.

use dovetail_config::{Config, Source, Visibility, all, find};

use super::systems::{Kind, System};
use crate::own;
use crate::scenario::persist::Setting;

/// The name that stands for several directives at once: the kind of persistence.
pub(crate) const PERSISTENCE: &str = "persistence";
/// The name whose values are the replication links of another crate.
pub(crate) const LINK: &str = "link";
/// The value of [`LINK`] for a server without such a link.
pub(crate) const NO_LINK: &str = "none";
/// The directive whose values may come from another crate.
const POLLER: &str = "poller";

/// The values of one directive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Variants {
    /// The text of the user: `NAME=VALUE,VALUE`.
    pub(crate) text: String,
    values: Vec<Value>,
}

/// Which servers have a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// Dovetail.
    Own,
    /// Dovetail and its peers.
    All,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Value {
    /// How it appears in the name of the system.
    name: String,
    /// Which servers have it.
    scope: Scope,
    /// The options for the server's command.
    options: Vec<String>,
    /// The poller, if this is one.
    poller: Option<String>,
}

/// Whether [`Variants::parse`] knows a name.
pub(crate) fn is_known(name: &str) -> bool {
    name == PERSISTENCE || name == LINK || find(name.as_bytes()).is_some()
}

/// The directive with the name that is most like `name`, for messages.
pub(crate) fn similar(name: &str) -> Option<&'static str> {
    let rows = all().filter(|row| row.visibility == Visibility::Shown);
    let shared = |other: &str| {
        let same = name.bytes().zip(other.bytes());
        same.take_while(|(one, other)| one == other).count()
    };
    let best = rows.map(|row| row.name).max_by_key(|other| shared(other))?;
    (shared(best) >= 4).then_some(best)
}

impl Variants {
    /// Parses `NAME=VALUE,VALUE`.
    ///
    /// # Errors
    /// If the directive does not exist or refuses a value.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (name, values) = text
            .split_once('=')
            .ok_or_else(|| format!("'{text}' is not of the form DIRECTIVE=VALUE,VALUE"))?;
        let values = values.split(',').map(|value| match name {
            PERSISTENCE => persistence(value),
            LINK => link(value),
            POLLER => poller(value),
            _ => directive(name, value),
        });
        Ok(Self {
            text: text.to_owned(),
            values: values.collect::<Result<_, _>>()?,
        })
    }

    /// The system with each of the values that it has, or unchanged if it has none.
    fn of(&self, system: System) -> Vec<System> {
        let applies = |value: &&Value| match system.kind {
            Kind::Dovetail(_) => true,
            Kind::Peer => value.scope == Scope::All,
            Kind::Null(_) => false,
        };
        if !self.values.iter().any(|value| applies(&value)) {
            return vec![system];
        }
        let with = |value: &Value| {
            let mut system = system.clone();
            system.name = format!("{}-{}", system.name, value.name);
            system.options.extend(value.options.iter().cloned());
            if let Some(poller) = &value.poller {
                let mut words = system.words.iter_mut();
                if words.any(|word| word == "--poller")
                    && let Some(word) = words.next()
                {
                    word.clone_from(poller);
                }
                system.kind = Kind::Dovetail(poller.clone());
            }
            system
        };
        self.values.iter().filter(applies).map(with).collect()
    }
}

/// Each system with all combinations of the values.
pub(crate) fn combine(systems: Vec<System>, variants: &[Variants]) -> Vec<System> {
    let step = |systems: Vec<System>, variants: &Variants| {
        let each = systems.into_iter().flat_map(|system| variants.of(system));
        each.collect::<Vec<System>>()
    };
    variants.iter().fold(systems, step)
}

fn poller(value: &str) -> Result<Value, String> {
    let known = crate::null::poller_names();
    if !known.iter().any(|name| name == value) {
        let known = known.join(", ");
        return Err(format!("unknown poller '{value}'; known are {known}"));
    }
    own::poller(value).map_err(|error| format!("{error:#}"))?;
    Ok(Value {
        name: value.to_owned(),
        scope: Scope::Own,
        options: Vec::new(),
        poller: Some(value.to_owned()),
    })
}

fn directive(name: &str, value: &str) -> Result<Value, String> {
    let Some((_, row)) = find(name.as_bytes()) else {
        let hint =
            similar(name).map_or_else(String::new, |other| format!("; did you mean {other}?"));
        return Err(format!("Dovetail has no directive '{name}'{hint}"));
    };
    let set = row.set(
        &mut Config::default(),
        &[value.as_bytes()],
        Source::FirstLine,
    );
    set.map_err(|error| format!("{name} '{value}': {error}"))?;
    Ok(Value {
        name: value.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-"),
        scope: Scope::Own,
        options: vec![format!("--{name}"), value.to_owned()],
        poller: None,
    })
}

fn persistence(value: &str) -> Result<Value, String> {
    // Without a running rewrite, `hybrid` is the same as `aof-everysec`.
    let stored = [
        Setting::Rdb,
        Setting::AofNo,
        Setting::AofEverysec,
        Setting::AofAlways,
    ];
    let built_in = |setting: Setting| Value {
        name: setting.name(),
        scope: Scope::All,
        options: match setting {
            Setting::Rdb => ["--save", "1 1"].map(str::to_owned).to_vec(),
            other => other.options(),
        },
        poller: None,
    };
    let mut known = vec![built_in(Setting::None)];
    known.extend(stored.map(built_in));
    for own in &own::added().persistence {
        for mut value in stored.map(built_in) {
            value.name = format!("{}-{}", own.name, value.name.trim_start_matches("aof-"));
            value.scope = Scope::Own;
            value
                .options
                .extend([own::PERSISTENCE_OPTION, own.name].map(str::to_owned));
            known.push(value);
        }
    }
    one_of(known, PERSISTENCE, value)
}

fn link(value: &str) -> Result<Value, String> {
    let with = |name: &str, options: &[&str]| Value {
        name: name.to_owned(),
        scope: Scope::Own,
        options: options.iter().map(|&word| word.to_owned()).collect(),
        poller: None,
    };
    let mut known = vec![with(NO_LINK, &[])];
    let links = own::added().links.iter();
    known.extend(links.map(|(name, _)| with(name, &[own::LINK_OPTION, name])));
    one_of(known, LINK, value)
}

/// The value with this name, or an error that names all.
fn one_of(known: Vec<Value>, word: &str, name: &str) -> Result<Value, String> {
    let names: Vec<&str> = known.iter().map(|value| value.name.as_str()).collect();
    let error = format!("unknown {word} '{name}'; known are {}", names.join(", "));
    let found = known.into_iter().find(|value| value.name == name);
    found.ok_or(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn system(name: &str, kind: Kind) -> System {
        System {
            name: name.to_owned(),
            kind,
            words: ["server", "--poller", "epoll"].map(str::to_owned).to_vec(),
            options: Vec::new(),
        }
    }

    fn names(texts: &[&str]) -> Vec<String> {
        let own = system("dovetail", Kind::Dovetail("epoll".to_owned()));
        let systems = vec![own, system("redis", Kind::Peer)];
        let variants: Vec<Variants> = texts
            .iter()
            .map(|text| Variants::parse(text).unwrap())
            .collect();
        let systems = combine(systems, &variants).into_iter();
        systems.map(|system| system.name).collect()
    }

    #[test]
    fn only_dovetail_has_its_own_directives() {
        let expected = ["dovetail-fork", "dovetail-slices", "redis"];
        assert_eq!(names(&["snapshot-by=fork,slices"]), expected);
        let expected = [
            "dovetail-none",
            "dovetail-aof-always",
            "redis-none",
            "redis-aof-always",
        ];
        assert_eq!(names(&["persistence=none,aof-always"]), expected);
        assert_eq!(names(&["hz=10,100", "snapshot-by=fork,slices"]).len(), 5);
    }

    #[test]
    fn values_become_options_of_the_command() {
        let variants = Variants::parse("persistence=rdb").unwrap();
        let own = system("dovetail", Kind::Dovetail("epoll".to_owned()));
        let words = combine(vec![own], &[variants])[0].command(7, &[]);
        assert_eq!(words[words.len() - 4..], ["--save", "", "--save", "1 1"]);
        let variants = Variants::parse("poller=select").unwrap();
        let own = system("dovetail", Kind::Dovetail("epoll".to_owned()));
        let select = &combine(vec![own], &[variants])[0];
        assert_eq!(select.words, ["server", "--poller", "select"]);
        assert_eq!(select.kind, Kind::Dovetail("select".to_owned()));
    }

    #[test]
    fn wrong_names_and_values_are_refused_with_the_known_ones() {
        for (text, part) in [
            ("snapshot-by", "is not of the form"),
            ("snapshot-with=fork", "did you mean snapshot-by?"),
            ("snapshot-by=spoon", "fork"),
            ("persistence=tape", "aof-everysec"),
            ("link=pigeon", "unknown link 'pigeon'; known are none"),
            ("xyz=1", "has no directive 'xyz'"),
            ("poller=kqueue", "known are io_uring, epoll, poll, select"),
        ] {
            let error = Variants::parse(text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
