//! The parameter `ack`: when a write counts as acknowledged, how it reaches the replicas, and the options for that.

use std::sync::LazyLock;

use anyhow::{Result, ensure};
use dovetail_seam::replication::{AckPolicyEntry, LINK_HOST, LinkEntry};
use dovetail_server::Backends;

use super::systems::{Kind, System};
use crate::parameters::{Only, Parameter, owned, values_of};
use crate::plugins::{self, DURABLE, LEASE, LOG, WAIT, WITH_POLICY};
use crate::round::Round;

/// The directives that the parameter `ack` decides.
pub(crate) const MODE: (&str, Only) = ("replication-mode", WITHOUT_QUORUM);
pub(crate) const COPIES: (&str, Only) = ("replication-copies", WITHOUT_QUORUM);
const WITHOUT_QUORUM: Only = Only::Unless(ACK.name, &["quorum", "all", LEASE]);

pub(crate) const ACK: Parameter<&str> = Parameter::list(
    "ack",
    "",
    "how writes are replicated: a replication-mode, quorum with leases for reads (lease), quorum-members with an AOF \
     (durable), WAIT 1 after writes (wait), the replication log, or another link; with LINK+MODE, replies wait for it",
)
.one_of(|| NAMES.iter().map(String::as_str).collect());

static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| names(plugins::backends()));

pub(crate) const REPLICAS: usize = 2;

/// The option for `ack=lease`, unless the user gives that directive.
const LEASE_OPTION: [&str; 2] = ["--quorum-lease-ms", "500"];

/// The options for `ack=durable`, besides the list of the members.
const DURABLE_OPTIONS: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];

/// No directive selects `ack=wait`.
const MUST_WAIT: &str =
    "# The application must send WAIT 1 1000 after each write, and treat the reply 0 as a failure.";

/// How changes reach the replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Direct,
    /// Directly, from the primary that the `quorum-members` have elected.
    Members,
    Log,
    /// Through a link that another crate has added.
    Outside,
}

/// The values of `ack`. Each link comes alone, and with each policy that waits for it.
pub(crate) fn names(backends: &Backends) -> Vec<String> {
    let policies = |waits_for_link: bool| {
        let all = backends.ack_policies().iter();
        all.filter(move |policy| policy.waits_for_link == waits_for_link)
    };

    let mut names = Vec::from_iter(policies(false).map(|policy| policy.name.to_owned()));
    names.extend(owned(&[LEASE, DURABLE, WAIT, LOG]));
    for link in backends.links() {
        let joined = |policy: &AckPolicyEntry| format!("{}{WITH_POLICY}{}", link.name, policy.name);
        names.push(link.name.to_owned());
        names.extend(policies(true).map(joined));
    }
    names
}

/// The outside link and the `replication-mode` that this value of `ack` selects, if it names such a link.
pub(crate) fn link_in(ack: &str) -> Option<(&'static LinkEntry, &str)> {
    let (name, mode) = ack.split_once(WITH_POLICY).unwrap_or((ack, "async"));
    let mut links = plugins::backends().links().iter();
    Some((links.find(|link| link.name == name)?, mode))
}

/// [`link_in`] the value of `ack` for this system.
pub(crate) fn link_and_mode(system: &System) -> Option<(&'static LinkEntry, &str)> {
    link_in(of(system)?)
}

/// The system with the options for its outside link, if it has one.
pub(super) fn with_link(system: &System) -> System {
    let options = link_and_mode(system)
        .map(|(link, mode)| ["--replication-link", link.name, "--replication-mode", mode]);
    system.with_options(options.into_iter().flatten())
}

/// Gives each system a copy for each value of `ack`, if the parameter has any. A null responder has nothing to replicate.
pub(crate) fn split_systems(round: &mut Round) -> Result<()> {
    if values_of(&round.params, ACK.name).is_empty() {
        return Ok(());
    }

    let is_null = |system: &mut System| system.kind.is_null();
    let null_responders: Vec<_> = round.systems.extract_if(.., is_null).collect();
    round.split_systems_by(ACK.name)?;
    for system in &mut round.systems {
        if route(system) == Route::Members && system.settings.given("persistence").is_none() {
            *system = system.with_defaults(DURABLE_OPTIONS);
        }
    }
    round.systems.extend(null_responders);
    Ok(())
}

/// Fails if other parameters have taken away what makes `ack=durable` durable.
pub(super) fn ensure_durable(system: &System) -> Result<()> {
    let directives = system.directives();
    let has = |name, value| directives.get(name).is_some_and(|given| given == value);
    ensure!(
        has("appendonly", "yes") && has("appendfsync", "always"),
        "ack=durable syncs each write, so it needs an AOF with appendfsync always"
    );
    Ok(())
}

/// The value of `ack` for this system.
pub(crate) fn of(system: &System) -> Option<&str> {
    system.settings.given(ACK.name)
}

/// Whether the clients of this system send WAIT.
pub(crate) fn waits(system: &System) -> bool {
    of(system) == Some(WAIT)
}

pub(super) fn route(system: &System) -> Route {
    match of(system) {
        _ if link_and_mode(system).is_some() => Route::Outside,
        Some(LOG) => Route::Log,
        Some(DURABLE) => Route::Members,
        _ => Route::Direct,
    }
}

/// The lines of a configuration file that select this value of `ack`. Outside links have none, because they are never advised.
pub(crate) fn directives(ack: &str, replicas: usize) -> Vec<String> {
    let copies = replicas + 1;
    if ack == DURABLE {
        let members = Vec::from_iter((1..=copies).map(|number| format!("HOST{number}:6379")));
        let list = format!("quorum-members {}", members.join(" "));
        return owned(&[
            "replication-mode quorum",
            &list,
            "appendonly yes",
            "appendfsync always",
        ]);
    }

    let asynchronous = "replication-mode async";
    let copies = format!("replication-copies {copies}");
    let lease = format!("quorum-lease-ms {}", LEASE_OPTION[1]);
    let link = format!("{LINK_HOST} 0");
    let (mut lines, primary) = match ack {
        "async" | WAIT => (owned(&[asynchronous]), "HOST1 6379"),
        LOG => (owned(&[asynchronous, "replication-log URL"]), &*link),
        LEASE => (
            owned(&["replication-mode quorum", &copies, &lease]),
            "HOST1 6379",
        ),
        mode => (
            owned(&[&format!("replication-mode {mode}"), &copies]),
            "HOST1 6379",
        ),
    };
    if ack == WAIT {
        lines.insert(0, MUST_WAIT.to_owned());
    }
    lines.push(format!("# Only on the replicas: replicaof {primary}"));
    lines
}

/// The system with the options for its value of `ack`. The primary and its direct replicas need the same.
pub(crate) fn configured(system: &System, replicas: usize) -> Result<System> {
    ensure!(
        route(system) != Route::Members,
        "not supported: quorum-members elect their primary themselves; `replication` fails it"
    );
    ensure!(
        route(system) == Route::Direct,
        "not supported: Sentinel does not promote the followers of the replication log"
    );
    let mode = match of(system) {
        None | Some("async" | WAIT) => return Ok(system.clone()),
        Some(LEASE) => "quorum",
        Some(mode) => mode,
    };

    let has_lease = system
        .command_line()
        .iter()
        .any(|arg| arg == LEASE_OPTION[0]);
    let copies = (replicas + 1).to_string();
    let mut options = owned(&["--replication-mode", mode, "--replication-copies", &copies]);
    if of(system) == Some(LEASE) && !has_lease {
        options.extend(owned(&LEASE_OPTION));
    }

    // Another build of Dovetail may take part as a peer.
    let is_dovetail = system
        .command
        .first()
        .is_some_and(|program| dovetail_testkit::process::is_dovetail(program.as_ref()));
    ensure!(
        system.kind != Kind::Peer || is_dovetail,
        "not supported: the server does not know the directive replication-mode"
    );
    Ok(system.with_options(options))
}
