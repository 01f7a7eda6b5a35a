//! The machine of one server: a memory cgroup of version 1 or 2, and a folder on the disk that the cell asks for.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};
use dovetail_tests::process::TempDir;
use dovetail_tests::programs::{run, write_script};

use crate::MB;
use crate::cell::Disk;

const CGROUPS: &str = "/sys/fs/cgroup";

/// Waits for the end of its input, and then removes the cgroup `$1` with its processes, and the folder `$2` with its mount.
/// A loop device goes with its mount.
const CLEANUP: &str = r#"
    read -r _
    for _ in $(seq 6000); do
        [ -d "$1" ] || break
        rmdir "$1" || { xargs -r kill -KILL <"$1/cgroup.procs"; sleep 0.01; }
    done
    umount --lazy "$2/data"
    rm -rf "$2"
"#;

/// Mounts the image `$1` on `$2`, and takes all free space but `$3` bytes. With direct I/O, the image has no page cache that
/// could count towards the memory limit.
const MOUNT_SMALL_DISK: &str = r#"
    mkfs.ext4 -q -m 0 -b 4096 -T largefile -O ^has_journal "$1"
    mount -o loop "$1" "$2"
    losetup --direct-io=on "$(findmnt -n -o SOURCE "$2")" || true
    fallocate -l $(($(stat -f -c '%a * %S' "$2") - $3)) "$2/ballast"
"#;
/// More than the file system of a small disk takes for itself.
const FILE_SYSTEM_BYTES: u64 = 64 * MB;

/// What a server may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) memory: u64,
    pub(crate) disk: Disk,
    /// The free bytes of a small disk.
    pub(crate) disk_space: u64,
}

impl Size {
    pub(crate) const ROOMY: Self = Self {
        memory: 4096 * MB,
        disk: Disk::Roomy,
        disk_space: 0,
    };
}

pub(crate) struct Machine {
    cgroup: PathBuf,
    version: Version,
    folder: TempDir,
    /// The process that runs [`CLEANUP`]. Its input also ends if this program is killed, when no destructor runs.
    cleaner: Child,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

impl Machine {
    pub(crate) fn new(size: Size) -> Result<Self> {
        let (parent, version) = parent_cgroup()?;
        let folder = TempDir::new()?;
        let cgroup = parent.join(folder.path().file_name().context("a folder has a name")?);

        let mut cleaner = shell(CLEANUP);
        cleaner.arg(&cgroup).arg(folder.path());
        cleaner.stdin(Stdio::piped());
        cleaner.stdout(Stdio::null()).stderr(Stdio::null());
        let machine = Self {
            // In a process group of its own, it survives Ctrl-C.
            cleaner: cleaner.process_group(0).spawn()?,
            cgroup,
            version,
            folder,
        };

        let limited = machine.limit_memory(size.memory);
        limited.context("making a memory cgroup, which needs root")?;
        machine.mount(size)?;
        Ok(machine)
    }

    fn limit_memory(&self, bytes: u64) -> Result<()> {
        let (limit, swap) = match self.version {
            Version::One => ("memory.limit_in_bytes", "memory.swappiness"),
            Version::Two => ("memory.max", "memory.swap.max"),
        };
        fs::create_dir(&self.cgroup)?;
        fs::write(self.cgroup.join(limit), bytes.to_string())?;

        // A kernel without swap has no such file.
        let swap = self.cgroup.join(swap);
        if swap.exists() {
            fs::write(swap, "0")?;
        }
        Ok(())
    }

    fn mount(&self, size: Size) -> Result<()> {
        let dir = self.dir();
        fs::create_dir(&dir)?;

        let mut command = Command::new("mount");
        match size.disk {
            Disk::Roomy => return Ok(()),
            Disk::ReadOnly => command.args(["--bind", "-o", "ro"]).args([&dir, &dir]),
            Disk::Tmpfs => command.args(["-t", "tmpfs", "tmpfs"]).arg(&dir),
            Disk::Small => {
                let image = self.folder.path().join("disk.img");
                File::create(&image)?.set_len(size.disk_space + FILE_SYSTEM_BYTES)?;
                command = shell(&format!("set -e {MOUNT_SMALL_DISK}"));
                command.args([image, dir]).arg(size.disk_space.to_string())
            }
        };
        run(&mut command, b"").map(drop)
    }

    /// The folder for the server's files.
    pub(crate) fn dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Writes a script with the name of `program`, which runs it on this machine.
    pub(crate) fn install(&self, program: &Path) -> Result<PathBuf> {
        let name = program.file_name().context("the program has no name")?;
        let script = self.folder.path().join(name);
        let (cgroup, program) = (self.cgroup.display(), fs::canonicalize(program)?);
        let program = program.display();
        write_script(
            &script,
            &format!("echo $$ >'{cgroup}/cgroup.procs' && exec '{program}' \"$@\""),
        )?;
        Ok(script)
    }

    /// The bytes that the kernel cannot reclaim: the memory of the server and its children, and its files in a tmpfs.
    pub(crate) fn used_memory(&self) -> Result<u64> {
        let anonymous = match self.version {
            Version::One => "rss",
            Version::Two => "anon",
        };
        let stat = fs::read_to_string(self.cgroup.join("memory.stat"))?;
        Ok(counter(&stat, anonymous)? + counter(&stat, "shmem")?)
    }

    /// Whether the kernel has killed the server or one of its children for lack of memory.
    pub(crate) fn has_run_out_of_memory(&self) -> Result<bool> {
        let events = match self.version {
            Version::One => "memory.oom_control",
            Version::Two => "memory.events",
        };
        let events = fs::read_to_string(self.cgroup.join(events))?;
        Ok(counter(&events, "oom_kill")? > 0)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // Waiting closes its input first.
        self.cleaner.wait().map(drop).unwrap_or_default();
    }
}

/// The cgroup in which machines are created. It is as close to that of this process as possible, so that outer limits apply.
fn parent_cgroup() -> Result<(PathBuf, Version)> {
    let memberships = fs::read_to_string("/proc/self/cgroup")?;
    let own_and_above = |top: &Path, marker: &str| {
        let (_, own) = memberships
            .lines()
            .find_map(|line| line.split_once(marker))?;
        let above = Path::new(own).ancestors().map(|path| top.join(path));
        Some(Vec::from_iter(above))
    };

    // In a container, the top of the mounted hierarchy may be the process's own cgroup.
    if let Some(cgroups) = own_and_above(&Path::new(CGROUPS).join("memory"), ":memory:/") {
        let visible = cgroups.into_iter().find(|cgroup| cgroup.is_dir());
        return Ok((
            visible.context("no memory cgroup is mounted")?,
            Version::One,
        ));
    }

    // In version 2, a cgroup that has processes cannot pass the memory controller on to children.
    let passes_memory_on = |cgroup: &PathBuf| {
        let controllers = fs::read_to_string(cgroup.join("cgroup.subtree_control"));
        controllers.is_ok_and(|names| names.contains("memory"))
    };
    let cgroups = own_and_above(Path::new(CGROUPS), "0::/").unwrap_or_default();
    let parent = cgroups.into_iter().find(passes_memory_on);
    Ok((
        parent.context("no cgroup offers the memory controller")?,
        Version::Two,
    ))
}

/// The number behind `name` in one of a cgroup's files.
fn counter(text: &str, name: &str) -> Result<u64> {
    let mut lines = text.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(value
        .with_context(|| format!("the cgroup has no {name}"))?
        .parse()?)
}

/// A command that runs `script`. Further arguments become `$1` and so on.
fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script, "sh"]);
    command
}
