//! A description of the machine, for the JSON record of a measurement.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use dovetail_backends::IS_UNOPTIMIZED;
use dovetail_backends::sys::process::{system_name, total_memory_bytes};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{CPU_FOLDER, CoreSet};
use crate::record::distinct;

const LINUX: &str = "Linux";

/// The hardware, the kernel, the commit and the time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) cpu: String,
    pub(crate) cores: usize,
    /// Bytes of memory.
    pub(crate) memory: u64,
    /// The name of the kernel, such as `Darwin`. Empty for Linux.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) system: String,
    /// The release of the kernel.
    pub(crate) kernel: String,
    /// The default congestion control of TCP. Loopback uses it, too.
    pub(crate) congestion_control: String,
    /// The setting of transparent huge pages.
    pub(crate) huge_pages: String,
    /// The governors of the CPU frequency, and whether turbo and SMT are `on` or `off`. Each is empty unless the kernel shows it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) governor: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) turbo: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) smt: String,
    /// The load average of the last minute when the measurement began.
    pub(crate) load_average: f64,
    /// The version of Dovetail.
    pub(crate) version: String,
    /// The commit from which this program was built, with `-dirty` if its sources were changed.
    pub(crate) commit: Option<String>,
    /// Whether this program was built without optimizations. It contains the load generator and a server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unoptimized: bool,
    /// Seconds since 1970.
    pub(crate) unix_secs: u64,
}

impl Machine {
    /// Describes this machine. Values that cannot be read stay empty.
    pub(crate) fn describe() -> Self {
        let cpuinfo = read("/proc/cpuinfo");
        let cpu = cpuinfo.lines().find(|line| line.starts_with("model name"));
        let (_, cpu) = cpu
            .and_then(|line| line.split_once(':'))
            .unwrap_or_default();
        let names = system_name();
        let mut names = names.split(' ');
        let system = names.next().filter(|name| *name != LINUX);
        let load_average = read("/proc/loadavg").split(' ').next().map(str::parse);
        let age = SystemTime::now().duration_since(UNIX_EPOCH);

        Self {
            cpu: cpu.trim().to_owned(),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            memory: total_memory_bytes(),
            system: system.unwrap_or_default().to_owned(),
            kernel: names.next().unwrap_or_default().to_owned(),
            congestion_control: read("/proc/sys/net/ipv4/tcp_congestion_control"),
            huge_pages: bracketed(&read("/sys/kernel/mm/transparent_hugepage/enabled")),
            governor: governors(CPU_FOLDER),
            turbo: turbo(CPU_FOLDER),
            smt: on_or_off(&read(&format!("{CPU_FOLDER}/smt/active")), "1"),
            load_average: load_average.and_then(Result::ok).unwrap_or(0.0),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: option_env!("DOVETAIL_BUILT_FROM").map(str::to_owned),
            is_unoptimized: IS_UNOPTIMIZED || option_env!("DOVETAIL_OPT_LEVEL") == Some("0"),
            unix_secs: age.map_or(0, |age| age.as_secs()),
        }
    }

    /// The name and the release of the kernel, such as "Linux 6.1.0".
    pub(crate) fn operating_system(&self) -> String {
        let name = if self.system.is_empty() {
            LINUX
        } else {
            &self.system
        };
        format!("{name} {}", self.kernel)
    }

    /// Whether timings from this machine and from `other` can be compared.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || self.facts() == other.facts()
    }

    /// What timings depend on.
    pub(crate) fn facts(&self) -> (&str, usize, u64, [&str; 3]) {
        // The kernel takes a little more or less memory for itself at each boot.
        let memory = (self.memory + 50_000_000) / 100_000_000;
        (
            &self.cpu,
            self.cores,
            memory,
            [&self.system, &self.kernel, &self.huge_pages],
        )
    }

    /// Names the code that measured, such as "Dovetail 0.1.0, commit 6f7ca6a9b1c2-dirty".
    pub(crate) fn source(&self) -> String {
        let name = format!("Dovetail {}", self.version);
        let Some(commit) = &self.commit else {
            return name;
        };
        let (id, marker) = commit.split_at(commit.find('-').unwrap_or(commit.len()));
        format!("{name}, commit {id:.12}{marker}")
    }

    /// The day of the measurement in UTC, such as 2026-12-21.
    pub(crate) fn date(&self) -> String {
        let time = Timestamp::from_second(self.unix_secs.cast_signed());
        time.unwrap_or_default().strftime("%F").to_string()
    }
}

fn read(path: &str) -> String {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.trim().to_owned()
}

/// The different governors of the allowed cores.
fn governors(folder: &str) -> String {
    let cores = CoreSet::allowed().unwrap_or_default().iter();
    let names = cores.map(|core| read(&format!("{folder}/cpu{core}/cpufreq/scaling_governor")));
    distinct(names.filter(|name| !name.is_empty())).join(" and ")
}

fn turbo(folder: &str) -> String {
    match read(&format!("{folder}/intel_pstate/no_turbo")).as_str() {
        "" => on_or_off(&read(&format!("{folder}/cpufreq/boost")), "1"),
        flag => on_or_off(flag, "0"),
    }
}

/// The state of a switch of the kernel, which is on if its `flag` has the value `on`.
fn on_or_off(flag: &str, on: &str) -> String {
    match flag {
        "" => "",
        _ if flag == on => "on",
        _ => "off",
    }
    .to_owned()
}

/// The word in brackets: `madvise` in `always [madvise] never`.
fn bracketed(text: &str) -> String {
    text.split(['[', ']']).nth(1).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_has_kernel_cores_and_memory() {
        let machine = Machine::describe();
        assert!(!machine.kernel.is_empty());
        assert!(machine.cores > 0);
        assert!(machine.memory > 0);
    }

    #[test]
    fn short_commit_keeps_its_dirty_marker() {
        let mut machine = Machine {
            version: "0.1.0".to_owned(),
            ..Machine::default()
        };
        assert_eq!(machine.source(), "Dovetail 0.1.0");
        machine.commit = Some("0123456789abcdef-dirty".to_owned());
        assert_eq!(
            machine.source(),
            "Dovetail 0.1.0, commit 0123456789ab-dirty"
        );
    }

    #[test]
    fn date_is_that_of_the_calendar() {
        let date = |unix_secs| {
            let machine = Machine {
                unix_secs,
                ..Machine::default()
            };
            machine.date()
        };
        assert_eq!(date(0), "1970-01-01");
        assert_eq!(date(951_782_400), "2000-02-29");
        assert_eq!(date(1_798_761_599), "2026-12-31");
        assert_eq!(date(1_798_761_600), "2027-01-01");
    }

    #[test]
    fn governor_and_turbo_are_read_where_the_kernel_shows_them() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().to_str().unwrap();
        let write = |name: &str, text| {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        assert_eq!(governors(root) + &turbo(root), "");

        let core = CoreSet::allowed().unwrap().iter().next().unwrap();
        write(
            &format!("cpu{core}/cpufreq/scaling_governor"),
            "powersave\n",
        );
        write("cpufreq/boost", "1\n");
        assert_eq!([governors(root), turbo(root)], ["powersave", "on"]);
        write("intel_pstate/no_turbo", "1\n");
        assert_eq!(turbo(root), "off");
    }

    #[test]
    fn word_in_brackets_is_found() {
        assert_eq!(bracketed("always [madvise] never\n"), "madvise");
        assert_eq!(bracketed(""), "");
    }
}
