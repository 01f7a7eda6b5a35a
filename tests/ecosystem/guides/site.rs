//! The machines of one test, and the services that run on them before the guide begins.

use std::cell::OnceCell;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::own_network::enter_without_timeout;
use dovetail_tests::programs::run;
use dovetail_tests::{Client, until};

use crate::machine::{Machine, PASSWORD};
use crate::page::all_blocks;

/// The network of the machines. The test itself has the last address.
const NETWORK: &str = "ip link set lo up; ip link add name lan address 02:00:00:00:00:01 type bridge; \
    ip address add 192.0.2.254/24 dev lan; ip link set lan up";

/// Lets the test and the other machines connect, and starts a full resync without a delay.
pub(crate) const REACHABLE: &str = "bind 0.0.0.0\nprotected-mode no\nrepl-diskless-sync-delay 0";

/// Does what the Debian package does, with the programs in `$bin`. Building the real package takes too long.
const INSTALL: &str = r#"
cd /opt/packaging
install /opt/new/dovetail-{server,check} $bin
install -D -t /etc/dovetail dovetail.conf sentinel.conf
for unit in dovetail-server dovetail-sentinel; do
    sed "s|/usr/bin|$bin|" dovetail.$unit.service >/etc/systemd/system/$unit.service
done
sh scripts/postinst configure
"#;

/// What the Dovetail servers of a test have switched on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Features {
    Plain,
    Tiered,
    Compressed,
    Both,
}

impl Features {
    pub(crate) fn has_tiering(self) -> bool {
        matches!(self, Self::Tiered | Self::Both)
    }

    pub(crate) fn has_compression(self) -> bool {
        matches!(self, Self::Compressed | Self::Both)
    }

    /// The lines for the configuration file.
    pub(crate) fn directives(self) -> String {
        let mut lines = String::new();
        if self.has_tiering() {
            lines.push_str("tiering yes\nmaxmemory 5mb\n");
        }
        if self.has_compression() {
            lines.push_str("value-compression lz4\n");
        }
        lines
    }

    /// Waits until the server on the default port really has cold and compressed values.
    pub(crate) fn await_effect(self, machine: &Machine) -> Result<()> {
        self.await_effect_on(machine.client()?)
    }

    pub(crate) fn await_effect_on(self, mut client: Client) -> Result<()> {
        let counters = [
            (self.has_tiering(), "tiered_entries"),
            (self.has_compression(), "compression_total_compressed"),
        ];
        for (is_on, name) in counters {
            if is_on {
                client.await_info(name, |info| Ok(info.number(name)? > 0))?;
            }
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) features: Features,
    machines: [OnceCell<Machine>; 3],
}

impl Site {
    /// Runs a scenario in a network of its own. It must follow all shell blocks in `sections`.
    pub(crate) fn test(
        features: Features,
        sections: &[&str],
        scenario: fn(&Self) -> Result<()>,
    ) -> Result<()> {
        if !enter_without_timeout()? {
            return Ok(());
        }
        run(Command::new("sh").args(["-ec", NETWORK]), b"")?;
        let site = Self {
            features,
            machines: Default::default(),
        };
        let outcome = scenario(&site);

        let machines = site.machines.iter().filter_map(OnceCell::get);
        if let Err(error) = outcome {
            let logs = machines.map(|machine| format!("\n\n{}:\n{}", machine.ip, machine.logs()));
            bail!("{error:#}{}", logs.collect::<String>());
        }

        let followed: Vec<_> = machines
            .flat_map(|machine| machine.followed.take())
            .collect();
        for section in sections {
            for block in all_blocks(section)? {
                let is_done = followed.contains(&block.position) || !crate::must_run(&block);
                ensure!(is_done, "the test has not run {}", block.position);
            }
        }
        Ok(())
    }

    /// The machine `db1`, `db2` or `db3`. The first call boots it.
    pub(crate) fn machine(&self, number: u8) -> Result<&Machine> {
        let cell = &self.machines[usize::from(number) - 1];
        if let Some(machine) = cell.get() {
            return Ok(machine);
        }
        let machine = Machine::boot(number)?;
        Ok(cell.get_or_init(|| machine))
    }

    /// Installs and configures Dovetail with an AOF, and does not start it. The programs go into the folder `bin`.
    pub(crate) fn install(&self, number: u8, bin: &str) -> Result<&Machine> {
        let machine = self.machine(number)?;
        machine.run(&format!("bin={bin}{INSTALL}"))?;
        let config = format!(
            "{REACHABLE}\nappendonly yes\n{}",
            self.features.directives()
        );
        machine.append("/etc/dovetail/dovetail.conf", &config)?;
        Ok(machine)
    }

    /// Starts Dovetail as its Debian package would, with more lines of configuration.
    pub(crate) fn start(&self, number: u8, config: &str) -> Result<&Machine> {
        let machine = self.install(number, "/usr/bin")?;
        machine.append("/etc/dovetail/dovetail.conf", config)?;
        machine.run("systemctl start dovetail-server")?;
        Ok(machine)
    }
}

/// Whether `INFO replication` has this field with this value. A connection that fails says no: Sentinel closes all after a
/// change of roles.
fn reports(machine: &Machine, name: &str, value: &str) -> bool {
    let about = machine
        .client()
        .and_then(|mut client| client.info_of("replication"));
    about.is_ok_and(|about| about.get(name) == Some(value))
}

/// Waits until the server on the default port is a replica that is in sync.
pub(crate) fn await_link(replica: &Machine) -> Result<()> {
    until("the replica is in sync", || {
        Ok(reports(replica, "master_link_status", "up").then_some(()))
    })
}

/// Waits until two of the machines are replicas of the third, and returns that one.
pub(crate) fn primary<'a>(machines: &[&'a Machine; 3]) -> Result<&'a Machine> {
    let has_two_replicas = |machine: &&Machine| {
        reports(machine, "role", "master") && reports(machine, "connected_slaves", "2")
    };
    until("the roles are settled", || {
        Ok(machines.iter().copied().find(has_two_replicas))
    })
}

/// Starts a sentinel of `product` on each machine, and waits until they know each other and the two replicas of `db1`.
/// The servers must have the password. The sentinels have none.
pub(crate) fn start_sentinels(machines: &[&Machine; 3], product: &str) -> Result<()> {
    primary(machines)?;
    for machine in machines {
        machine.run(&format!(
            "sed -i '/^sentinel .*mymaster/Id' /etc/{product}/sentinel.conf
             printf '%s\\n' 'protected-mode no' 'sentinel monitor mymaster 192.0.2.1 6379 2' \
                 'sentinel auth-pass mymaster {PASSWORD}' >>/etc/{product}/sentinel.conf
             systemctl start {product}-sentinel"
        ))?;
    }
    for machine in machines {
        let wait = "until redis-cli -p 26379 INFO sentinel | grep slaves=2,sentinels=3; do sleep 0.1; done";
        machine.run(wait).context("the sentinels meet")?;
    }
    Ok(())
}
