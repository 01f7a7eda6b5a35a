//! Variants of a server: the values of a directive, each of which is measured as a system of its own.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dovetail_backends::disk::SYSTEM;
use dovetail_backends::persistence::PERSISTENCE_MODES;
use dovetail_config::{BackendName, Source, Visibility, all, find};
use std::path::Path;

use super::peers;
use super::systems::{Kind, System};
use crate::load::recorded::Directives;
use crate::null::THREADS;
use crate::parameters::{Parameters, owned, values_of};
use crate::plugins;
use crate::record::distinct;

/// The parameter that selects servers by a prefix of their names.
pub(crate) const SERVER: &str = "server";
const POLLER: &str = "poller";
/// The parameters that choose or configure the servers to compare. Any directive can be such a parameter, too.
const PARAMETERS: [&str; 9] = [
    SERVER,
    POLLER,
    "link",
    "persistence",
    "snapshot",
    "cold",
    "threads",
    "tls",
    "shards",
];

/// The most primaries of a local cluster.
const MAX_SHARDS: u16 = 64;

/// The sentence that tells the user which parameters choose or configure servers.
pub(crate) fn help() -> String {
    let params = PARAMETERS.join(", ");
    format!(
        "To compare configurations, give several values for {params}, any directive of Dovetail, or a \
         parameter of a backend in use. Other servers get the directives that they have."
    )
}

/// Whether the parameter `param` chooses or configures servers: it is a directive, or is listed in `PARAMETERS`.
pub(crate) fn is_known(param: &str) -> bool {
    PARAMETERS.contains(&param) || find(param.as_bytes()).is_some()
}

/// Whether `params` name the null responder, as a server or by the model that only it has.
pub(crate) fn names_null(params: &Parameters) -> bool {
    let is_null = |prefix: &String| prefix.starts_with("null");
    values_of(params, SERVER).iter().any(is_null) || names_threads(params)
}

fn names_threads(params: &Parameters) -> bool {
    values_of(params, POLLER).iter().any(|name| name == THREADS)
}

/// Whether `system` is a result of `param=text` in [`combine`].
pub(crate) fn has_value(system: &System, param: &str, text: &str) -> bool {
    if param == SERVER {
        return system.name.starts_with(text);
    }
    let is_applied = |value: &Value| system.settings.given(param) == Some(&value.text);
    Value::parse(param, text).is_ok_and(|values| values.iter().any(is_applied))
}

/// The directive that a parameter sets. Most have its name.
fn directive_of(param: &str) -> &str {
    match param {
        "snapshot" => "snapshot-method",
        "cold" => "tiered-store",
        "threads" => "io-threads",
        other => other,
    }
}

/// Whether the setting `param=text` changes nothing on a server with the `present` directives, and the defaults otherwise.
pub(crate) fn is_present(param: &str, text: &str, present: &Directives) -> bool {
    let backends = plugins::backends();
    if let Some((_, directive)) = find(directive_of(param).as_bytes()) {
        let with = |value: Option<&str>| {
            let mut config = backends.default_config();
            if let Some(value) = value {
                let _checked_before =
                    directive.set(&mut config, &[value.as_bytes()], Source::FirstLine);
            }
            config
        };
        let before = with(present.get(directive.name).map(String::as_str));
        let is_automatic = param == POLLER && text == plugins::default_poller();
        return is_automatic || directive.has_same_value(&before, &with(Some(text)));
    }

    let (owner, name) = param.split_once('.').unwrap_or(("", param));
    let owners = backends
        .tunables()
        .into_iter()
        .filter(|one| owner.is_empty() || one.name == owner);
    let mut defaults = owners.filter_map(|backend| Some(backend.parameter(name)?.default_text()));
    let plain = [
        ("tls", "no"),
        ("shards", "0"),
        ("link", "none"),
        ("persistence", "none"),
        ("ack", "async"),
    ];
    plain.contains(&(param, text)) || defaults.any(|default| default == text)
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

/// The server options for a kind of persistence with a log: `aof`, or `hybrid` for one with an RDB preamble. A suffix such as
/// `-always` sets `appendfsync`, which is otherwise `everysec`. Empty for other kinds. Automatic rewrites are off: only
/// the benchmark starts one.
pub(crate) fn aof_options(kind: &str) -> Vec<&str> {
    let (format, sync) = kind.split_once('-').unwrap_or((kind, "everysec"));
    let preamble = match format {
        "aof" => "no",
        "hybrid" => "yes",
        _ => return Vec::new(),
    };
    let log = ["--appendonly", "yes", "--appendfsync", sync];
    let base = ["--aof-use-rdb-preamble", preamble];
    [&log[..], &base, &["--auto-aof-rewrite-percentage", "0"]].concat()
}

/// Makes a variant of each system for every combination of the values in `params` that the system supports. A peer
/// that lacks a parameter keeps its name, and gets a remark. The parameter `server` limits which systems are used.
/// Remote servers are always used, and beside them only the local ones that `server` names. The servers keep their files in `dir`.
pub(crate) fn combine(
    systems: Vec<System>,
    params: &Parameters,
    dir: &Path,
) -> Result<Vec<System>> {
    combine_asking(systems, params, dir, peers::directives_among)
}

/// Like [`combine`]. `ask` returns those of some directives that a peer has.
fn combine_asking(
    systems: Vec<System>,
    params: &Parameters,
    dir: &Path,
    ask: impl Fn(&System, &[String]) -> Result<Vec<String>>,
) -> Result<Vec<System>> {
    let mut varied = Vec::new();
    for (param, texts) in params.iter().filter(|(param, _)| param != SERVER) {
        let values = texts.iter().map(|text| {
            let mut values = Value::parse(param, text)?;
            values.retain(|value| text != "all" || value.starts_in(dir));
            Ok(values)
        });
        varied.push((param.as_str(), values.collect::<Result<Vec<_>>>()?.concat()));
    }
    let directives = varied.iter().flat_map(|(_, values)| values);
    let directives = distinct(directives.filter_map(Value::directive));

    let prefixes = values_of(params, SERVER);
    let takes_all = prefixes.is_empty() && systems.iter().all(|system| system.remote.is_none());
    let is_chosen = |system: &System| {
        let is_named = prefixes
            .iter()
            .any(|prefix| system.name.starts_with(prefix));
        let has_threads = names_threads(params) && system.kind == Kind::Null(THREADS.to_owned());
        takes_all || is_named || has_threads || system.remote.is_some()
    };

    let mut all = Vec::new();
    for mut system in systems {
        let may_be_chosen = is_chosen(&system)
            || prefixes
                .iter()
                .any(|prefix| prefix.starts_with(&system.name));
        let mut supported = Vec::new();
        let mut directives = directives.clone();
        // Only another machine makes it worthwhile to compare the pollers of a Dovetail that runs as a peer.
        directives.retain(|name| name != POLLER || system.remote.is_some());
        if system.kind == Kind::Peer && may_be_chosen && !directives.is_empty() {
            match ask(&system, &directives) {
                Ok(answer) => supported = answer,
                Err(error) => system.remarks.push(format!(
                    "{} could not be asked for its directives ({})",
                    system.name,
                    // Reports take the text before a colon for the name of a measurement.
                    format!("{error:#}").replace(": ", ", ")
                )),
            }
        }
        all.extend(variants_of(system, &varied, &supported));
    }

    for prefix in prefixes {
        let names: Vec<&str> = all.iter().map(|one| one.name.as_str()).collect();
        ensure!(
            names.iter().any(|name| name.starts_with(prefix)),
            "no server's name begins with '{prefix}'; there are {}",
            names.join(", ")
        );
    }
    all.retain(is_chosen);
    Ok(all)
}

/// The variants of one system. If it is a peer, `supported` lists the directives that it has.
fn variants_of(system: System, varied: &[(&str, Vec<Value>)], supported: &[String]) -> Vec<System> {
    if varied.is_empty()
        && let Kind::Dovetail(poller) | Kind::Null(poller) = &system.kind
    {
        let named = Value::new(poller, Effect::Poller).applied_to(&system, supported);
        return vec![named.unwrap_or(system)];
    }

    let name = system.name.clone();
    let mut variants = vec![system];
    for (param, values) in varied {
        for mut system in std::mem::take(&mut variants) {
            let before = variants.len();
            variants.extend(values.iter().filter_map(|value| {
                let mut variant = value.applied_to(&system, supported)?;
                variant.settings.push(param, &value.text);
                Some(variant)
            }));
            if variants.len() > before {
                continue;
            }

            // Dovetail has no thread per connection, and no reader expects a peer to have Dovetail's pollers.
            if *param == POLLER && matches!(system.kind, Kind::Dovetail(_)) {
                continue;
            }
            if system.kind == Kind::Peer && *param != POLLER {
                let remark =
                    format!("'{param}' does not apply to {name}, which is measured as it is");
                system.remarks.push(remark);
            }
            variants.push(system);
        }
    }
    variants
}

/// One value of a parameter that configures servers, such as `epoll` in `poller=epoll`.
#[derive(Clone, Debug)]
struct Value {
    /// The text for this value in the name of the system.
    name: String,
    /// The value as the user can write it.
    text: String,
    effect: Effect,
}

#[derive(Clone, Debug)]
enum Effect {
    /// The name of the value selects the poller of Dovetail and of the null responder.
    Poller,
    /// The null responder has a thread per connection in place of a poller.
    Threads,
    /// The value adds these options to Dovetail only.
    DovetailOnly(Vec<String>),
    /// The value adds these options to Dovetail and to the other servers.
    All(Vec<String>),
    /// The value says whether the clients of a local server use TLS.
    Tls(bool),
    /// The value is the number of primaries of a local cluster, or 0 for a standalone server.
    Shards(u16),
    /// The value sets the named directive in Dovetail, and in the other servers that have it.
    Directive { name: String, value: String },
}

impl Value {
    /// Whether the disk that this value selects, if any, works in the directory `dir`.
    fn starts_in(&self, dir: &Path) -> bool {
        let Effect::DovetailOnly(options) = &self.effect else {
            return true;
        };
        let is_selected = |name| options.windows(2).any(|pair| pair == ["--disk", name]);
        let mut disks = plugins::backends().disks().iter();
        disks.all(|disk| !is_selected(disk.name) || (disk.probe)(dir).is_ok())
    }

    /// Parses one value of the parameter `param`. `poller=all` and `persistence=all` give several.
    fn parse(param: &str, text: &str) -> Result<Vec<Self>> {
        let known: Vec<Self> = match param {
            POLLER => plugins::backends()
                .pollers()
                .iter()
                .map(|row| Self::new(row.name, Effect::Poller))
                .chain([Self::new(THREADS, Effect::Threads)])
                .collect(),
            "persistence" if text == "all" => return Ok(persistence_modes()),
            "persistence" => {
                let without_suffix = ["aof", "hybrid"].map(Self::of_persistence);
                persistence_modes()
                    .into_iter()
                    .chain(without_suffix)
                    .collect()
            }
            "link" => {
                let names = plugins::backends().links().iter().map(|row| row.name);
                let links = names.map(|name| {
                    // A link gets no changes before its snapshot, so that must not wait.
                    let options = [
                        "--replication-link",
                        name,
                        "--repl-diskless-sync-delay",
                        "0",
                    ];
                    Self::dovetail_only(name, &options)
                });
                [Self::dovetail_only(BackendName::NONE, &[])]
                    .into_iter()
                    .chain(links)
                    .collect()
            }
            "tls" => return Self::of_tls(text),
            "shards" => return Self::of_shards(text),
            _ => return Self::of_directive(directive_of(param), text),
        };

        if (param, text) == (POLLER, "all") {
            let is_supported =
                |value: &Self| value.name == THREADS || plugins::poller(&value.name).is_ok();
            return Ok(known.into_iter().filter(is_supported).collect());
        }
        let Some(found) = known.iter().find(|value| value.name == text) else {
            let names: Vec<&str> = known.iter().map(|value| value.name.as_str()).collect();
            bail!("unknown {param} '{text}'; known are {}", names.join(", "));
        };
        if matches!(found.effect, Effect::Poller) {
            plugins::poller(text)?;
        }
        Ok(vec![found.clone()])
    }

    fn new(name: &str, effect: Effect) -> Self {
        Self::named(name, name, effect)
    }

    fn named(name: &str, text: &str, effect: Effect) -> Self {
        Self {
            name: name.to_owned(),
            text: text.to_owned(),
            effect,
        }
    }

    fn dovetail_only(name: &str, options: &[&str]) -> Self {
        Self::new(name, Effect::DovetailOnly(owned(options)))
    }

    fn of_persistence(kind: &str) -> Self {
        Self::new(kind, Effect::All(owned(&persistence_options(kind))))
    }

    fn of_tls(text: &str) -> Result<Vec<Self>> {
        Ok(vec![match text {
            "yes" => Self::named("tls", text, Effect::Tls(true)),
            "no" => Self::named("plain", text, Effect::Tls(false)),
            _ => bail!("unknown tls '{text}'; known are yes, no"),
        }])
    }

    fn of_shards(text: &str) -> Result<Vec<Self>> {
        let (name, shards) = match text.parse() {
            Ok(0) => ("standalone".to_owned(), 0),
            Ok(shards @ 1..=MAX_SHARDS) => (format!("cluster{shards}"), shards),
            _ => bail!("shards={text} is not a whole number from 0 (no cluster) to {MAX_SHARDS}"),
        };
        Ok(vec![Self::named(
            &name,
            &shards.to_string(),
            Effect::Shards(shards),
        )])
    }

    fn of_directive(name: &str, value: &str) -> Result<Vec<Self>> {
        let (_, row) =
            find(name.as_bytes()).with_context(|| format!("Dovetail has no directive '{name}'"))?;
        let mut config = plugins::backends().default_config();
        let set = row.set(&mut config, &[value.as_bytes()], Source::FirstLine);
        set.map_err(|error| anyhow!("{name} '{value}': {error}"))?;
        let shown = value.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        let effect = Effect::Directive {
            name: name.to_owned(),
            value: value.to_owned(),
        };
        Ok(vec![Self::named(&shown, value, effect)])
    }

    fn directive(&self) -> Option<String> {
        match &self.effect {
            Effect::Directive { name, .. } => Some(name.clone()),
            Effect::Poller => Some(POLLER.to_owned()),
            _ => None,
        }
    }

    /// The variant of `system` with this value; `None` if the system does not support it.
    fn applied_to(&self, system: &System, supported: &[String]) -> Option<System> {
        let mut variant = system.clone();
        match (&self.effect, &mut variant.kind) {
            (Effect::Poller, Kind::Dovetail(poller) | Kind::Null(poller))
            | (Effect::Threads, Kind::Null(poller)) => poller.clone_from(&self.name),
            // A remote server with this directive is Dovetail.
            (Effect::Poller, Kind::Peer) if supported.iter().any(|name| name == POLLER) => {
                variant = system.with_options(["--poller", &self.name]);
                variant.kind = Kind::Dovetail(self.name.clone());
            }
            (Effect::Tls(is_tls), Kind::Dovetail(_) | Kind::Peer) => match &system.remote {
                None => variant.is_tls = *is_tls,
                Some(remote) if remote.is_tls == *is_tls => {}
                Some(_) => return None,
            },
            (Effect::Shards(shards), Kind::Dovetail(_) | Kind::Peer) if system.remote.is_none() => {
                variant.shards = *shards;
                let remark = "the nodes of a local cluster share one core, unless cores=free";
                if *shards > 1 {
                    variant.remarks.push(remark.to_owned());
                }
            }
            // A local server begins without persistence, and a remote one must be told so.
            (Effect::All(options), _) if system.remote.is_some() => {
                let none = ["--save", "", "--appendonly", "no"];
                variant = system.with_options(none).with_options(options);
            }
            (Effect::DovetailOnly(options), Kind::Dovetail(_))
            | (Effect::All(options), Kind::Dovetail(_) | Kind::Peer) => {
                variant = system.with_options(options)
            }
            (Effect::Directive { name, value }, kind)
                if matches!(kind, Kind::Dovetail(_)) || supported.contains(name) =>
            {
                variant = system.with_options([&format!("--{name}"), value]);
            }
            _ => return None,
        }

        variant.name = match &self.effect {
            // Such a value says nothing without its directive.
            Effect::Directive { name, value } if ["yes", "no"].contains(&value.as_str()) => {
                format!("{} {name}={value}", system.name)
            }
            _ => format!("{}-{}", system.name, self.name),
        };
        Some(variant)
    }
}

fn persistence_options(kind: &str) -> Vec<&str> {
    match kind {
        "rdb" => vec!["--save", "1 1"],
        _ => aof_options(kind),
    }
}

/// The values that `persistence=all` stands for, with those for the kinds that another crate has added.
fn persistence_modes() -> Vec<Value> {
    let aof = ["aof-no", "aof-everysec", "aof-always"];
    let hybrid = ["hybrid-no", "hybrid-everysec", "hybrid-always"];
    let built_in = ["none", "rdb"].into_iter().chain(aof).chain(hybrid);

    let mut known = Vec::from_iter(built_in.map(Value::of_persistence));
    for added in &plugins::backends().persistence()[PERSISTENCE_MODES.len()..] {
        let kinds: &[&str] = if plugins::keeps_aof(added) {
            &aof
        } else {
            &["rdb"]
        };
        for kind in kinds {
            let name = format!("{}-{}", added.name, kind.trim_start_matches("aof-"));
            let options = [
                persistence_options(kind),
                vec!["--persistence-backend", added.name],
            ];
            known.push(Value::dovetail_only(&name, &options.concat()));
        }
    }

    // Disks differ most when each write is synced. The parameter `disk` combines them with the other kinds.
    for disk in plugins::backends().disks() {
        if disk.name != SYSTEM.name {
            let options = [aof_options("hybrid-always"), vec!["--disk", disk.name]];
            let name = format!("{}-always", disk.name);
            known.push(Value::dovetail_only(&name, &options.concat()));
        }
    }
    known
}

#[cfg(test)]
mod tests {
    use super::*;

    fn systems(texts: &str) -> Result<Vec<System>> {
        let own = System::new("dovetail", Kind::Dovetail("epoll".to_owned()), ["server"]);
        let params = crate::parameters::parse_parameters(texts.split_whitespace())?;
        let peer = System::new("redis", Kind::Peer, ["server"]);
        let in_memory = Path::new("/dev");
        combine_asking(vec![own, peer], &params, in_memory, |_, _| {
            Ok(owned(&["hz"]))
        })
    }

    #[test]
    fn a_disk_that_does_not_start_in_the_folder_gets_no_row() {
        let has_direct = |texts| {
            let systems = systems(texts).unwrap();
            systems.iter().any(|it| it.name.ends_with("direct-always"))
        };
        assert!(!has_direct("persistence=all"));
        assert!(has_direct("persistence=direct-always"));
    }

    #[test]
    fn peer_without_a_directive_gets_a_remark_and_no_option() {
        let peer = systems("hz=9 snapshot=fork,slices server=redis").unwrap();
        assert_eq!((peer.len(), peer[0].name.as_str()), (1, "redis-9"));
        assert!(peer[0].command_line().join(" ").ends_with("no --hz 9"));
        let remark = "'snapshot' does not apply to redis, which is measured as it is";
        assert_eq!(peer[0].remarks, [remark]);
    }

    #[test]
    fn peers_get_the_directives_that_they_have() {
        for (texts, expected) in [
            ("", "dovetail-epoll redis"),
            (
                "tls=yes,no shards=3 server=redis",
                "redis-tls-cluster3 redis-plain-cluster3",
            ),
            ("activedefrag=no", "dovetail activedefrag=no redis"),
            ("hz=1,9", "dovetail-1 dovetail-9 redis-1 redis-9"),
            (
                "snapshot=fork,slices",
                "dovetail-fork dovetail-slices redis",
            ),
            (
                "persistence=none,rdb",
                "dovetail-none dovetail-rdb redis-none redis-rdb",
            ),
            (
                "persistence=aof,hybrid server=dovetail",
                "dovetail-aof dovetail-hybrid",
            ),
            (
                "hz=1,9 threads=1,2 server=dovetail-9",
                "dovetail-9-1 dovetail-9-2",
            ),
        ] {
            let names: Vec<String> = systems(texts)
                .unwrap()
                .into_iter()
                .map(|one| one.name)
                .collect();
            assert_eq!(names.join(" "), expected);
        }
    }

    #[test]
    fn only_the_null_responder_has_a_thread_per_connection() {
        let names = |texts: &str| {
            let epoll = || "epoll".to_owned();
            let systems = vec![
                System::new("dovetail", Kind::Dovetail(epoll()), ["server"]),
                System::new("null", Kind::Null(epoll()), ["null"]),
            ];
            let params = crate::parameters::parse_parameters(texts.split(' ')).unwrap();
            let variants = combine(systems, &params, Path::new(".")).unwrap();
            let names: Vec<_> = variants.into_iter().map(|one| one.name).collect();
            names.join(" ")
        };
        assert_eq!(names("poller=threads"), "null-threads");
        assert_eq!(
            names("poller=poll,threads server=dovetail"),
            "dovetail-poll null-threads"
        );
        assert!(names("poller=all server=null").ends_with("null-select null-threads"));
        assert!(!names("poller=all server=dovetail").contains("threads"));
    }

    #[test]
    fn values_become_options_of_the_command() {
        let params = systems("persistence=rdb poller=select").unwrap()[0].command_line();
        assert_eq!(params[..3], ["server", "--poller", "select"]);
        assert_eq!(params[params.len() - 4..], ["--save", "", "--save", "1 1"]);
        assert!(
            aof_options("hybrid")
                .join(" ")
                .contains("everysec --aof-use-rdb-preamble yes")
        );
    }

    #[test]
    fn wrong_names_and_values_are_refused_with_the_known_ones() {
        for (text, part) in [
            ("snapshot-method=spoon", "fork"),
            ("persistence=tape", "aof-everysec"),
            ("link=pigeon", "unknown link 'pigeon'; known are none"),
            ("shards=-1", "from 0 (no cluster) to 64"),
            ("xyz=1", "has no directive 'xyz'"),
            ("poller=kqueue", "known are io_uring, epoll, poll, select"),
            ("server=valkey", "there are dovetail-epoll, redis"),
        ] {
            let error = systems(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn setting_is_present_if_it_has_the_default_or_the_recorded_value() {
        let recorded = Directives::from([("hz".to_owned(), "50".to_owned())]);
        for (param, same, other) in [
            ("hz", "50", "10"),
            ("threads", "1", "2"),
            ("tls", "no", "yes"),
            ("2q.kin", "0.25", "0.5"),
        ] {
            assert!(is_present(param, same, &recorded), "{param}");
            assert!(!is_present(param, other, &recorded), "{param}");
        }
    }
}
