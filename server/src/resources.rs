//! How much memory and CPU time the server may use, and the limits that follow from that: `maxmemory auto` and
//! `maxmemory-clients auto`.
//!
//! The limits are a percentage of memory, not memory minus a fixed reserve, because the overhead grows with the
//! dataset. A save copies each page that clients change meanwhile. When clients overwrote two thirds of all values
//! during one save, the copies took 46% of the size of the data. Buffers, the backlog for replicas and unused parts
//! of pages come on top.

use dovetail_backends::container::Allowance;
use dovetail_backends::sys::process as system;
use dovetail_config::{BackendName, Config, MemoryOrPercent, memory_text};
use dovetail_seam::log_event::{self, LogEvent};

/// The percentage of memory for the dataset, if the server saves it to disk.
const SAVED_PERCENT: u64 = 60;
/// The percentage of memory for the dataset, if the server saves nothing. A full resync of a replica still needs a
/// snapshot.
const UNSAVED_PERCENT: u64 = 80;
const MIB: u64 = 1 << 20;
/// With less memory, [`UNSAVED_PERCENT`] leaves too little for the program itself and one slow peer.
const UNSAVED_BYTES_MIN: u64 = 384 * MIB;
/// A socket gets this fraction of a container. So a tenth of it, which neither the data nor the buffers of clients take,
/// is enough for 200 clients that have stopped reading.
const SOCKET_SHARE: u64 = 2048;
/// With less, a large reply would need too many system calls.
const UNSENT_BYTES_MIN: u64 = 128 << 10;

/// The memory and CPU time that this process may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resources {
    allowance: Allowance,
    /// The limit of `ulimit -v` or `ulimit -d`, beyond which allocations fail.
    address_space_bytes: Option<u64>,
    machine_bytes: u64,
}

/// What happens to a process at its memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Killed,
    SlowedDown,
    AllocationFails,
}

impl Resources {
    pub(crate) fn now() -> Self {
        Self {
            allowance: Allowance::of_this_process(),
            address_space_bytes: system::address_space_limit(),
            machine_bytes: system::total_memory_bytes(),
        }
    }

    /// The lowest memory limit of the process in bytes; `None` unless it is below the machine's memory.
    fn limit(&self) -> Option<u64> {
        let limits = [self.allowance.memory_bytes, self.address_space_bytes];
        let limit = limits.into_iter().flatten().min();
        limit.filter(|limit| *limit < self.machine_bytes)
    }

    /// What the kernel does when the process reaches [`Self::limit`].
    fn fate_at_limit(&self) -> Option<Fate> {
        let allowance = self.allowance;
        let fate = if Some(self.limit()?) != allowance.memory_bytes {
            Fate::AllocationFails
        } else if allowance.is_memory_throttled || allowance.may_swap {
            Fate::SlowedDown
        } else {
            Fate::Killed
        };
        Some(fate)
    }

    /// Whether the kernel kills a single process when the container is full, as opposed to all of them or none.
    pub(crate) fn kills_one_process(&self) -> bool {
        self.fate_at_limit() == Some(Fate::Killed) && !self.allowance.is_killed_whole
    }

    /// The memory that the process may use, in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.limit().unwrap_or(self.machine_bytes)
    }

    /// The CPU time that the process may use, in percent of one core; 0 if that is not known.
    pub(crate) fn cpu_percent(&self) -> u64 {
        self.allowance.cpu_percent.unwrap_or(0)
    }

    /// How many bytes may wait in the socket of a client, beyond those that are on their way. `None` leaves that to the kernel,
    /// which allows megabytes. Under cgroups v2, they count towards the limit of the container.
    pub(crate) fn unsent_bytes_max(&self) -> Option<u32> {
        let share = self.allowance.memory_bytes? / SOCKET_SHARE;
        u32::try_from(share.max(UNSENT_BYTES_MIN)).ok()
    }

    /// Computes `maxmemory`, `maxmemory-clients` and the spare memory of `command-max-memory` from the available
    /// memory, where they are set to `auto`.
    pub(crate) fn choose(&self, config: &mut Config) {
        config.set_process_memory_limit(self.limit());
        config.set_process_limit_hard(self.fate_at_limit() == Some(Fate::Killed));
        let all = self.memory_bytes();
        if config.memory.maxmemory.is_auto && config.memory.maxmemory.bytes == 0 {
            let share = all / 100 * percent(config, all);
            // Use at least 1 MiB, because 0 would mean no limit.
            config.memory.maxmemory.bytes = (share / MIB).max(1) * MIB;
        }
        if let MemoryOrPercent::Auto(clients) = &mut config.limits.maxmemory_clients {
            *clients = match config.memory.maxmemory.bytes {
                0 => all / 4,
                // Clients get half of what `maxmemory` leaves, but at least a sixteenth of all memory.
                bytes => (all.saturating_sub(bytes) / 2).max(all / 16),
            };
        }

        if let MemoryOrPercent::Auto(spare) = &mut config.limits.command_max_memory.0 {
            *spare = match config.memory.maxmemory.bytes {
                // The budget of every command is then a share of all memory.
                0 => 0,
                // A script must fit into the half that clients do not get. With its copied arguments or reply, and the
                // freed pages that growing buffers leave behind, it can take several times the size of its heap.
                bytes => all.saturating_sub(bytes) / 16,
            };
        }
    }

    /// The lines for the server's log about the available memory and CPU time, and the limits derived from
    /// them.
    pub(crate) fn report(&self, config: &Config) -> Vec<(LogEvent, String)> {
        let memory = memory_text(self.memory_bytes() / MIB * MIB);
        let source = match self.limit() {
            limit @ Some(_) if limit == self.address_space_bytes => {
                "the limit of its address space"
            }
            Some(_) => "the limit of its control group",
            None => "all that the machine has",
        };

        let maxmemory = config.memory.maxmemory;
        let bytes = memory_text(maxmemory.bytes);
        let chosen = match (maxmemory.is_auto, maxmemory.bytes) {
            (true, _) => {
                let why = if saves(config) {
                    "saving the data needs room for copies"
                } else {
                    "buffers and new replicas need room too"
                };
                let percent = percent(config, self.memory_bytes());
                format!("maxmemory is {bytes}, {percent}% of it: {why}")
            }
            (false, 0) => "maxmemory is not set".to_owned(),
            (false, _) => format!("maxmemory is {bytes}"),
        };

        let cores = self.allowance.cpu_percent.map_or(String::new(), |percent| {
            format!(" and {}.{:02} cores", percent / 100, percent % 100)
        });
        let line = format!("The server may use {memory} of memory ({source}){cores}; {chosen}");
        let mut lines = vec![(log_event::RESOURCES, line)];

        let is_exceeded = |limit| maxmemory.bytes == 0 || maxmemory.bytes > limit;
        if self.limit().is_some_and(is_exceeded) {
            let fate = match self.fate_at_limit() {
                Some(Fate::Killed) if maxmemory.bytes == 0 => {
                    "the server will refuse writes before it"
                }
                Some(Fate::SlowedDown) => "the kernel will severely slow down the server if it",
                _ => "the kernel will kill the server if it",
            };
            let line = format!(
                "WARNING: {fate} needs more than {memory}. Set 'maxmemory auto', and use maxmemory-policy to choose what \
                 happens at the limit"
            );
            lines.push((log_event::MEMORY_LIMIT_MISSING, line));
        }
        lines
    }
}

/// Whether persistence is on: `appendonly` or `persistence-backend` is set, or there are save points.
fn saves(config: &Config) -> bool {
    let this = &config.persistence;
    this.appendonly || this.backend != BackendName::AUTO || !this.save.0.is_empty()
}

fn percent(config: &Config, all_bytes: u64) -> u64 {
    if saves(config) || all_bytes < UNSAVED_BYTES_MIN {
        SAVED_PERCENT
    } else {
        UNSAVED_PERCENT
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_config::{MemoryLimit, SavePoints};

    const AUTO: MemoryLimit = MemoryLimit {
        bytes: 0,
        is_auto: true,
    };

    fn resources(limit: Option<u64>) -> Resources {
        Resources {
            allowance: Allowance {
                memory_bytes: limit,
                is_memory_throttled: false,
                may_swap: false,
                is_killed_whole: false,
                cpu_percent: Some(150),
            },
            address_space_bytes: None,
            machine_bytes: 8 << 30,
        }
    }

    fn chosen(limit: Option<u64>, maxmemory: MemoryLimit, saves: bool) -> (u64, Vec<String>) {
        let mut config = Config::default();
        config.memory.maxmemory = maxmemory;
        if !saves {
            config.persistence.save = SavePoints(Vec::new());
        }
        let resources = resources(limit);
        resources.choose(&mut config);
        let lines = resources.report(&config).into_iter();
        let lines = lines.map(|(_, line)| line).collect();
        (config.memory.maxmemory.bytes / MIB, lines)
    }

    #[test]
    fn auto_leaves_room_in_the_container_and_the_log_says_why() {
        let (bytes, lines) = chosen(Some(512 << 20), AUTO, true);
        let line = "The server may use 512mb of memory (the limit of its control group) and 1.50 cores; maxmemory is \
                    307mb, 60% of it: saving the data needs room for copies";
        assert_eq!((bytes, lines), (307, vec![line.to_owned()]));
        assert_eq!(chosen(Some(512 << 20), AUTO, false).0, 409);
        assert_eq!(chosen(Some(192 << 20), AUTO, false).0, 115);
    }

    #[test]
    fn without_a_limit_of_the_container_auto_is_a_share_of_the_machine() {
        assert_eq!(chosen(None, AUTO, true).0, 4915);
        assert_eq!(chosen(Some(1 << 50), AUTO, true).0, 4915);
        assert_eq!(chosen(Some(1000), AUTO, true).0, 1);
    }

    #[test]
    fn clients_get_a_part_of_the_address_space_if_that_is_the_lowest_limit() {
        let mut resources = resources(Some(4 << 30));
        resources.address_space_bytes = Some(1 << 30);
        let mut config = Config::default();
        resources.choose(&mut config);
        assert_eq!(config.limits.maxmemory_clients.bytes(0), 256 * MIB);
        let line = &resources.report(&config)[0].1;
        assert!(
            line.contains("1gb of memory (the limit of its address space)"),
            "{line}"
        );
    }

    #[test]
    fn clients_may_use_a_part_of_what_maxmemory_leaves() {
        let clients = |limit: u64, maxmemory: u64, directive| {
            let mut config = Config::default();
            config.memory.maxmemory = (maxmemory * MIB).into();
            config.limits.maxmemory_clients = directive;
            resources(Some(limit * MIB)).choose(&mut config);
            let chosen = config.limits.maxmemory_clients;
            chosen.bytes(config.memory.maxmemory.bytes) / MIB
        };
        let auto = MemoryOrPercent::Auto(0);
        assert_eq!(clients(1024, 768, auto), 128);
        assert_eq!(clients(1024, 1024, auto), 64, "clients need some memory");
        assert_eq!(clients(1024, 0, auto), 256);
        assert_eq!(clients(1024, 0, MemoryOrPercent::Bytes(0)), 0);
        assert_eq!(clients(1024, 500, MemoryOrPercent::Percent(10)), 50);
    }

    #[test]
    fn sockets_are_limited_only_in_a_container() {
        let limits = [None, Some(96 * MIB), Some(1024 * MIB)];
        let unsent = limits.map(|limit| resources(limit).unsent_bytes_max());
        assert_eq!(unsent, [None, Some(128 << 10), Some(512 << 10)]);
    }

    #[test]
    fn a_command_may_use_a_sixteenth_of_what_maxmemory_leaves() {
        for (maxmemory, spare) in [(64, 60), (992, 2), (2000, 0), (0, 0)] {
            let mut config = Config::default();
            config.memory.maxmemory = (maxmemory * MIB).into();
            resources(Some(1024 * MIB)).choose(&mut config);
            let chosen = config.limits.command_max_memory.0.bytes(maxmemory * MIB);
            assert_eq!(chosen, spare * MIB, "maxmemory {maxmemory}mb");
        }
    }

    #[test]
    fn buffers_fit_into_the_container_unless_maxmemory_is_a_number() {
        for (limit, maxmemory, megabytes) in [
            (Some(256 * MIB), 0.into(), 8),
            (Some(256 * MIB), AUTO, 9),
            (Some(256 * MIB), (100 * MIB).into(), 64),
            (None, 0.into(), 64),
        ] {
            let mut config = Config::default();
            config.memory.maxmemory = maxmemory;
            resources(limit).choose(&mut config);
            assert_eq!(config.fit_buffer(64 * MIB) / MIB, megabytes);
        }
    }

    #[test]
    fn warning_says_what_the_kernel_does_at_the_limit() {
        for (is_throttled, may_swap, maxmemory, words, is_hard) in [
            (false, false, 0, "will refuse writes", true),
            (false, false, 600, "will kill the", false),
            (true, false, 0, "slow down the", false),
            (false, true, 0, "slow down the", false),
        ] {
            let mut resources = resources(Some(512 * MIB));
            resources.allowance.is_memory_throttled = is_throttled;
            resources.allowance.may_swap = may_swap;
            let mut config = Config::default();
            config.memory.maxmemory = (maxmemory * MIB).into();
            resources.choose(&mut config);

            let warning = &resources.report(&config)[1].1;
            assert!(warning.contains(words), "{warning}");
            assert_eq!(config.depends_on_hard_limit(), is_hard, "{warning}");
        }
    }

    #[test]
    fn limit_that_the_container_cannot_hold_is_reported() {
        for (maxmemory, warnings) in [(0, 1), (600 << 20, 1), (300 << 20, 0)] {
            let (bytes, lines) = chosen(Some(512 << 20), maxmemory.into(), true);
            assert_eq!((bytes, lines.len()), (maxmemory / MIB, 1 + warnings));
        }
        assert_eq!(chosen(None, 0.into(), true).1.len(), 1);
    }
}
