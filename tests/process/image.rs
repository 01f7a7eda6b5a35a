//! Starts the server in the root folder of the container image, in namespaces of its own, as a container does. The
//! folder is read-only except for `/data`, and the user has no name there.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::{Address, Client, Setup, one_poller, until};

const BUILD_ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/image/build-root");

const PASSWORD: &str = "open \"sesame\"";

/// The steps between a root folder and a process in a container. `$1` is the folder, `$2` the user if it is another.
const CONTAIN: &str = r#"
set -e
root=$1 user=$2
shift 2
mount --bind "$root" "$root"
cd "$root"
mkdir -p proc
mount -t proc proc proc
mount --bind data data
mount -o remount,bind,ro "$root"
exec unshare --root="$root" --wd=/data ${user:+--setuid=$user --setgid=$user} "$@"
"#;

/// Copies the libraries of a program into the root folder. The programs of the real image need none.
fn copy_libraries(program: &Path, root: &Path) -> Result<()> {
    let listed = Command::new("ldd").arg(program).output()?;
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    for path in listed
        .split_whitespace()
        .filter(|word| word.starts_with('/'))
    {
        let copy = root.join(path.trim_start_matches('/'));
        fs::create_dir_all(copy.parent().context("a folder")?)?;
        fs::copy(path, copy)?;
    }
    Ok(())
}

/// What this user may do here.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rights {
    /// Become any other user.
    Root,
    /// Create namespaces, also one for users.
    UserNamespaces,
}

impl Rights {
    /// Tries the namespaces that a container needs.
    fn find() -> Result<Option<Self>> {
        for rights in [Self::Root, Self::UserNamespaces] {
            let mut unshare = rights.unshare();
            let tried = unshare.args(["mount", "-t", "proc", "proc", "/proc"]);
            if tried.output()?.status.success() {
                return Ok(Some(rights));
            }
        }
        Ok(None)
    }

    fn unshare(self) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--pid", "--fork", "--kill-child"]);
        if self == Self::UserNamespaces {
            command.arg("--map-root-user");
        }
        command
    }
}

/// A container. It is killed when this value is dropped.
struct Container(Child, Rights);

impl Container {
    /// The process of the server: `unshare` stays outside.
    fn server(&self) -> Result<String> {
        let children = format!("/proc/{0}/task/{0}/children", self.0.id());
        let text = fs::read_to_string(children)?;
        let first = text.split_whitespace().next();
        Ok(first.context("the container has ended")?.to_owned())
    }

    /// Runs a program in the container, as `docker exec` does.
    fn exec(&self, words: &[&str]) -> Result<Output> {
        let server = self.server()?;
        let mut command = Command::new("nsenter");
        command.args(["--target", &server, "--mount", "--pid", "--root", "--wd"]);
        if self.1 == Rights::UserNamespaces {
            command.args(["--user", "--preserve-credentials"]);
        }
        Ok(command.args(words).output()?)
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // The kernel forgets to kill the server with its parent when the server changes its user.
        if let Ok(server) = self.server() {
            let killed = Command::new("kill").args(["-KILL", &server]).status();
            killed.map(drop).unwrap_or_default();
        }
        self.0.kill().unwrap_or_default();
        self.0.wait().map(drop).unwrap_or_default();
    }
}

fn with_root_image_runs_as_any_user_with_a_read_only_root(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let rights = Rights::find()?.context("this user may create no namespaces")?;
    let folder = TempDir::new()?;
    let root = folder.path().join("root");
    let programs = setup.program.parent().context("a folder")?;
    let built = Command::new(BUILD_ROOT).arg(programs).arg(&root).output()?;
    ensure!(built.status.success(), "{built:?}");
    copy_libraries(&setup.program, &root)?;
    let port = free_port()?;
    let user = match rights {
        Rights::Root => "12345",
        Rights::UserNamespaces => "",
    };
    let child = rights
        .unshare()
        .args(["sh", "-c", CONTAIN, "sh"])
        .args([&*root.to_string_lossy(), user])
        .args(["/usr/bin/dovetail-entrypoint", "redis-server", "--port"])
        .arg(port.to_string())
        .args(["--requirepass", PASSWORD])
        .stdin(Stdio::null())
        .stdout(fs::File::create(folder.path().join("log"))?)
        .stderr(fs::File::create(folder.path().join("errors"))?)
        .spawn()?;
    let mut container = Container(child, rights);
    let mut client = until("the container to accept clients", || {
        if let Some(status) = container.0.try_wait()? {
            let errors = fs::read_to_string(folder.path().join("errors"))?;
            let log = fs::read_to_string(folder.path().join("log"))?;
            bail!("it ended with {status}:\n{errors}\n{log}");
        }
        Ok(Client::connect(&Address::local(port)).ok())
    })?;
    let command_line = fs::read_to_string(format!("/proc/{}/cmdline", container.server()?))?;
    ensure!(!command_line.contains("sesame"), "{command_line}");
    ensure!(client.call(&["AUTH", PASSWORD])?.text() == "OK");

    client.expect("SET k v", "+OK\r\n")?;
    client.expect("SAVE", "+OK\r\n")?;
    ensure!(root.join("data/dump.rdb").is_file(), "saved in /data");
    let reply = client.say("CONFIG GET protected-mode")?;
    let value = reply.items().context("a map")?[1].text();
    ensure!(value == "no", "other containers could not connect");
    let healthy = container.exec(&["/usr/bin/dovetail-server", "--check-ready"])?;
    ensure!(
        healthy.status.success(),
        "the port of the first process is not found: {healthy:?}"
    );

    // Only a health check that has found the password learns that this replica has no data.
    client.expect("REPLICAOF 127.0.0.1 1", "+OK\r\n")?;
    client.expect("CONFIG SET replica-serve-stale-data no", "+OK\r\n")?;
    let stale = container.exec(&["/usr/bin/dovetail-server", "--check-ready"])?;
    ensure!(!stale.status.success(), "{stale:?}");
    Ok(())
}

one_poller!(
    #[ignore = "needs root or user namespaces"]
    with_root_image_runs_as_any_user_with_a_read_only_root
);
