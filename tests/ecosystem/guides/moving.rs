//! Follows `moving.md` and `moving-live.md` from Redis or Valkey to Dovetail and back, while clients write.
//!
//! The servers have a password and a Unix socket.

use anyhow::{Result, ensure};

use crate::data::{Writer, dataset, ensure_data, populate, write_documents};
use crate::machine::{Machine, PASSWORD};
use crate::page::{Block, blocks, quoted};
use crate::site::{Features, REACHABLE, Site, await_link, primary, start_sentinels};

const CHECK: &str = "moving.md#check-first";
const RESTART: &str = "moving.md#restart";
const SWAP: &str = "moving-live.md#without-downtime";

/// The server that Dovetail replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peer {
    /// Debian's package.
    Redis7,
    /// Debian's package.
    Valkey8,
    /// The build from conda-forge, in the service of Debian's package.
    Redis8,
    /// The build from conda-forge, in the service of Debian's package.
    Valkey9,
}

impl Peer {
    fn name(self) -> &'static str {
        match self {
            Self::Redis7 | Self::Redis8 => "redis",
            Self::Valkey8 | Self::Valkey9 => "valkey",
        }
    }

    fn config(self) -> String {
        format!("/etc/{0}/{0}.conf", self.name())
    }

    fn socket(self) -> String {
        format!("/run/{0}/{0}-server.sock", self.name())
    }

    /// The guide says to replace `redis` with `valkey` in names and paths.
    fn adapt(self, mut block: Block) -> Block {
        block.text = block.text.replace("redis", self.name());
        block
    }

    fn blocks<const N: usize>(self, section: &str) -> Result<[Block; N]> {
        Ok(blocks(section)?.map(|block| self.adapt(block)))
    }

    /// Starts the service with more lines of configuration, and installs Dovetail beside it.
    fn start<'a>(self, site: &'a Site, number: u8, config: &str) -> Result<&'a Machine> {
        let machine = site.machine(number)?;
        let name = self.name();
        machine.user.set("admin");
        let access = format!("requirepass {PASSWORD}\nunixsocket {}", self.socket());
        machine.append(&self.config(), &format!("{REACHABLE}\n{access}\n{config}"))?;
        if matches!(self, Self::Redis8 | Self::Valkey9) {
            // These builds cannot tell systemd that they are ready.
            machine.run(&format!(
                "sed -i -e 's|=/usr/bin|=/opt/{name}/bin|' -e s/Type=notify/Type=exec/ -e /ExecPaths=/d \
                     /lib/systemd/system/{name}-server.service
                 systemctl daemon-reload"
            ))?;
        }
        machine.run(&format!(
            "systemctl start {name}-server; until redis-cli PING | grep NOAUTH; do sleep 0.1; done"
        ))?;

        machine.follow(&quoted("moving.md", "export")?)?;
        let [install, _] = blocks(CHECK)?;
        machine.follow(&install.with("cargo build --release -p dovetail-server\n", "")?)?;
        Ok(machine)
    }

    /// Follows "Restart". The features are switched on afterwards, because the old server does not know their directives.
    fn replace(self, machine: &Machine, features: Features) -> Result<()> {
        let [replace, _] = self.blocks(RESTART)?;
        let output = machine.follow(&replace)?;
        ensure!(output.contains(&quoted(RESTART, "dovetail_version")?.text));
        if features != Features::Plain {
            machine.append(&self.config(), &features.directives())?;
            machine.run(&format!("systemctl restart {}-server", self.name()))?;
        }
        Ok(())
    }

    /// Follows the rollback in "Restart".
    fn bring_back(self, machine: &Machine, features: Features) -> Result<()> {
        if features != Features::Plain {
            let [undo] = self.blocks("moving.md#after-tiering-or-compression")?;
            machine.follow(&undo)?;
            machine.run(&format!("sed -i /^maxmemory.5/d {}", self.config()))?;
        }
        let [_, roll_back] = self.blocks(RESTART)?;
        machine.follow(&roll_back)?;
        ensure!(!is_dovetail(machine)?);
        Ok(())
    }
}

fn is_dovetail(machine: &Machine) -> Result<bool> {
    let about = machine.client()?.info_of("server")?;
    Ok(about.get("dovetail_version").is_some())
}

/// `appendonly` is the value of that directive in the old server.
pub(crate) fn restart(site: &Site, peer: Peer, appendonly: &str) -> Result<()> {
    let db1 = peer.start(site, 1, &format!("appendonly {appendonly}"))?;
    let expected = populate(db1)?;
    let [_, check] = peer.blocks(CHECK)?;
    db1.follow(&check)?;
    db1.follow(&peer.adapt(quoted(CHECK, "sudo dovetail-check /etc")?))?;
    if appendonly == "yes" {
        db1.follow(&peer.adapt(quoted(CHECK, "sudo dovetail-check")?))?;
    }

    let writer = Writer::start(&[db1])?;
    let local = Writer::start_on_socket(db1, &peer.socket())?;
    peer.replace(db1, site.features)?;
    local.await_write()?;
    ensure_data(&db1.address(6379), &expected)?;
    site.features.await_effect(db1)?;

    // The old server must get the newer data, and not start from a file that it has left behind.
    write_documents(&mut db1.client()?, 0..100, "newer")?;
    let expected = dataset(&mut db1.client()?)?;
    peer.bring_back(db1, site.features)?;
    writer.finish(&mut db1.client()?)?;
    local.finish(&mut db1.client()?)?;
    ensure_data(&db1.address(6379), &expected)
}

pub(crate) fn without_downtime(site: &Site, peer: Peer) -> Result<()> {
    let db1 = peer.start(site, 1, "")?;
    let expected = populate(db1)?;
    let writer = Writer::start(&[db1])?;
    let local = Writer::start_on_socket(db1, &peer.socket())?;

    let [configure, replicate, switch, save, roll_back] = peer.blocks(SWAP)?;
    let [link_socket, restore_socket] = peer.blocks("moving-live.md#clients-of-a-unix-socket")?;
    db1.follow(&configure)?;
    db1.append(
        "/etc/dovetail/dovetail.conf",
        &quoted(SWAP, "masterauth")?.text,
    )?;
    db1.follow(&peer.adapt(quoted(SWAP, "redis-cli CONFIG SET masterauth")?))?;
    db1.append("/etc/dovetail/dovetail.conf", &site.features.directives())?;
    for step in [replicate, switch, save, link_socket] {
        db1.follow(&step)?;
    }
    writer.await_write()?;
    local.await_write()?;
    site.features.await_effect(db1)?;

    // The socket outlasts the old server, and the new roles survive a restart.
    db1.run(&format!("systemctl stop {}-server", peer.name()))?;
    ensure_data(&db1.socket(&peer.socket()), &expected)?;
    db1.run(&format!(
        "systemctl restart dovetail {}-server",
        peer.name()
    ))?;
    ensure!(is_dovetail(db1)?);
    ensure_data(&db1.address(6379), &expected)?;
    local.await_write()?;

    db1.follow(&roll_back)?;
    db1.follow(&restore_socket)?;
    ensure!(!is_dovetail(db1)?);
    writer.finish(&mut db1.client()?)?;
    local.finish(&mut db1.client()?)?;
    ensure_data(&db1.address(6379), &expected)?;
    ensure_data(&db1.address(6380), &expected)
}

pub(crate) fn with_sentinel(site: &Site, peer: Peer) -> Result<()> {
    let login = format!("masterauth {PASSWORD}");
    let replica = format!("{login}\nreplicaof 192.0.2.1 6379");
    let db1 = peer.start(site, 1, &login)?;
    let db2 = peer.start(site, 2, &replica)?;
    let db3 = peer.start(site, 3, &replica)?;
    let machines = [db1, db2, db3];
    let expected = populate(db1)?;
    start_sentinels(&machines, peer.name())?;
    let writer = Writer::start(&machines)?;

    let [replace_sentinel, fail_over, restore_sentinel] =
        peer.blocks("moving-live.md#with-sentinel")?;
    let replace_servers = |replace: &dyn Fn(&Machine) -> Result<()>| -> Result<()> {
        let old_primary = primary(&machines)?;
        for replica in machines
            .iter()
            .filter(|machine| machine.ip != old_primary.ip)
        {
            replace(replica)?;
            await_link(replica)?;
        }
        old_primary.follow(&fail_over)?;
        replace(old_primary)?;
        await_link(old_primary)?;
        primary(&machines).map(drop)
    };

    for machine in machines {
        machine.follow(&replace_sentinel)?;
    }
    replace_servers(&|machine| peer.replace(machine, site.features))?;
    writer.await_write()?;
    for machine in machines {
        ensure_data(&machine.address(6379), &expected)?;
        site.features.await_effect(machine)?;
    }

    replace_servers(&|machine| peer.bring_back(machine, site.features))?;
    for machine in machines {
        machine.follow(&restore_sentinel)?;
    }
    writer.finish(&mut primary(&machines)?.client()?)?;
    for machine in machines {
        ensure_data(&machine.address(6379), &expected)?;
    }
    Ok(())
}

pub(crate) fn convert(site: &Site) -> Result<()> {
    let db1 = site.start(1, "")?;
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;
    db1.run("redis-cli -e SAVE; systemctl stop dovetail-server")?;
    db1.change_folder("/var/lib/dovetail")?;
    let [convert] = blocks("moving.md#files-for-another-server")?;
    db1.follow(&convert)?;

    db1.run(
        "options='--dir /var/lib/dovetail --protected-mode no --daemonize yes'
         redis-server $options --port 7000 --dbfilename other.rdb
         /opt/valkey/bin/valkey-server $options --port 7001 --appendonly yes --appenddirname other-dir",
    )?;
    ensure_data(&db1.address(7000), &expected)?;
    ensure_data(&db1.address(7001), &expected)
}
