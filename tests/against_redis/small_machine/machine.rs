//! The machine of one server: a memory cgroup of version 1 or 2, and a folder on the disk that the cell asks for.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::process::TempDir;
use dovetail_tests::programs::{run, write_script};

use crate::MB;
use crate::cell::Disk;

const CGROUPS: &str = "/sys/fs/cgroup";

/// Waits for the end of its input, and then removes the folder `$1` with its mount, and the cgroups `$2` and so on with their
/// processes. A loop device goes with its mount.
const CLEANUP: &str = r#"
    read -r _
    folder=$1 && shift
    [ -e "$folder/disk.img" ] && mountpoint -q "$folder/data" && fsfreeze --unfreeze "$folder/data"
    for cgroup; do
        for _ in $(seq 6000); do
            [ -d "$cgroup" ] || break
            rmdir "$cgroup" || { xargs -r kill -KILL <"$cgroup/cgroup.procs"; sleep 0.01; }
        done
    done
    umount -l "$folder/data"
    rm -rf "$folder"
"#;

/// Mounts the image `$1` on `$2`, and takes all free space but `$3` bytes. With direct I/O, the image has no page cache that
/// could count towards the memory limit.
const MOUNT_IMAGE: &str = r#"
    mkfs.ext4 -q -m 0 -b 4096 -T largefile -O ^has_journal "$1"
    mount -o loop "$1" "$2"
    losetup --direct-io=on "$(findmnt -n -o SOURCE "$2")" || true
    fallocate -l $(($(stat -f -c '%a * %S' "$2") - $3)) "$2/ballast"
"#;
/// More than the file system of a small disk takes for itself.
const FILE_SYSTEM_BYTES: u64 = 64 * MB;
/// The free space of a slow disk. Its image is sparse.
const SLOW_DISK_BYTES: u64 = 2048 * MB;
/// The major number of loop devices.
const LOOP_MAJOR: u64 = 7;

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
    pub(crate) memory: u64,
    cgroup: PathBuf,
    /// The cgroup that throttles a slow disk. In version 2, it is the same one.
    io_cgroup: PathBuf,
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
        let (parent, version) = parent_cgroup("memory")?;
        let folder = TempDir::new()?;
        let name = folder.path().file_name().context("a folder has a name")?;
        let cgroup = parent.join(name);
        let io_cgroup = match (size.disk, version) {
            (Disk::Throttled | Disk::Pausing, Version::One) => parent_cgroup("blkio")?.0.join(name),
            _ => cgroup.clone(),
        };

        let mut cleaner = shell(CLEANUP);
        cleaner.arg(folder.path()).args([&cgroup, &io_cgroup]);
        cleaner.stdin(Stdio::piped());
        cleaner.stdout(Stdio::null()).stderr(Stdio::null());
        let machine = Self {
            // In a process group of its own, it survives Ctrl-C.
            cleaner: cleaner.process_group(0).spawn()?,
            memory: size.memory,
            cgroup,
            io_cgroup,
            version,
            folder,
        };

        let limited = machine.limit_memory(size.memory);
        limited.context("making a memory cgroup, which needs root")?;
        fs::create_dir_all(&machine.io_cgroup)?;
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
            Disk::Small => return self.mount_image(size.disk_space),
            Disk::Throttled | Disk::Pausing => return self.mount_image(SLOW_DISK_BYTES),
        };
        run(&mut command, b"").map(drop)
    }

    fn mount_image(&self, free_bytes: u64) -> Result<()> {
        let image = self.folder.path().join("disk.img");
        File::create(&image)?.set_len(free_bytes + FILE_SYSTEM_BYTES)?;

        let mut command = shell(&format!("set -e {MOUNT_IMAGE}"));
        command
            .args([image, self.dir()])
            .arg(free_bytes.to_string());
        run(&mut command, b"").map(drop)
    }

    /// The numbers of the loop device below [`Self::dir`]. Fails for any other disk, which other programs may be using.
    fn own_device(&self) -> Result<String> {
        let device = fs::metadata(self.dir())?.dev();
        let (major, minor) = (
            (device >> 8) & 0xfff,
            (device & 0xff) | ((device >> 12) & 0xf_ff00),
        );
        ensure!(
            major == LOOP_MAJOR && device != fs::metadata(self.folder.path())?.dev(),
            "the machine has no disk of its own"
        );
        Ok(format!("{major}:{minor}"))
    }

    /// Limits how fast the server writes to its slow disk, or lifts the limit.
    pub(crate) fn throttle_disk(&self, bytes_per_second: Option<u64>) -> Result<()> {
        let (file, key, unlimited) = match self.version {
            Version::One => ("blkio.throttle.write_bps_device", "", "0"),
            Version::Two => ("io.max", "wbps=", "max"),
        };
        let rate = bytes_per_second.map_or(unlimited.to_owned(), |rate| rate.to_string());
        let line = format!("{} {key}{rate}", self.own_device()?);
        fs::write(self.io_cgroup.join(file), line)
            .context("throttling the disk, which needs the I/O controller of cgroups")
    }

    /// Freezes the file system of a slow disk for a while, as for the snapshot of a volume.
    pub(crate) fn pause_disk(&self, pause: Duration) -> Result<()> {
        self.own_device()?;
        let fsfreeze = |option| run(Command::new("fsfreeze").arg(option).arg(self.dir()), b"");
        fsfreeze("--freeze")?;
        thread::sleep(pause);
        fsfreeze("--unfreeze").map(drop)
    }

    /// The folder for the server's files.
    pub(crate) fn dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Writes a script with the name of `program`, which runs it on this machine.
    pub(crate) fn install(&self, program: &Path) -> Result<PathBuf> {
        let name = program.file_name().context("the program has no name")?;
        let script = self.folder.path().join(name);
        let [memory, io] = [&self.cgroup, &self.io_cgroup]
            .map(|cgroup| format!("echo $$ >'{}/cgroup.procs'", cgroup.display()));
        let program = fs::canonicalize(program)?;
        let program = program.display();
        write_script(
            &script,
            &format!("{memory} && {io} && exec '{program}' \"$@\""),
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

/// The cgroup in which machines are created, for a `controller` of version 1. It is as close to that of this process as possible, so that outer limits apply.
fn parent_cgroup(controller: &str) -> Result<(PathBuf, Version)> {
    let memberships = fs::read_to_string("/proc/self/cgroup")?;
    let own_and_above = |top: &Path, marker: &str| {
        let (_, own) = memberships
            .lines()
            .find_map(|line| line.split_once(marker))?;
        let above = Path::new(own).ancestors().map(|path| top.join(path));
        Some(Vec::from_iter(above))
    };

    // In a container, the top of the mounted hierarchy may be the process's own cgroup.
    if let Some(cgroups) = own_and_above(
        &Path::new(CGROUPS).join(controller),
        &format!(":{controller}:/"),
    ) {
        let visible = cgroups.into_iter().find(|cgroup| cgroup.is_dir());
        return Ok((
            visible.with_context(|| format!("no {controller} cgroup is mounted"))?,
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
