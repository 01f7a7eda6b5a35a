//! How much memory and CPU time this process may use: the limits of its cgroups, which containers and
//! services have.
//!
//! Source: cgroups(7), the kernel's cgroup-v2.rst and cgroup-v1/, proc(5) for mountinfo.

use crate::sys::{cpus, process};
use std::fs;
use std::path::{Path, PathBuf};

/// A limit above this means "no limit": cgroup version 1 shows a huge number for that.
const UNLIMITED_BYTES: u64 = 1 << 60;
/// The kernel could drop the pages of the program too, but a server that has fewer than this reads its code from the disk all the time.
const CODE_BYTES: u64 = 6 << 20;
/// The code counts for at most the limit divided by this.
const CODE_SHARE: u64 = 16;

/// The cgroup limits of this process. A field is `None` if there is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    /// Bytes of memory. When the processes of the group need more, the kernel kills one of them, or slows them down.
    pub memory_bytes: Option<u64>,
    /// Whether the kernel only slows the processes down at that limit, because it is `memory.high`.
    pub is_memory_throttled: bool,
    /// Whether the kernel can move memory beyond that limit to swap space.
    pub may_swap: bool,
    /// Whether the kernel kills all processes of the group if it kills one, as under Kubernetes.
    pub is_killed_whole: bool,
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
        let memory_bytes = version_2.or_else(|| least(memory, memory_limit));

        let has_swap = number_after(&text("proc/meminfo"), "SwapTotal:").is_some_and(|kib| kib > 0);
        let forbids_swap = least(unified, swap_max) == Some(0)
            || least(memory, memory_and_swap_limit).is_some_and(|both| Some(both) <= memory_bytes);
        Self {
            memory_bytes,
            may_swap: has_swap && !forbids_swap,
            is_killed_whole: least(unified, group_kill).is_some(),
            is_memory_throttled: version_2 != least(unified, memory_max),
            cpu_percent: by_time.into_iter().chain(by_number).min(),
        }
    }
}

/// How many more bytes this process can use without taking memory from others: what the machine has available, and what
/// the limits of its cgroups and of its address space leave.
#[must_use]
pub fn free_memory_bytes() -> u64 {
    let free = [
        UnusedMemory::of_this_process().bytes(),
        process::address_space_limit(),
    ];
    let free = free.into_iter().flatten().min();
    free.unwrap_or_else(process::total_memory_bytes)
}

/// The resident set size of this process, which may use `limit` bytes, without the mapped pages that it can do without.
pub(crate) fn needed_resident_bytes(limit: u64) -> u64 {
    let statm = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = statm
        .split(' ')
        .nth(2)
        .and_then(|it| it.parse::<u64>().ok());
    let mapped = pages.unwrap_or(0) * process::page_bytes() as u64;
    process::resident_bytes().saturating_sub(mapped - running_code(mapped, limit))
}

/// How many of the `mapped` bytes of files are no cache, because they hold code that runs.
fn running_code(mapped: u64, limit: u64) -> u64 {
    mapped.min(CODE_BYTES).min(limit / CODE_SHARE)
}

/// How many processes the kernel has killed on this machine for lack of memory.
pub(crate) fn oom_kills() -> Option<u64> {
    number_after(&fs::read_to_string("/proc/vmstat").ok()?, "oom_kill ")
}

/// Reads from the kernel's files how much memory this process can still take.
#[derive(Clone, Debug)]
pub(crate) struct UnusedMemory {
    root: PathBuf,
    /// The lines of `mountinfo` about cgroups. That file takes longer to read than all others.
    mounts: String,
}

impl UnusedMemory {
    pub(crate) fn of_this_process() -> Self {
        Self::below(Path::new("/"))
    }

    fn below(root: &Path) -> Self {
        let mounts = fs::read_to_string(root.join("proc/self/mountinfo")).unwrap_or_default();
        let lines = mounts.split_inclusive('\n');
        Self {
            root: root.to_path_buf(),
            mounts: lines.filter(|line| line.contains(" - cgroup")).collect(),
        }
    }

    /// The lowest of the machine's available memory and of what the cgroups have left.
    pub(crate) fn bytes(&self) -> Option<u64> {
        let text = |path: &str| fs::read_to_string(self.root.join(path)).unwrap_or_default();
        let groups = text("proc/self/cgroup");
        let folders = |hierarchy| folders(&self.root, &groups, &self.mounts, hierarchy);

        let of_machine = number_after(&text("proc/meminfo"), "MemAvailable:").map(|kib| kib << 10);
        let version_2 = folders(Hierarchy::Unified);
        let version_2 = version_2
            .iter()
            .filter_map(|folder| unused_in_version_2(folder));
        // A group of version 1 shows the limits of its parents, so those above an unlimited one have none either.
        let version_1 = folders(Hierarchy::Of("memory"));
        let version_1 = version_1
            .iter()
            .filter(|folder| folder.is_dir())
            .map_while(|folder| unused_in_version_1(folder));
        version_2.chain(version_1).chain(of_machine).min()
    }
}

/// What a group of version 2 has left. Its usage includes sockets, page tables, a tmpfs, and caches that the kernel would drop.
fn unused_in_version_2(folder: &Path) -> Option<u64> {
    let limit = memory_max_or_high(folder)?;
    let stat = fs::read_to_string(folder.join("memory.stat")).unwrap_or_default();
    let caches = sum_of(
        &stat,
        &["active_file ", "inactive_file ", "slab_reclaimable "],
    );

    let code = running_code(sum_of(&stat, &["file_mapped "]), limit);
    let used = usage_in(&folder.join("memory.current")).saturating_sub(caches) + code;
    Some(limit.saturating_sub(used))
}

/// The same for version 1, which does not say how much of the kernel's own memory is a cache, as of file names.
fn unused_in_version_1(folder: &Path) -> Option<u64> {
    /// The kernel needs about this much for stacks, pipes and rings,
    const KERNEL_BYTES: u64 = 2 << 20;
    /// and the limit divided by this for the page tables of a server and its child.
    const PAGE_TABLE_SHARE: u64 = 256;

    let stat = fs::read_to_string(folder.join("memory.stat")).unwrap_or_default();
    let limit = memory_limit_with(folder, &stat)?;
    let of_kernel = number_in(&folder.join("memory.kmem.usage_in_bytes")).unwrap_or(0);
    let caches = sum_of(&stat, &["total_active_file ", "total_inactive_file "])
        + of_kernel.saturating_sub(KERNEL_BYTES + limit / PAGE_TABLE_SHARE);

    let code = running_code(sum_of(&stat, &["total_mapped_file "]), limit);
    let used = usage_in(&folder.join("memory.usage_in_bytes")).saturating_sub(caches) + code;
    Some(limit.saturating_sub(used))
}

/// The usage in `file`. A sandbox may show only the limit of a group, which then has at least this process.
fn usage_in(file: &Path) -> u64 {
    number_in(file).unwrap_or_else(process::resident_bytes)
}

/// The sum of the lines of `stat` that begin with these `names`.
fn sum_of(stat: &str, names: &[&str]) -> u64 {
    names
        .iter()
        .filter_map(|name| number_after(stat, name))
        .sum()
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
    memory_limit_with(folder, &stat)
}

fn memory_limit_with(folder: &Path, stat: &str) -> Option<u64> {
    let limits = [
        number_in(&folder.join("memory.limit_in_bytes")),
        number_after(stat, "hierarchical_memory_limit "),
    ];
    let lowest = limits.into_iter().flatten().min();
    lowest.filter(|bytes| *bytes < UNLIMITED_BYTES)
}

/// `Some` if a group of version 2 is killed as a whole.
fn group_kill(folder: &Path) -> Option<u64> {
    number_in(&folder.join("memory.oom.group")).filter(|is_on| *is_on == 1)
}

/// The limit of swap space under cgroup version 2.
fn swap_max(folder: &Path) -> Option<u64> {
    number_in(&folder.join("memory.swap.max"))
}

/// The limit of memory and swap space together under cgroup version 1.
fn memory_and_swap_limit(folder: &Path) -> Option<u64> {
    number_in(&folder.join("memory.memsw.limit_in_bytes"))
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
        assert_eq!(UnusedMemory::below(kernel.0.path()).bytes(), Some(700));
    }

    #[test]
    fn version_1_counts_kernel_memory_only_as_far_as_a_server_needs_it() {
        const MB: u64 = 1 << 20;
        let mounts = "36 32 0:33 / /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";

        for (of_kernel, unused) in [(1, 155), (3, 153), (150, 153)] {
            let [limit, usage, of_kernel] =
                [256, 100 + of_kernel, of_kernel].map(|megabytes| (megabytes * MB).to_string());
            let kernel = Kernel::with(&[
                ("proc/self/cgroup", "4:memory:/\n"),
                ("proc/self/mountinfo", mounts),
                ("sys/fs/cgroup/memory/memory.limit_in_bytes", &limit),
                ("sys/fs/cgroup/memory/memory.usage_in_bytes", &usage),
                (
                    "sys/fs/cgroup/memory/memory.kmem.usage_in_bytes",
                    &of_kernel,
                ),
            ]);
            let bytes = UnusedMemory::below(kernel.0.path()).bytes();
            assert_eq!(bytes, Some(unused * MB));
        }
    }

    #[test]
    fn a_group_may_swap_if_the_machine_has_swap_space_that_it_may_use() {
        for (total, max, may_swap) in [(0, "max", false), (9, "0", false), (9, "max", true)] {
            let kernel = Kernel::with(&[
                ("proc/self/cgroup", "0::/\n"),
                ("proc/self/mountinfo", MOUNT_2),
                ("proc/meminfo", &format!("SwapTotal: {total} kB\n")),
                ("sys/fs/cgroup/memory.max", "1000"),
                ("sys/fs/cgroup/memory.swap.max", max),
            ]);
            let read = Allowance::read(kernel.0.path(), None);
            assert_eq!(read.may_swap, may_swap, "{total} kB and {max}");
        }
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
                    "anon 600\ninactive_file 100\nactive_file 50\nslab_reclaimable 70\nfile_mapped 20\n",
                ),
            ]);
            UnusedMemory::below(kernel.0.path()).bytes()
        };
        assert_eq!([free("max\n"), free("1000\n")], [Some(2048), Some(300)]);
    }
}
