//! A description of the machine, for the JSON record of a measurement.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

/// The hardware, the kernel, the commit and the time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Machine {
    /// The processor's name.
    pub(crate) cpu: String,
    /// How many cores are online.
    pub(crate) cores: usize,
    /// Bytes of memory.
    pub(crate) memory: u64,
    /// The kernel's release.
    pub(crate) kernel: String,
    /// The default congestion control of TCP. Loopback uses it, too.
    pub(crate) congestion_control: String,
    /// The setting of transparent huge pages.
    pub(crate) huge_pages: String,
    /// The load average of the last minute when the measurement began.
    pub(crate) load_average: f64,
    /// The commit of the working directory, with `-dirty` if files were changed.
    pub(crate) commit: Option<String>,
    /// Seconds since 1970.
    pub(crate) unix_secs: u64,
}

impl Machine {
    /// Describes this machine. Values that cannot be read stay empty.
    pub(crate) fn describe() -> Self {
        let cpuinfo = read("/proc/cpuinfo");
        let meminfo = read("/proc/meminfo");
        Self {
            cpu: field(&cpuinfo, "model name").unwrap_or_default(),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            memory: field(&meminfo, "MemTotal")
                .and_then(|text| kibibytes(&text))
                .unwrap_or(0),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            congestion_control: read("/proc/sys/net/ipv4/tcp_congestion_control")
                .trim()
                .to_owned(),
            huge_pages: bracketed(&read("/sys/kernel/mm/transparent_hugepage/enabled")),
            load_average: load_average(),
            commit: commit(Path::new(".")),
            unix_secs: SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, |age| age.as_secs()),
        }
    }

    /// Fails if measurements on this machine and on `other` cannot be compared.
    ///
    /// # Errors
    /// The message says how the machines differ.
    pub(crate) fn ensure_same(&self, other: &Self) -> Result<()> {
        let size = |machine: &Self| format!("{:.1} GB of memory", machine.memory as f64 / 1e9);
        let cores = |machine: &Self| format!("{} cores", machine.cores);
        let kernel = |machine: &Self| format!("Linux {}", machine.kernel);
        let pages = |machine: &Self| format!("transparent huge pages '{}'", machine.huge_pages);
        let values: [&dyn Fn(&Self) -> String; 5] = [
            &|machine| machine.cpu.clone(),
            &cores,
            &size,
            &kernel,
            &pages,
        ];
        for value in values {
            let (here, there) = (value(self), value(other));
            ensure!(
                here == there,
                "the machine differs: {there} there, and {here} here"
            );
        }
        Ok(())
    }

    /// The first digits of the commit.
    pub(crate) fn short_commit(&self) -> &str {
        let commit = self.commit.as_deref().unwrap_or("unknown");
        commit.get(..12).unwrap_or(commit)
    }

    /// The day of the measurement in UTC, such as 2026-12-21.
    pub(crate) fn date(&self) -> String {
        let is_leap = |year: u64| {
            year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400))
        };
        let (mut year, mut day) = (1970, self.unix_secs / 86_400);
        while day >= 365 + u64::from(is_leap(year)) {
            day -= 365 + u64::from(is_leap(year));
            year += 1;
        }
        let february = 28 + u64::from(is_leap(year));
        let mut month = 1;
        for length in [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30] {
            if day < length {
                break;
            }
            day -= length;
            month += 1;
        }
        format!("{year}-{month:02}-{:02}", day + 1)
    }
}

fn load_average() -> f64 {
    let text = read("/proc/loadavg");
    text.split_whitespace()
        .next()
        .and_then(|text| text.parse().ok())
        .unwrap_or(0.0)
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn field(text: &str, name: &str) -> Option<String> {
    let line = text.lines().find(|line| line.starts_with(name))?;
    line.split_once(':')
        .map(|(_, value)| value.trim().to_owned())
}

fn kibibytes(text: &str) -> Option<u64> {
    text.split_whitespace()
        .next()?
        .parse::<u64>()
        .ok()
        .map(|kib| kib * 1024)
}

/// The word in brackets: `madvise` in `always [madvise] never`.
fn bracketed(text: &str) -> String {
    let inside = text
        .split_once('[')
        .and_then(|(_, rest)| rest.split_once(']'));
    inside.map(|(word, _)| word.to_owned()).unwrap_or_default()
}

fn commit(directory: &Path) -> Option<String> {
    let git = |args: &[&str]| {
        let output = Command::new("git")
            .arg("--no-optional-locks")
            .arg("-C")
            .arg(directory)
            .args(args)
            .output()
            .ok()?;
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let commit = git(&["rev-parse", "--verify", "-q", "HEAD"])?;
    let changes = git(&["status", "--porcelain", "--untracked-files=no"])?;
    Some(if changes.is_empty() {
        commit
    } else {
        format!("{commit}-dirty")
    })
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
    fn word_in_brackets_is_found() {
        assert_eq!(bracketed("always [madvise] never\n"), "madvise");
        assert_eq!(bracketed(""), "");
    }
}
