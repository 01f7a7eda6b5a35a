//! A network namespace for each process. The namespace of the test is the router between them, and drops packets.

use std::fs;
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};

use anyhow::Result;
use dovetail_tests::programs::run;
use dovetail_tests::until;

fn shell(script: &str) -> Result<()> {
    run(Command::new("sh").args(["-ec", script]), b"").map(drop)
}

/// The hosts. The test itself always reaches all of them.
#[derive(Debug)]
pub(super) struct Network {
    /// For each host, a process that keeps its namespace until its standard input is closed.
    holders: Vec<Child>,
    cuts: Vec<(usize, usize)>,
}

impl Network {
    pub(super) fn new(hosts: usize) -> Result<Self> {
        fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
        // A node reserves a port on 127.0.0.1 of this namespace.
        shell("ip link set lo up")?;

        let own = fs::read_link("/proc/self/ns/net")?;
        let mut holders = Vec::new();
        for host in 0..hosts {
            let mut unshare = Command::new("unshare");
            let holder = unshare
                .args(["--net", "cat"])
                .stdin(Stdio::piped())
                .spawn()?;
            let pid = holder.id();
            holders.push(holder);
            until("a new network namespace", || {
                Ok((fs::read_link(format!("/proc/{pid}/ns/net"))? != own).then_some(()))
            })?;
            let ip = Self::ip(host);
            let router = format!("10.0.{host}.1");
            shell(&format!(
                "ip link add name host{host} type veth peer name eth0 netns {pid}
                 ip addr add {router}/24 dev host{host}; ip link set host{host} up
                 nsenter -t {pid} -n sh -ec 'ip link set lo up; ip addr add {ip}/24 dev eth0
                     ip link set eth0 up; ip route add default via {router}'"
            ))?;
        }
        let cuts = Vec::new();
        Ok(Self { holders, cuts })
    }

    pub(super) fn ip(host: usize) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, u8::try_from(host).expect("few hosts"), 2)
    }

    /// The beginning of a command line that runs a program on a host.
    pub(super) fn on(&self, host: usize) -> [String; 4] {
        ["nsenter", "-n", "-t", &self.holders[host].id().to_string()].map(str::to_owned)
    }

    /// Silently drops all packets from the first host of each pair to the second.
    pub(super) fn cut(&mut self, mut pairs: Vec<(usize, usize)>) -> Result<()> {
        pairs.retain(|pair| !self.cuts.contains(pair));
        self.cuts.extend(&pairs);
        Self::change_rules("add", &pairs)
    }

    pub(super) fn heal(&mut self) -> Result<()> {
        Self::change_rules("del", &std::mem::take(&mut self.cuts))
    }

    fn change_rules(verb: &str, pairs: &[(usize, usize)]) -> Result<()> {
        let rule = |&(from, to): &(usize, usize)| {
            let (from, to) = (Self::ip(from), Self::ip(to));
            format!("rule {verb} from {from} to {to} blackhole\n")
        };
        let rules: String = pairs.iter().map(rule).collect();
        run(Command::new("ip").args(["-batch", "-"]), rules.as_bytes()).map(drop)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for holder in &mut self.holders {
            // `wait` closes its standard input.
            holder.wait().ok();
        }
    }
}
