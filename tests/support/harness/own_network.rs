//! Tests that run in a network of their own, where all packets to an address can be dropped, as in a real partition.

use crate::programs::{run, run_any};
use anyhow::{Context as _, Result, ensure};
use std::env;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::thread;

/// An address that can be cut off. Clients on the same side of the partition use 127.0.0.1.
pub const CUT_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// Set in the environment of a test that runs in its own network namespace.
const OWN_NETWORK_VAR: &str = "DOVETAIL_OWN_NETWORK";
/// Creates a network device without any peer, and allows routing local addresses to it. While packets to the address go
/// there, servers can still connect from it: else they would choose another one, and the partition would leak.
const NETWORK_SETUP: &str = "ip link set lo up && ip link add name hole type bridge && ip link set hole up \
                   && echo 1 > /proc/sys/net/ipv4/conf/hole/route_localnet \
                   && echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind \
                   && ip addr add 127.0.0.2/32 dev lo && ip route del local 127.0.0.2 table local";

/// Where a test runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// In a network of its own: the test must do its work.
    Inside,
    /// The test has run in a network of its own, with success.
    Done,
    /// The system allows no such networks.
    Impossible,
}

/// Runs a test again in a network of its own. `name` is its full name.
///
/// # Errors
/// When the test fails there.
pub fn enter(name: &str) -> Result<Place> {
    let own_network = |command: &mut Command| {
        command.args(["--user", "--map-root-user", "--net"]);
    };
    if env::var_os(OWN_NETWORK_VAR).is_some() {
        run(Command::new("sh").args(["-c", NETWORK_SETUP]), b"")?;
        return Ok(Place::Inside);
    }
    let mut trial = Command::new("unshare");
    own_network(&mut trial);
    let has_own_network = run_any(trial.args(["sh", "-c", NETWORK_SETUP]), b"");
    if !has_own_network.is_ok_and(|(_, is_done)| is_done) {
        return Ok(Place::Impossible);
    }
    let mut again = Command::new("unshare");
    own_network(&mut again);
    run_again(again, name)?;
    Ok(Place::Done)
}

/// Runs the current test again in an empty network of its own, for as long as it takes. Returns whether this is that run.
/// What the test writes to standard error appears at once.
///
/// # Errors
/// When the test fails there, or the system allows no such networks.
pub fn enter_without_timeout() -> Result<bool> {
    if env::var_os(OWN_NETWORK_VAR).is_some() {
        return Ok(true);
    }
    let test = thread::current();
    let name = test.name().context("the thread of a test has its name")?;
    let mut again = Command::new("unshare");
    again.arg("--net");
    run_again(again, name)?;
    Ok(false)
}

/// Runs a test under `unshare`. Its own waits have deadlines. One for the whole test would fail on a slow machine, and leave
/// its servers running.
fn run_again(mut unshare: Command, name: &str) -> Result<()> {
    let output = unshare
        .arg(env::current_exe()?)
        .args(["--include-ignored", "--exact", name])
        .env(OWN_NETWORK_VAR, "1")
        .stderr(Stdio::inherit())
        .output()?;
    let said = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success() && said.contains("1 passed"),
        "in a network of its own:\n{said}"
    );
    Ok(())
}

/// Drops all packets to [`CUT_IP`], or delivers them again.
///
/// # Errors
/// When the test does not run in a network of its own.
pub fn cut(is_cut: bool) -> Result<()> {
    let verb = if is_cut { "add" } else { "del" };
    let route = format!("route {verb} {CUT_IP}/32 dev hole table local");
    run(Command::new("ip").args(route.split(' ')), b"").map(drop)
}
