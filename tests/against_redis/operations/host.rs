//! One server of a group: a folder and a port, on which either program can run.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::Write;
use std::mem;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::durable::{children, send_signal};
use dovetail_tests::oracle::launch_redis88;
use dovetail_tests::process::{ReservedPort, TempDir, tail};
use dovetail_tests::setup::subject;
use dovetail_tests::{Address, Client, Launch, Server, Value, until};

use crate::layout::Persistence;
use crate::script::Program;

const CONFIG_FILE: &str = "server.conf";
/// The file in which a cluster node keeps its identity.
const CLUSTER_CONFIG_FILE: &str = "nodes.conf";
/// The file to which [`Server`] appends the output of each start.
const LOG_FILE: &str = "stdout.log";

/// The lines of each configuration file. They only save time, and let a server answer while it loads a small file.
const COMMON_CONFIG: &str = "\
bind 127.0.0.1
repl-diskless-sync-delay 0
loading-process-events-interval-bytes 1024
";

/// What both programs log when a replica has loaded the data of a full sync.
const SYNCED_LINE: &str = "MASTER <-> REPLICA sync: Finished with success";

/// The fields of `INFO` that show whether a server has finished its own work, and their values then. A server need not have
/// all of them.
const IDLE: &[(&str, &str)] = &[
    ("loading", "0"),
    ("master_failover_state", "no-failover"),
    ("full_sync_unsaved", "0"),
    ("rdb_bgsave_in_progress", "0"),
    ("aof_rewrite_in_progress", "0"),
    ("aof_rewrite_scheduled", "0"),
    ("aof_buffer_length", "0"),
];

pub(crate) struct Node {
    state: State,
    folder: PathBuf,
    port: ReservedPort,
    backup: Option<TempDir>,
    /// The length of the log when the current step began.
    old_log_len: usize,
}

enum State {
    Down(TempDir),
    Running {
        server: Server,
        client: Client,
    },
    /// A start or a stop has failed, which ends the script.
    Broken,
}

/// A reply to `INFO`.
pub(crate) struct Info(pub(crate) String);

impl Node {
    pub(crate) fn new() -> Result<Self> {
        let dir = TempDir::new()?;
        Ok(Self {
            folder: dir.path().to_owned(),
            state: State::Down(dir),
            port: ReservedPort::new()?,
            backup: None,
            old_log_len: 0,
        })
    }

    pub(crate) fn port(&self) -> u16 {
        self.port.number()
    }

    pub(crate) fn configure(&self, persistence: Persistence, primary: Option<u16>) -> Result<()> {
        let mut lines = vec![COMMON_CONFIG.to_owned()];
        // No script takes an hour, so the clock starts no save.
        lines.push(if persistence.has_save_points() {
            "save 3600 1\n".to_owned()
        } else {
            "save \"\"\n".to_owned()
        });
        if persistence.has_aof() {
            lines.push("appendonly yes\n".to_owned());
        }
        lines.extend(primary.map(|port| format!("replicaof 127.0.0.1 {port}\n")));
        self.add_config(&lines.concat())
    }

    pub(crate) fn add_config(&self, lines: &str) -> Result<()> {
        let path = self.folder.join(CONFIG_FILE);
        let mut file = File::options().create(true).append(true).open(path)?;
        Ok(file.write_all(lines.as_bytes())?)
    }

    pub(crate) fn read_config(&self) -> Result<String> {
        Ok(fs::read_to_string(self.folder.join(CONFIG_FILE))?)
    }

    pub(crate) fn replace_config(&self, text: &str) -> Result<()> {
        Ok(fs::write(self.folder.join(CONFIG_FILE), text)?)
    }

    /// Starts the program and connects to it. It may still be loading.
    pub(crate) fn start(&mut self, program: Program, loads_slowly: bool) -> Result<()> {
        let micros_per_key = if loads_slowly { "20000" } else { "0" };
        self.spawn(&launch(program)?.option("key-load-delay", micros_per_key))
    }

    pub(crate) fn start_sentinel(&mut self, program: Program) -> Result<()> {
        self.spawn(&launch(program)?.flag("sentinel"))
    }

    fn spawn(&mut self, launch: &Launch) -> Result<()> {
        let State::Down(dir) = mem::replace(&mut self.state, State::Broken) else {
            bail!("the server is not down");
        };
        let mut server = launch.spawn_in(dir, self.port())?;
        let client = until("the server listens", || {
            server.assert_alive()?;
            Ok(Client::connect(&server.address()).ok())
        })?;
        self.state = State::Running { server, client };
        Ok(())
    }

    pub(crate) fn stop(&mut self) -> Result<()> {
        self.client()?.send(&["SHUTDOWN"])?;
        let code = self.server()?.wait_exit()?;
        ensure!(code == 0, "the exit code after SHUTDOWN is {code}");
        self.kill()
    }

    pub(crate) fn kill(&mut self) -> Result<()> {
        let State::Running { server, .. } = mem::replace(&mut self.state, State::Broken) else {
            bail!("the server is not running");
        };
        self.state = State::Down(server.into_dir());
        // With io_uring, the listening socket outlives the process for a moment.
        let address = Address::local(self.port());
        until("the port is closed", || Ok(Client::connect(&address).err())).map(drop)
    }

    /// Also kills the child that saves. That of Redis would outlive its parent, and keep the connections open.
    pub(crate) fn kill_with_children(&mut self) -> Result<()> {
        let server = self.server()?;
        // This keeps it from starting another child.
        server.signal("STOP")?;
        until("the end of the child processes", || {
            let children = children(server.pid())?;
            for child in &children {
                send_signal(*child, "KILL")?;
            }
            Ok(children.is_empty().then_some(()))
        })?;
        self.kill()
    }

    pub(crate) const fn is_running(&self) -> bool {
        matches!(self.state, State::Running { .. })
    }

    pub(crate) fn lose_files(&self) -> Result<()> {
        for path in data_files(&self.folder)? {
            if path.is_dir() {
                fs::remove_dir_all(path)?;
            } else {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    pub(crate) fn back_up(&mut self) -> Result<()> {
        let backup = TempDir::new()?;
        copy_data(&self.folder, backup.path())?;
        self.backup = Some(backup);
        Ok(())
    }

    pub(crate) fn restore(&self) -> Result<()> {
        let backup = self.backup.as_ref().context("there is no backup")?;
        self.lose_files()?;
        copy_data(backup.path(), &self.folder)
    }

    pub(crate) fn server(&mut self) -> Result<&mut Server> {
        match &mut self.state {
            State::Running { server, .. } => Ok(server),
            State::Down(_) | State::Broken => bail!("the server is not running"),
        }
    }

    pub(crate) fn client(&mut self) -> Result<&mut Client> {
        match &mut self.state {
            State::Running { client, .. } => Ok(client),
            State::Down(_) | State::Broken => bail!("the server is not running"),
        }
    }

    /// Sends a command, which must succeed.
    pub(crate) fn run(&mut self, line: &str) -> Result<Value> {
        run_on(self.client()?, line)
    }

    /// Like [`Self::run`], but on a new connection, because a sentinel closes the clients of a server that it reconfigures.
    pub(crate) fn ask(&self, line: &str) -> Result<Value> {
        run_on(&mut Client::connect(&Address::local(self.port()))?, line)
    }

    /// The default sections of `INFO`, on a new connection.
    pub(crate) fn ask_info(&self) -> Result<Info> {
        Ok(Info(self.ask("INFO")?.text()))
    }

    pub(crate) fn info(&mut self) -> Result<Info> {
        Ok(Info(self.run("INFO replication persistence")?.text()))
    }

    pub(crate) fn log(&self) -> String {
        let bytes = fs::read(self.folder.join(LOG_FILE)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The last lines of the log, with a heading.
    pub(crate) fn end_of_log(&self, name: impl Display) -> String {
        let (port, log) = (self.port(), tail(&self.log()));
        format!("\nthe log of {name}, on port {port}, ends with:\n{log}")
    }

    pub(crate) fn begin_step(&mut self) {
        self.old_log_len = self.log().len();
    }

    /// Whether it has received a full sync in this step.
    pub(crate) fn has_synced_fully(&self) -> bool {
        self.log()[self.old_log_len..].contains(SYNCED_LINE)
    }
}

impl Info {
    /// The value of a field; empty if there is no such field.
    pub(crate) fn get(&self, name: &str) -> &str {
        let mut lines = self.0.lines();
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.unwrap_or_default()
    }

    /// Whether the server lists the replica with this port as online.
    pub(crate) fn has_online_replica(&self, port: u16) -> bool {
        self.0.contains(&format!(",port={port},state=online"))
    }

    /// A field which shows that the server is still at work, with its value.
    pub(crate) fn unfinished_work(&self) -> Option<String> {
        IDLE.iter().find_map(|(field, idle)| {
            let value = self.get(field);
            (!value.is_empty() && value != *idle).then(|| format!("{field}:{value}"))
        })
    }
}

fn launch(program: Program) -> Result<Launch> {
    let path = match program {
        Program::Redis => launch_redis88()?.program().to_owned(),
        Program::Dovetail => subject()?,
    };
    Ok(Launch::bare(&path).reuse(CONFIG_FILE))
}

fn run_on(client: &mut Client, line: &str) -> Result<Value> {
    let reply = client.say(line).with_context(|| format!("{line:.60}"))?;
    ensure!(!reply.is_error(), "{line:.60}: {reply}");
    Ok(reply)
}

/// The files and folders in `folder`, except the configuration and the log.
fn data_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let others = [CONFIG_FILE, CLUSTER_CONFIG_FILE, LOG_FILE];
        if !others.iter().any(|name| path.ends_with(name)) {
            paths.push(path);
        }
    }
    Ok(paths)
}

fn copy_data(from: &Path, to: &Path) -> Result<()> {
    for path in data_files(from)? {
        let copy = to.join(path.strip_prefix(from)?);
        if path.is_dir() {
            fs::create_dir(&copy)?;
            copy_data(&path, &copy)?;
        } else {
            fs::copy(path, copy)?;
        }
    }
    Ok(())
}
