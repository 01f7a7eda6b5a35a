//! The INFO command.

use super::{Call, CommandResult};
use crate::sentinel::Sentinel;
use std::fmt::Write as _;

/// The name of a section, and the function that writes it.
type Section = (&'static str, fn(&mut Sentinel, &mut String));

const SECTIONS: &[Section] = &[
    ("Server", write_server),
    ("Clients", write_clients),
    ("Stats", write_stats),
    ("CPU", write_cpu),
    ("Sentinel", write_sentinel),
];

/// Writes `name:value` lines.
fn lines(out: &mut String, pairs: &[(&str, String)]) {
    for (name, value) in pairs {
        let _infallible = write!(out, "{name}:{value}\r\n");
    }
}

/// INFO [section [section ...]]
pub(super) fn info(sentinel: &mut Sentinel, call: &mut Call<'_>) -> CommandResult {
    let words: Vec<&[u8]> = call.args.iter_from(1).collect();
    let is_wanted = |name: &str| {
        let all: [&[u8]; 4] = [name.as_bytes(), b"all", b"default", b"everything"];
        let wants = |word: &&[u8]| all.iter().any(|it| it.eq_ignore_ascii_case(word));
        words.is_empty() || words.iter().any(wants)
    };
    let mut out = String::new();
    for (name, section) in SECTIONS.iter().filter(|(name, _)| is_wanted(name)) {
        if !out.is_empty() {
            out.push_str("\r\n");
        }
        let _infallible = write!(out, "# {name}\r\n");
        section(sentinel, &mut out);
    }
    call.reply.verbatim("txt", out.as_bytes());
    Ok(())
}

fn write_server(sentinel: &mut Sentinel, out: &mut String) {
    let identity = &sentinel.identity;
    let uptime = sentinel.now.monotonic.minus(sentinel.started_at).as_secs();
    lines(
        out,
        &[
            ("redis_version", sentinel.version.to_owned()),
            ("server_name", "dovetail".to_owned()),
            ("dovetail_version", env!("CARGO_PKG_VERSION").to_owned()),
            ("redis_mode", "sentinel".to_owned()),
            ("os", identity.os.clone()),
            ("arch_bits", usize::BITS.to_string()),
            ("process_id", identity.pid.to_string()),
            ("process_supervised", identity.supervised.clone()),
            ("run_id", identity.run_id.clone()),
            ("tcp_port", sentinel.watcher.world.network.port.to_string()),
            ("server_time_usec", sentinel.now.unix_us.to_string()),
            ("uptime_in_seconds", uptime.to_string()),
            ("uptime_in_days", (uptime / 86_400).to_string()),
            ("executable", identity.executable.clone()),
            ("config_file", identity.config_file.clone()),
        ],
    );
}

fn write_clients(sentinel: &mut Sentinel, out: &mut String) {
    let count = sentinel.clients.by_id.len().to_string();
    let most = sentinel.clients.clients_max.to_string();
    lines(out, &[("connected_clients", count), ("maxclients", most)]);
}

fn write_stats(sentinel: &mut Sentinel, out: &mut String) {
    let clients = &sentinel.clients;
    let pairs = [
        (
            "total_connections_received",
            clients.accepted_total.to_string(),
        ),
        (
            "total_commands_processed",
            clients.commands_total.to_string(),
        ),
    ];
    lines(out, &pairs);
}

fn write_cpu(sentinel: &mut Sentinel, out: &mut String) {
    let facts = sentinel.watcher.world.host.facts();
    let secs = |secs: f64| format!("{secs:.6}");
    let pairs = [
        ("used_cpu_sys", secs(facts.cpu[0])),
        ("used_cpu_user", secs(facts.cpu[1])),
        ("used_cpu_sys_children", secs(facts.cpu_children[0])),
        ("used_cpu_user_children", secs(facts.cpu_children[1])),
    ];
    lines(out, &pairs);
}

fn write_sentinel(sentinel: &mut Sentinel, out: &mut String) {
    let (watcher, world) = (&sentinel.watcher, &sentinel.watcher.world);
    let tilt = world.tilt.duration(world.time());
    let tilt_secs = tilt.map_or("-1".to_owned(), |span| span.as_secs().to_string());
    let simulated = world.simulated;
    let flags =
        u8::from(simulated.crash_after_election) | u8::from(simulated.crash_after_promotion) << 1;
    lines(
        out,
        &[
            ("sentinel_masters", watcher.watches().len().to_string()),
            ("sentinel_tilt", u8::from(world.tilt.is_on()).to_string()),
            ("sentinel_tilt_since_seconds", tilt_secs),
            (
                "sentinel_running_scripts",
                world.scripts.running().to_string(),
            ),
            (
                "sentinel_scripts_queue_length",
                world.scripts.jobs().len().to_string(),
            ),
            ("sentinel_simulate_failure_flags", flags.to_string()),
        ],
    );
    for (number, watch) in watcher.watches().enumerate() {
        let (group, election) = (watch.group(), watch.election());
        let status = match (election.odown_since(), group.primary().sdown_since) {
            (Some(_), _) => "odown",
            (None, Some(_)) => "sdown",
            (None, None) => "ok",
        };
        let _infallible = write!(
            out,
            "master{number}:name={},status={status},address={},slaves={},sentinels={}\r\n",
            group.name(),
            world.host_and_port(&group.primary().address),
            group.replicas().len(),
            election.voters(),
        );
    }
}
