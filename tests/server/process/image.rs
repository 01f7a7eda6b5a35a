//! Tests of the server with the environment of the container image. The long suite `containers` tests the image itself.

use std::fs;
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::{Address, Client, Server, Setup, one_poller, until};

const IN_CONTAINER: [(&str, &str); 1] = [("DOVETAIL_CONTAINER", "yes")];

const PASSWORD: &str = "open \"sesame\"";

/// What this user may do here.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rights {
    /// Create any namespace.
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
    /// Process 1 of the container: `unshare` stays outside.
    fn first_process(&self) -> Result<String> {
        let children = format!("/proc/{0}/task/{0}/children", self.0.id());
        let text = fs::read_to_string(children)?;
        let first = text.split_whitespace().next();
        Ok(first.context("the container has ended")?.to_owned())
    }

    /// Runs a program in the container, as `docker exec` does.
    fn exec(&self, words: &[&str]) -> Result<Output> {
        let target = self.first_process()?;
        let mut command = Command::new("nsenter");
        command.args(["--target", &target, "--mount", "--pid"]);
        if self.1 == Rights::UserNamespaces {
            command.args(["--user", "--preserve-credentials"]);
        }
        Ok(command.args(words).envs(IN_CONTAINER).output()?)
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        self.0.kill().unwrap_or_default();
        self.0.wait().map(drop).unwrap_or_default();
    }
}

fn with_root_server_behind_a_shell_has_the_defaults_and_is_found(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let rights = Rights::find()?.context("this user may create no namespaces")?;
    let folder = TempDir::new()?;
    let program = &*setup.program.to_string_lossy();
    let port = free_port()?;
    let script = r#""$0" --port "$1" --requirepass "$PASSWORD" & wait"#;
    let child = rights
        .unshare()
        .args(["--mount-proc", "sh", "-c", script, program])
        .arg(port.to_string())
        .envs(IN_CONTAINER)
        .env("PASSWORD", PASSWORD)
        .current_dir(folder.path())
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
    let listed = container.exec(&["sh", "-c", "cat /proc/[0-9]*/cmdline"])?;
    let command_lines = String::from_utf8_lossy(&listed.stdout);
    ensure!(command_lines.contains(program), "{listed:?}");
    ensure!(!command_lines.contains("sesame"), "{command_lines}");
    ensure!(client.call(&["AUTH", PASSWORD])?.text() == "OK");

    let reply = client.say("CONFIG GET protected-mode")?;
    let value = reply.items().context("a map")?[1].text();
    ensure!(value == "no", "other containers could not connect");
    let healthy = container.exec(&[program, "--check-ready"])?;
    ensure!(
        healthy.status.success(),
        "the port of the server is not found: {healthy:?}"
    );

    client.expect("REPLICAOF 127.0.0.1 1", "+OK\r\n")?;
    client.expect("CONFIG SET replica-serve-stale-data no", "+OK\r\n")?;
    let stale = container.exec(&[program, "--check-ready"])?;
    ensure!(!stale.status.success(), "{stale:?}");
    Ok(())
}

fn secrets_leave_the_command_line_of_a_container(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }

    let sentinel = ["sentinel.conf", "--sentinel"];
    for (mode, options) in [
        (&[][..], &["--rename-command", "CONFIG", "sesame"][..]),
        (&[], &["--masteruser", "sesame"]),
        (&sentinel, &["--sentinel auth-pass main sesame"]),
        (&sentinel, &["--sentinel", "auth-pass", "main", "sesame"]),
    ] {
        let (folder, port) = (TempDir::new()?, free_port()?);
        let monitor = "sentinel monitor main 127.0.0.1 1 1\n";
        fs::write(folder.path().join("sentinel.conf"), monitor)?;

        let mut command = Command::new(&setup.program);
        command.args(mode).args(["--bind", "127.0.0.1"]);
        command.args(["--port", &port.to_string()]).args(options);
        command.envs(IN_CONTAINER);
        let mut server = Server::spawn(command, folder, port)?;
        until("the server to listen", || {
            server.assert_alive()?;
            Ok(server.client().ok())
        })?;

        let shown = fs::read_to_string(format!("/proc/{}/cmdline", server.pid()))?;
        ensure!(!shown.contains("sesame"), "{shown}");
    }
    Ok(())
}

fn unwritable_folder_stops_only_a_container_that_is_to_save(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }

    // Not even root can create a file in this folder. A server that gets past it ends because it has no port.
    for (is_container, save, complains, continues) in [
        ("yes", "60 1", true, false),
        ("yes", "", false, true),
        ("no", "60 1", true, true),
    ] {
        let output = Command::new(&setup.program)
            .args(["--dir", "/dev/fd", "--port", "0", "--save", save])
            .env("DOVETAIL_CONTAINER", is_container)
            .output()?;
        let log = String::from_utf8_lossy(&output.stdout);
        ensure!(
            log.contains("Can't save in the folder") == complains,
            "{output:?}"
        );
        ensure!(
            log.contains("not listen anywhere") == continues,
            "{output:?}"
        );
    }
    Ok(())
}

/// Starts a container's server with the configuration `file`, after the shell has run `prelude`.
fn start_container(setup: &Setup, prelude: &str, file: &str) -> Result<Server> {
    let (folder, port) = (TempDir::new()?, free_port()?);
    fs::write(folder.path().join("server.conf"), file)?;
    let script = format!(r#"{prelude} exec "$0" server.conf --port {port}"#);
    let mut command = Command::new("sh");
    command.args(["-c", &script]).arg(&setup.program);
    command.envs(IN_CONTAINER);

    let mut server = Server::spawn(command, folder, port)?;
    until("the server to be ready", || {
        server.assert_alive()?;
        Ok(server.log().contains("Ready to accept").then_some(()))
    })?;
    Ok(server)
}

fn limits_set_no_maxmemory_and_add_nothing_to_the_file(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let limits = "ulimit -v 3000000 && ulimit -n 1024 &&";
    let server = start_container(setup, limits, "bind 127.0.0.1\n")?;
    let mut client = server.client()?;
    client.expect(
        "CONFIG GET maxmemory",
        "*2\r\n$9\r\nmaxmemory\r\n$1\r\n0\r\n",
    )?;

    client.expect("CONFIG REWRITE", "+OK\r\n")?;
    let text = fs::read_to_string(server.dir().join("server.conf"))?;
    let names = text.lines().filter_map(|line| line.split(' ').next());
    let mut names = Vec::from_iter(names.filter(|name| !["", "#"].contains(name)));
    names.sort_unstable();
    ensure!(names == ["bind", "dir", "port"], "{text}");
    Ok(())
}

fn the_log_warns_of_a_server_that_anyone_can_use(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    for (file, warns) in [
        ("", true),
        ("user app on >sesame\n", true),
        ("user default off\n", false),
        ("requirepass sesame\n", false),
        ("bind 127.0.0.1 -::1\n", false),
        ("bind *\nprotected-mode yes\n", false),
    ] {
        let log = start_container(setup, "", file)?.log();
        let has_warned = log.contains("does not require authentication");
        ensure!(has_warned == warns, "{file}{log}");
    }
    Ok(())
}

fn only_the_files_of_the_configuration_are_listed(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let folder = TempDir::new()?;
    let dir = fs::canonicalize(folder.path())?;
    let file = dir.join("my.conf");
    let directives = format!("dir {}\ndbfilename 'my data.db'\n", dir.display());
    fs::write(&file, directives)?;

    let list = |options: &[&str]| -> Result<String> {
        let mut command = Command::new(&setup.program);
        let output = command.arg("--list-files").arg(&file).args(options);
        let text = String::from_utf8(output.output()?.stdout)?;
        Ok(text.replace(&format!("{}/", dir.display()), ""))
    };
    let text = list(&["--tls-key-file", "other.key"])?;
    ensure!(text.starts_with("write my data.db\n"), "{text}");
    ensure!(text.ends_with("read my.conf\n"), "{text}");
    for unused in ["history", "tiered", "nodes.conf", "quorum.conf", "backups"] {
        ensure!(!text.contains(unused), "{text}");
    }

    let text = list(&["--appendonly yes", "--history-retention 1d 1gb"])?;
    ensure!(text.contains("write history\n"), "{text}");
    let text = list(&["--cluster-enabled yes"])?;
    ensure!(
        text.contains("write nodes.conf\nwrite nodes.conf.journal\n"),
        "{text}"
    );
    let text = list(&["--sentinel"])?;
    ensure!(text == "read my.conf\n", "{text}");
    Ok(())
}

one_poller!(
    only_the_files_of_the_configuration_are_listed,
    limits_set_no_maxmemory_and_add_nothing_to_the_file,
    the_log_warns_of_a_server_that_anyone_can_use,
    secrets_leave_the_command_line_of_a_container,
    unwritable_folder_stops_only_a_container_that_is_to_save,
    #[ignore = "needs root or user namespaces"]
    with_root_server_behind_a_shell_has_the_defaults_and_is_found
);
