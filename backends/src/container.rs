//! How much memory and CPU time this process may use: the limits of its cgroups, which containers and
//! services have.
//!
//! Source: cgroups(7), the kernel's cgroup-v2.rst and cgroup-v1/, proc(5) for mountinfo.

use crate::sys::{cpus, process};
use std::fs;
use std::path::{Path, PathBuf};

/// A limit above this means "no limit": cgroup version 1 shows a huge number for that.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// The cgroup limits of this process. A field is `None` if there is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    /// Bytes of memory. When the processes of the group need more, the kernel kills one of them, or slows them down.
    pub memory_bytes: Option<u64>,
    /// Whether the kernel only slows the processes down at that limit, because it is `memory.high`.
    pub is_memory_throttled: bool,
    /// CPU time in percent of one core; 150 is one core and a half.
    pub cpu_percent: Option<u64>,
}

/// A hierarchy of control groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hierarchy {
    /// The single hierarchy of cgroup version 2, which covers all resources.
    Unified,
    /// The cgroup version 1 hierarchy of the named controller, such as `memory`.
    Of(&'static str),
}

impl Allowance {
    /// Reads the limits of this process.
    #[must_use]
    pub fn of_this_process() -> Self {
        Self::read(Path::new("/"), cpus::usable_count())
    }

    /// Reads the limits from the files of the kernel below `root`. The process may run on that many `cores`.
    fn read(root: &Path, cores: Option<u64>) -> Self {
        let text = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
        let groups = text("proc/self/cgroup");
        let mounts = text("proc/self/mountinfo");
        let least = |hierarchy, limit: fn(&Path) -> Option<u64>| {
            let folders = folders(root, &groups, &mounts, hierarchy);
            // Take the lowest limit: the limit of a parent cgroup also applies to its children.
            folders.iter().filter_map(|folder| limit(folder)).min()
        };
        let unified = Hierarchy::Unified;
        let memory = Hierarchy::Of("memory");
        let cpu = Hierarchy::Of("cpu");
        let by_time = least(unified, cpu_max).or_else(|| least(cpu, cpu_quota));
        let by_number = cores.map(|cores| cores * 100);
        let version_2 = least(unified, memory_max_or_high);
        Self {
            memory_bytes: version_2.or_else(|| least(memory, memory_limit)),
            is_memory_throttled: version_2 != least(unified, memory_max),
            cpu_percent: by_time.into_iter().chain(by_number).min(),
        }
    }
}

/// How many more bytes this process can use without taking memory from others: what the machine has available, and what
/// the limits of its cgroups and of its address space leave.
#[must_use]
pub fn free_memory_bytes() -> u64 {
    let free = [free_below(Path::new("/")), process::address_space_limit()];
    let free = free.into_iter().flatten().min();
    free.unwrap_or_else(process::total_memory_bytes)
}

/// The free memory in bytes: the lowest of the machine's available memory and of what the cgroups
/// have left. It reads the kernel's files below `root`.
fn free_below(root: &Path) -> Option<u64> {
    let text = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
    let groups = text("proc/self/cgroup");
    let mounts = text("proc/self/mountinfo");
    let version_2 = folders(root, &groups, &mounts, Hierarchy::Unified);
    let version_1 = folders(root, &groups, &mounts, Hierarchy::Of("memory"));

    let free = [
        number_after(&text("proc/meminfo"), "MemAvailable:").map(|kib| kib << 10),
        free_in_groups(&version_2, memory_max_or_high, "memory.current", ""),
        free_in_groups(&version_1, memory_limit, "memory.usage_in_bytes", "total_"),
    ];
    free.into_iter().flatten().min()
}

/// The fewest bytes that any of these control groups has left below its `limit`. The file `usage` has all bytes in use, also
/// those of sockets, page tables and a tmpfs. The lines of `memory.stat` that cover child groups begin with `prefix`.
fn free_in_groups(
    folders: &[PathBuf],
    limit: fn(&Path) -> Option<u64>,
    usage: &str,
    prefix: &str,
) -> Option<u64> {
    let free = folders.iter().filter_map(|folder| {
        let limit = limit(folder)?;

        // The page cache does not count as used, because the kernel can reclaim it.
        let stat = fs::read_to_string(folder.join("memory.stat")).unwrap_or_default();
        let cached: u64 = ["active_file ", "inactive_file "]
            .iter()
            .filter_map(|name| number_after(&stat, &format!("{prefix}{name}")))
            .sum();
        let used = number_in(&folder.join(usage))?.saturating_sub(cached);
        Some(limit.saturating_sub(used))
    });
    free.min()
}

/// The number in the line of `text` that begins with `name`.
fn number_after(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// The directories of the process's control group and of its parent groups, as far as they are visible here.
fn folders(root: &Path, groups: &str, mounts: &str, hierarchy: Hierarchy) -> Vec<PathBuf> {
    let Some((mount_root, mount)) = mounts.lines().find_map(|line| mounted(line, hierarchy)) else {
        return Vec::new();
    };

    // Each line of `/proc/self/cgroup` is `ID:CONTROLLERS:PATH`.
    let group = groups.lines().find_map(|line| {
        let (_, rest) = line.split_once(':')?;
        let (names, path) = rest.split_once(':')?;
        let is_wanted = match hierarchy {
            Hierarchy::Unified => names.is_empty(),
            Hierarchy::Of(wanted) => names.split(',').any(|name| name == wanted),
        };
        is_wanted.then_some(path)
    });

    let top = root.join(mount.trim_start_matches('/'));
    // In a container, the mounted directory may be the group itself.
    let below = group.and_then(|path| Path::new(path).strip_prefix(mount_root).ok());
    let own = below.map_or_else(|| top.clone(), |below| top.join(below));
    let own = own.ancestors().take_while(|path| path.starts_with(&top));
    own.map(Path::to_path_buf).collect()
}

/// Parses a line of `mountinfo`. If it mounts `hierarchy`, returns the path of the mounted cgroup and the mount
/// point.
fn mounted(line: &str, hierarchy: Hierarchy) -> Option<(&str, &str)> {
    let (place, system) = line.split_once(" - ")?;
    let mut place = place.split(' ').skip(3);
    let mut system = system.split(' ');
    let kind = system.next()?;
    let options = system.nth(1)?;
    let is_wanted = match hierarchy {
        Hierarchy::Unified => kind == "cgroup2",
        Hierarchy::Of(wanted) => kind == "cgroup" && options.split(',').any(|name| name == wanted),
    };
    is_wanted.then_some((place.next()?, place.next()?))
}

fn number_in(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// The memory limit under cgroup version 2 at which the kernel kills a process.
fn memory_max(folder: &Path) -> Option<u64> {
    number_in(&folder.join("memory.max"))
}

/// `memory.high` counts as a limit too, because the kernel slows processes down severely above it.
fn memory_max_or_high(folder: &Path) -> Option<u64> {
    let high = number_in(&folder.join("memory.high"));
    memory_max(folder).into_iter().chain(high).min()
}

/// The memory limit under cgroup version 1. `memory.stat` also has that of the parent groups, which a container cannot see.
fn memory_limit(folder: &Path) -> Option<u64> {
    let stat = fs::read_to_string(folder.join("memory.stat")).unwrap_or_default();
    let limits = [
        number_in(&folder.join("memory.limit_in_bytes")),
        number_after(&stat, "hierarchical_memory_limit "),
    ];
    let lowest = limits.into_iter().flatten().min();
    lowest.filter(|bytes| *bytes < UNLIMITED_BYTES)
}

/// The CPU limit under cgroup version 2. The file has `QUOTA PERIOD`, or `max PERIOD`.
fn cpu_max(folder: &Path) -> Option<u64> {
    let text = fs::read_to_string(folder.join("cpu.max")).ok()?;
    let (quota, period) = text.trim().split_once(' ')?;
    percent(quota.parse().ok()?, period.parse().ok()?)
}

/// The CPU limit under cgroup version 1. A quota of -1 means no limit.
fn cpu_quota(folder: &Path) -> Option<u64> {
    let [quota, period] =
        ["cpu.cfs_quota_us", "cpu.cfs_period_us"].map(|name| number_in(&folder.join(name)));
    percent(quota?, period?)
}

fn percent(quota: u64, period: u64) -> Option<u64> {
    quota.saturating_mul(100).checked_div(period)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    /// A directory with files as the kernel has them.
    struct Kernel(TempDir);

    impl Kernel {
        fn with(files: &[(&str, &str)]) -> Self {
            let root = tempfile::tempdir().unwrap();
            for (path, text) in files {
                let path = root.path().join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            Self(root)
        }

        fn allowance(&self, cores: Option<u64>) -> (Option<u64>, Option<u64>) {
            let read = Allowance::read(self.0.path(), cores);
            (read.memory_bytes, read.cpu_percent)
        }
    }

    const MOUNT_2: &str = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw\n";

    #[test]
    fn container_with_version_2_has_the_limits_of_its_group() {
        let kernel = Kernel::with(&[
            ("proc/self/cgroup", "0::/\n"),
            ("proc/self/mountinfo", MOUNT_2),
            ("sys/fs/cgroup/memory.max", "536870912\n"),
            ("sys/fs/cgroup/cpu.max", "150000 100000\n"),
        ]);
        assert_eq!(kernel.allowance(Some(5)), (Some(512 << 20), Some(150)));
    }

    #[test]
    fn lowest_limit_of_the_groups_around_a_service_counts() {
        let kernel = Kernel::with(&[
            ("proc/self/cgroup", "0::/system.slice/a.service\n"),
            ("proc/self/mountinfo", MOUNT_2),
            ("sys/fs/cgroup/system.slice/memory.max", "1000\n"),
            ("sys/fs/cgroup/system.slice/memory.high", "900\n"),
            ("sys/fs/cgroup/system.slice/cpu.max", "max 100000\n"),
            ("sys/fs/cgroup/system.slice/a.service/memory.max", "max\n"),
            ("sys/fs/cgroup/system.slice/b.service/memory.max", "1\n"),
        ]);
        assert_eq!(kernel.allowance(Some(2)), (Some(900), Some(200)));
    }

    #[test]
    fn version_1_has_a_hierarchy_for_each_resource() {
        let mounts = "33 32 0:30 /docker/7 /sys/fs/cgroup/cpu,cpuacct ro - cgroup cgroup rw,cpu,cpuacct\n\
                      36 32 0:33 /docker/7 /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        let kernel = Kernel::with(&[
            (
                "proc/self/cgroup",
                "4:memory:/docker/7\n2:cpu,cpuacct:/docker/7\n",
            ),
            ("proc/self/mountinfo", mounts),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "1048576\n"),
            ("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us", "50000\n"),
            ("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_period_us", "100000\n"),
        ]);
        assert_eq!(kernel.allowance(None), (Some(1 << 20), Some(50)));
    }

    #[test]
    fn version_1_shows_the_limit_of_a_task_around_the_container() {
        let mounts = "36 32 0:33 /task/7 /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        let stat = "hierarchical_memory_limit 1000\nhierarchical_memsw_limit 2000\ntotal_active_file 100\n";
        let kernel = Kernel::with(&[
            ("proc/self/cgroup", "4:memory:/task/7\n"),
            ("proc/self/mountinfo", mounts),
            (
                "sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712\n",
            ),
            ("sys/fs/cgroup/memory/memory.stat", stat),
            ("sys/fs/cgroup/memory/memory.usage_in_bytes", "400\n"),
        ]);
        assert_eq!(kernel.allowance(None), (Some(1000), None));
        assert_eq!(free_below(kernel.0.path()), Some(700));
    }

    #[test]
    fn memory_is_throttled_only_if_the_high_limit_is_the_lower_one() {
        for (max, high, is_throttled) in [
            ("max", "900", true),
            ("1000", "900", true),
            ("900", "900", false),
            ("900", "max", false),
            ("max", "max", false),
        ] {
            let kernel = Kernel::with(&[
                ("proc/self/cgroup", "0::/\n"),
                ("proc/self/mountinfo", MOUNT_2),
                ("sys/fs/cgroup/memory.max", max),
                ("sys/fs/cgroup/memory.high", high),
            ]);
            let read = Allowance::read(kernel.0.path(), None);
            assert_eq!(read.is_memory_throttled, is_throttled, "{max} and {high}");
        }
    }

    #[test]
    fn without_limits_there_is_none() {
        let mounts = "36 32 0:33 / /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n\
                      33 32 0:30 / /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu\n";
        let kernel = Kernel::with(&[
            ("proc/self/cgroup", "4:memory:/a\n2:cpu:/\n"),
            ("proc/self/mountinfo", mounts),
            (
                "sys/fs/cgroup/memory/a/memory.limit_in_bytes",
                "9223372036854771712\n",
            ),
            ("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1\n"),
            ("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n"),
        ]);
        assert_eq!(kernel.allowance(None), (None, None));
        assert_eq!(Kernel::with(&[("a", "")]).allowance(None), (None, None));
    }

    #[test]
    fn free_memory_is_what_the_machine_and_the_group_leave() {
        let free = |limit| {
            let kernel = Kernel::with(&[
                ("proc/self/cgroup", "0::/\n"),
                ("proc/self/mountinfo", MOUNT_2),
                ("proc/meminfo", "MemTotal: 9 kB\nMemAvailable:   2 kB\n"),
                ("sys/fs/cgroup/memory.max", limit),
                ("sys/fs/cgroup/memory.current", "900\n"),
                (
                    "sys/fs/cgroup/memory.stat",
                    "anon 600\ninactive_file 150\nactive_file 50\n",
                ),
            ]);
            free_below(kernel.0.path())
        };
        assert_eq!([free("max\n"), free("1000\n")], [Some(2048), Some(300)]);
    }
}
