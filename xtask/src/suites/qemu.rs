//! Boots one of Debian's kernels in QEMU's software emulation, with a shell script as its only process.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::install::setup::start_afresh;
use crate::workspace::{apt_install, output_of, program};

/// How many seconds a virtual machine may run.
const RUN_MAX_S: &str = "1800";

/// The script prints this line at its end.
const SUCCESS: &str = "all checks have passed";

/// A kind of virtual machine.
pub(crate) struct Machine {
    /// The Debian package of the emulator.
    pub(crate) package: &'static str,
    pub(crate) emulator: &'static str,
    /// The emulator's options for the board and the processor.
    pub(crate) options: &'static str,
    /// The name of the serial port in the kernel.
    pub(crate) console: &'static str,
    /// A pattern for the names of Debian's kernels. Debian removes old kernels, so a version cannot be pinned.
    pub(crate) kernels: &'static str,
    pub(crate) age: Age,
}

/// Which of the kernels a machine gets.
#[derive(Clone, Copy)]
pub(crate) enum Age {
    Oldest,
    Newest,
}

impl Machine {
    /// Replaces `tools` by the files of these packages and of a kernel, which gets the name `vmlinuz`. Installing QEMU would
    /// replace other versions of its tools, and register it with the kernel of this machine.
    pub(crate) fn unpack(&self, tools: &Path, packages: &[&str]) -> Result<()> {
        apt_install(&["cpio"])?;
        let relations = output_of(program("apt-cache", "depends --important").arg(self.package))?;
        let libraries = relations
            .split_whitespace()
            .filter(|word| word.starts_with("lib"));
        apt_install(&Vec::from_iter(libraries))?;

        let found = output_of(program("apt-cache", "search --names-only").arg(self.kernels))?;
        let names = found.lines().filter_map(|line| line.split(' ').next());
        let kernel = match self.age {
            Age::Oldest => names.min(),
            Age::Newest => names.max(),
        };
        let kernel = kernel.with_context(|| format!("apt knows no kernel {}", self.kernels))?;

        let downloads = tools.join("downloads");
        start_afresh(tools)?;
        fs::create_dir(&downloads)?;
        println!("unpacking {} {kernel}", packages.join(" "));
        output_of(
            program("apt-get", "download")
                .args(packages)
                .arg(kernel)
                .current_dir(&downloads),
        )?;
        for package in fs::read_dir(&downloads)? {
            output_of(
                program("dpkg-deb", "--extract")
                    .arg(package?.path())
                    .arg(tools),
            )?;
        }
        fs::remove_dir_all(downloads)?;

        let image = kernel
            .replace("linux-image-", "boot/vmlinuz-")
            .replace("-unsigned", "");
        Ok(fs::rename(tools.join(image), tools.join("vmlinuz"))?)
    }

    /// Boots the kernel with busybox and the files in `folder/root`, and fails unless the script `init` reaches its end.
    pub(crate) fn boot(&self, tools: &Path, folder: &Path, init: &str) -> Result<()> {
        let root = folder.join("root");
        // Debian 13 has moved busybox to /usr.
        let places = ["bin/busybox", "usr/bin/busybox"].map(|place| tools.join(place));
        let busybox = places.iter().find(|place| place.is_file());
        fs::copy(
            busybox.context("busybox is missing")?,
            root.join("bin/busybox"),
        )?;
        write_script(&root.join("init"), init)?;
        let pack = "find . | cpio --create --format=newc --quiet >../initramfs";
        output_of(Command::new("sh").args(["-c", pack]).current_dir(&root))?;

        let mut machine = program("timeout", RUN_MAX_S);
        machine.arg(tools.join("usr/bin").join(self.emulator));
        let modules = tools.join("usr/lib/x86_64-linux-gnu/qemu");
        machine.env("QEMU_MODULE_DIR", modules);
        machine.args(self.options.split(' '));
        machine.args("-smp 2 -m 2G -nodefaults -display none -serial stdio -no-reboot".split(' '));
        for firmware in ["usr/share/qemu", "usr/share/seabios"] {
            machine.arg("-L").arg(tools.join(firmware));
        }
        machine.arg("-kernel").arg(tools.join("vmlinuz"));
        machine.arg("-initrd").arg(folder.join("initramfs"));
        machine.args([
            "-append",
            &format!("console={} quiet panic=-1", self.console),
        ]);

        let mut machine = machine
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        let console = BufReader::new(machine.stdout.take().context("QEMU has no output")?);
        let mut has_passed = false;
        for line in console.split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            println!("{}", line.trim_end());
            has_passed |= line.contains(SUCCESS);
        }

        let status = machine.wait()?;
        ensure!(status.success(), "QEMU has failed or timed out ({status})");
        ensure!(has_passed, "a check has failed in the virtual machine");
        Ok(())
    }
}

pub(crate) fn write_script(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text)?;
    Ok(fs::set_permissions(path, Permissions::from_mode(0o755))?)
}
