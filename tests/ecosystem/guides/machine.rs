//! A machine on which an operator types commands: a container with Debian, its own systemd and its own address.

use std::cell::{Cell, RefCell};
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::programs::{run, run_any};
use dovetail_tests::setup::{checker, installed, subject};
use dovetail_tests::{Address, Client, SOURCES};

use crate::page::{Block, ensure_shown};
use crate::replay::previous_release;

/// Precedes the commands of a block. They find the folder and the variables that the last block has left, as in one shell.
const SESSION: &str = r#"
set -ae
cd
if [ -e .session ]; then . ./.session; cd "$PWD"; fi
trap 'export -p >~/.session' EXIT
"#;

/// The password in the guides.
pub(crate) const PASSWORD: &str = "the-password";

/// Connects and logs in. A server without a password accepts any, if the client also names the user.
pub(crate) fn connect(address: &Address) -> Result<Client> {
    let mut client = Client::connect(address)?;
    client.expect(&format!("AUTH default {PASSWORD}"), "+OK\r\n")?;
    Ok(client)
}

#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) ip: Ipv4Addr,
    /// The user who follows the guide: `root`, or `admin`, who can use sudo.
    pub(crate) user: Cell<&'static str>,
    /// The positions of the blocks that were run here.
    pub(crate) followed: RefCell<Vec<String>>,
    container: Child,
    /// The process id of the container's systemd.
    init: String,
}

/// The folder of a program that `cargo x setup --guides` has installed.
pub(crate) fn installed_for_guides(name: &str) -> Result<PathBuf> {
    let folder = installed()?.join("guides").join(name);
    ensure!(
        folder.is_dir(),
        "{name} is missing: `cargo x setup --guides` installs it"
    );
    Ok(folder)
}

impl Machine {
    /// Boots the machine `db1`, `db2` or `db3`. `prepare.sh` says what it has.
    pub(crate) fn boot(number: u8) -> Result<Self> {
        let sources = Path::new(SOURCES);
        let shared = [
            (subject()?, "new/dovetail-server"),
            (checker()?, "new/dovetail-check"),
            (previous_release()?, "old/dovetail-server"),
            (sources.join("../server/packaging/debian"), "packaging"),
            (installed_for_guides("rclone")?, "rclone"),
            (installed_for_guides("seaweedfs")?, "seaweedfs"),
            (installed_for_guides("valkey-server")?, "valkey"),
            (installed()?.join("redis88"), "redis"),
        ];

        let ip = Ipv4Addr::new(192, 0, 2, number);
        let mut boot = Command::new("sh");
        boot.arg(sources.join("ecosystem/guides/boot.sh"));
        boot.arg(installed_for_guides("debian")?);
        boot.arg(ip.to_string());
        for (path, name) in shared {
            let path = path.canonicalize().context(name)?;
            boot.arg(format!("--bind-ro={}:/opt/{name}", path.display()));
        }
        boot.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut container = boot.stderr(Stdio::piped()).spawn()?;

        let output = container.stdout.take().context("standard output")?;
        let Some(init) = BufReader::new(output).lines().next() else {
            let said = container.wait_with_output()?.stderr;
            bail!("db{number}: {}", String::from_utf8_lossy(&said));
        };
        let machine = Self {
            ip,
            user: Cell::new("root"),
            followed: RefCell::default(),
            container,
            init: init?,
        };
        machine.run(&format!("name=db{number}\n{}", include_str!("prepare.sh")))?;
        Ok(machine)
    }

    /// Runs a block of a guide, and returns its output. A failed command and an error reply are errors.
    pub(crate) fn follow(&self, block: &Block) -> Result<String> {
        self.follow_answering(block, "")
    }

    /// Like `follow`, for commands that ask a question.
    pub(crate) fn follow_answering(&self, block: &Block, answer: &str) -> Result<String> {
        let (output, has_succeeded) = self.attempt(block, answer)?;
        ensure!(
            has_succeeded,
            "{} fails on {}:\n{}\n{output}",
            block.position,
            self.ip,
            block.text
        );
        Ok(output)
    }

    /// Like `follow_answering`, but returns whether the block has succeeded. Its output must still be what the guide shows.
    pub(crate) fn attempt(&self, block: &Block, answer: &str) -> Result<(String, bool)> {
        self.followed.borrow_mut().push(block.position.clone());
        let mut commands = block.text.clone();
        let mut shown = Vec::new();
        if block.language == "console" {
            commands.clear();
            for line in block.text.lines() {
                match line.strip_prefix("$ ") {
                    Some(command) => commands.extend([command, "\n"]),
                    None => shown.push(line),
                }
            }
        }

        // Some programs print differently without a terminal. `script` provides one.
        fs::write(self.path("/run/typed"), format!("{SESSION}{commands}"))?;
        let mut terminal = self.enter(self.user.get());
        terminal.args(["timeout", "80", "script", "--quiet", "--return"]);
        terminal.args(["--command", "bash /run/typed", "/dev/null"]);
        let (output, has_succeeded) = run_any(&mut terminal, answer.as_bytes())?;
        let output = output.replace("\r\n", "\n");
        ensure_shown(&shown, &output).context(block.position.clone())?;

        // redis-cli exits with 0 after an error reply.
        let has_succeeded = has_succeeded && !output.contains("(error)");
        Ok((output, has_succeeded))
    }

    /// Saves a block that the guide presents as a file. The test must then use the file.
    pub(crate) fn save(&self, block: &Block, path: &str) -> Result<()> {
        self.followed.borrow_mut().push(block.position.clone());
        let mut install = self.enter("root");
        install.args([
            "sh",
            "-ec",
            r#"mkdir -p "${1%/*}"; cat >"$1"; chmod 755 "$1""#,
        ]);
        run(install.args(["sh", path]), block.text.as_bytes()).map(drop)
    }

    /// Runs commands of the test itself as root, and returns their output.
    pub(crate) fn run(&self, script: &str) -> Result<String> {
        let mut shell = self.enter("root");
        shell.args(["timeout", "80", "bash", "-ec", &format!("cd\n{script}")]);
        Ok(run(&mut shell, b"")?.trim().to_owned())
    }

    /// Changes the folder in which root runs the next block.
    pub(crate) fn change_folder(&self, path: &str) -> Result<()> {
        self.append(".session", &format!("PWD={path}"))
    }

    /// Appends lines to a file.
    pub(crate) fn append(&self, path: &str, lines: &str) -> Result<()> {
        self.run(&format!("cat >>{path} <<'END'\n{lines}\nEND"))
            .map(drop)
    }

    /// The path under which the test reaches a file of the machine.
    pub(crate) fn path(&self, path: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{path}", self.init))
    }

    pub(crate) fn address(&self, port: u16) -> Address {
        Address::Tcp(SocketAddr::from((self.ip, port)))
    }

    /// If `path` is a link, it must be a relative one, because the test has another root folder.
    pub(crate) fn socket(&self, path: &str) -> Address {
        Address::Unix(self.path(path))
    }

    /// Connects to the server on the default port.
    pub(crate) fn client(&self) -> Result<Client> {
        connect(&self.address(6379))
    }

    /// The ends of the logs of systemd and of all servers.
    pub(crate) fn logs(&self) -> String {
        let script = "journalctl --lines 8 _PID=1; \
            tail -vn 15 /var/log/{dovetail,redis,valkey}/*.log /var/lib/dovetail/*.log 700?/log 2>/dev/null || true";
        self.run(script).unwrap_or_else(|error| error.to_string())
    }

    fn enter(&self, user: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.env_clear().env("TERM", "dumb");
        command.env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        command.args(["--all", "--target", &self.init]);
        command.args(["runuser", "--user", user, "--"]);
        command
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // This closes the standard input of `boot.sh`, which then ends the container.
        self.container.wait().map(drop).unwrap_or_default();
    }
}
