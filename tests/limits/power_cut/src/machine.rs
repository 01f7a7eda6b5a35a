//! A machine whose power can be cut: a mount namespace with a real file system, on a loop device over a [`BackingFile`].
//!
//! The kernel removes the mounts and the loop device when the namespace's last process ends, so even a killed run leaves
//! none behind. This process serves the device, and therefore never enters the namespace. If it touched the file system while it
//! was being killed, it would wait for itself forever.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::{env, net};

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_testkit::deadline::TIMEOUT;
use dovetail_testkit::process::TempDir;
use dovetail_testkit::until;

use crate::fuse::BackingFile;
use crate::image::Image;

/// Mounts the FUSE connection in its input on the file `$1`, and attaches a loop device with sectors of `$2` bytes. It then keeps
/// the namespace alive until the socket in its output is closed. An open loop device is detached only when its last user ends.
const HOLD_DEVICE: &str = r#"
    set -e
    mount -n -i -c -t fuse -o fd=0,rootmode=100000,user_id=0,group_id=0 power-cut "$1"
    exec <&1
    echo "ok"
    [ -s "$1" ] # Older kernels do not ask for the size by themselves.
    device=$(losetup --find --show --sector-size "$2" "$1")
    exec 3<"$device"
    losetup --detach "$device"
    echo "ok$device"
    read -r _
"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileSystem {
    Ext4,
    Xfs,
    Btrfs,
}

impl FileSystem {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
            Self::Btrfs => "btrfs",
        }
    }

    fn mkfs_options(self) -> &'static [&'static str] {
        match self {
            // A large disk has blocks of this size too. Lazy initialization would write in the background.
            Self::Ext4 => &["-b", "4096", "-E", "lazy_itable_init=0,nodiscard"],
            Self::Xfs | Self::Btrfs => &["-K"],
        }
    }
}

/// The kind of a machine's disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Volume {
    pub(crate) file_system: FileSystem,
    pub(crate) sector_bytes: usize,
}

impl Volume {
    /// An empty file system. It has a new UUID, because the kernel does not mount two with the same one at a time.
    pub(crate) fn format(self) -> Result<Image> {
        let machine = Machine::attach(&Image::default(), self.sector_bytes)?;
        let mut mkfs = machine.command(&format!("mkfs.{}", self.file_system.name()))?;
        run(mkfs
            .args(self.file_system.mkfs_options())
            .arg(&machine.device))?;
        Ok(machine.file.image())
    }
}

pub(crate) struct Machine {
    pub(crate) file: Arc<BackingFile>,
    /// The path of the loop device.
    device: String,
    /// The process that runs [`HOLD_DEVICE`], and the other end of its socket.
    holder: Child,
    socket: BufReader<UnixStream>,
    /// It ends when the kernel has released the file system, the loop device and the FUSE file.
    fuse_server: Option<JoinHandle<()>>,
    mount_points: TempDir,
}

impl Machine {
    /// Mounts a copy of `image`. After a cut, the file system recovers meanwhile.
    pub(crate) fn boot(volume: Volume, image: &Image) -> Result<Self> {
        let machine = Self::attach(image, volume.sector_bytes)?;
        fs::create_dir(machine.dir())?;
        let mut mount = machine.command("mount")?;
        mount.args(["-n", "-t", volume.file_system.name(), &machine.device]);
        run(mount.arg(machine.dir()))?;
        Ok(machine)
    }

    fn attach(image: &Image, sector_bytes: usize) -> Result<Self> {
        let mount_points = TempDir::new()?;
        let path = mount_points.path().join("device");
        File::create(&path)?;
        let connection = File::options().read(true).write(true).open("/dev/fuse");
        let connection = connection.context("opening /dev/fuse")?;
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_read_timeout(Some(TIMEOUT))?;

        let holder = Command::new("unshare")
            .args([
                "--mount",
                "--propagation=slave",
                "sh",
                "-c",
                HOLD_DEVICE,
                "sh",
            ])
            .arg(path)
            .arg(sector_bytes.to_string())
            .stdin(connection.try_clone()?)
            .stdout(OwnedFd::from(theirs.try_clone()?))
            .stderr(OwnedFd::from(theirs))
            // Ctrl-C must not end it between attaching and detaching.
            .process_group(0)
            .spawn();
        let mut machine = Self {
            file: Arc::new(BackingFile::new(image)),
            device: String::new(),
            holder: holder.context("starting unshare")?,
            socket: BufReader::new(socket),
            fuse_server: None,
            mount_points,
        };

        let mounted = machine.holder_step();
        mounted.context("mounting a FUSE file, which needs root")?;
        let file = Arc::clone(&machine.file);
        machine.fuse_server = Some(thread::spawn(move || file.serve(connection)));
        machine.device = machine.holder_step().context("attaching a loop device")?;
        Ok(machine)
    }

    /// Waits for the holder's next `ok`, and returns the rest of that line.
    fn holder_step(&mut self) -> Result<String> {
        let mut output = String::new();
        self.socket.read_line(&mut output)?;
        if let Some(rest) = output.strip_prefix("ok") {
            return Ok(rest.trim().to_owned());
        }
        self.socket.read_to_string(&mut output)?;
        bail!("{}", output.trim())
    }

    /// The root of the file system, as the machine's processes see it.
    pub(crate) fn dir(&self) -> PathBuf {
        self.mount_points.path().join("data")
    }

    /// A command that runs `program` on this machine.
    pub(crate) fn command(&self, program: &str) -> Result<Command> {
        let mut command = mortal("nsenter");
        command.arg(format!("--mount=/proc/{}/ns/mnt", self.holder.id()));
        command.arg(format!("--wd={}", env::current_dir()?.display()));
        command.arg(program);
        Ok(command)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let closed = self.socket.get_ref().shutdown(net::Shutdown::Both);
        closed.unwrap_or_default();
        let _ignored = until("the release of the loop device", || {
            let is_served = self
                .fuse_server
                .as_ref()
                .is_some_and(|thread| !thread.is_finished());
            Ok(self.holder.try_wait()?.filter(|_| !is_served))
        });
    }
}

/// A command whose process is killed when the thread that has started it ends.
fn mortal(program: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig=KILL", program]);
    command
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().context("starting setpriv")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", errors.trim());
    Ok(())
}
