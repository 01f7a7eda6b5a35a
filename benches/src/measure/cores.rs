//! Sets of CPU cores, and what the kernel tells about them.

use std::fmt;
use std::fs;
use std::str::FromStr;

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::load::Fields;

/// The folder in which the kernel describes the cores.
pub(crate) const CPU_FOLDER: &str = "/sys/devices/system/cpu";

/// The most cores that fit into an affinity mask.
const MOST: usize = 1024;

/// Cores by their numbers. It is written as the kernel does: `0,2-5`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct CoreSet([u64; MOST / 64]);

impl CoreSet {
    /// The affinity mask of the calling thread. It can name cores that are not online.
    pub(crate) fn allowed() -> Option<Self> {
        let status = Fields(fs::read_to_string("/proc/thread-self/status").ok()?);
        status.field("Cpus_allowed_list")?.parse().ok()
    }

    /// `core` and the other hyperthreads of its physical core.
    pub(crate) fn siblings_of(core: usize) -> Self {
        let path = format!("{CPU_FOLDER}/cpu{core}/topology/thread_siblings_list");
        let listed = fs::read_to_string(path).unwrap_or_default().trim().parse();
        listed.unwrap_or_else(|_| Self::from_iter([core]))
    }

    pub(crate) fn contains(self, core: usize) -> bool {
        let word = self.0.get(core / 64);
        word.is_some_and(|word| (word >> (core % 64)) & 1 == 1)
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = usize> {
        (0..MOST).filter(move |&core| self.contains(core))
    }

    pub(crate) fn count(self) -> usize {
        self.iter().count()
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.iter().any(|core| other.contains(core))
    }
}

impl FromIterator<usize> for CoreSet {
    fn from_iter<T: IntoIterator<Item = usize>>(cores: T) -> Self {
        let mut set = Self::default();
        for core in cores.into_iter().filter(|&core| core < MOST) {
            set.0[core / 64] |= 1 << (core % 64);
        }
        set
    }
}

impl FromStr for CoreSet {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let help = || format!("'{text}' is not a list of cores such as 3 or 0,4-7");
        let mut cores = Vec::new();
        for item in text.split(',') {
            let (first, last) = item.split_once('-').unwrap_or((item, item));
            let first: usize = first.parse().ok().with_context(help)?;
            let last: usize = last.parse().ok().with_context(help)?;
            ensure!(first <= last && first < MOST, help());
            cores.extend(first..=last.min(MOST));
        }
        Ok(Self::from_iter(cores))
    }
}

impl fmt::Display for CoreSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cores = Vec::from_iter(self.iter());
        let ranges = cores.chunk_by(|core, next| core + 1 == *next);
        let texts = ranges.map(|range| match range {
            [first, .., last] => format!("{first}-{last}"),
            _ => range[0].to_string(),
        });
        f.write_str(&Vec::from_iter(texts).join(","))
    }
}

impl fmt::Debug for CoreSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl TryFrom<String> for CoreSet {
    type Error = anyhow::Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<CoreSet> for String {
    fn from(cores: CoreSet) -> Self {
        cores.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_is_read_and_written_as_the_kernel_does() {
        let cores: CoreSet = "70,3,0-1,2,64".parse().unwrap();
        assert_eq!(
            (cores.to_string().as_str(), cores.count()),
            ("0-3,64,70", 6)
        );
        for wrong in ["", "1,", "3-1", "a", "-1", "5000"] {
            assert!(wrong.parse::<CoreSet>().is_err(), "{wrong}");
        }
    }
}
