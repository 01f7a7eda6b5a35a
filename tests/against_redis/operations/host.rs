//! One server of a group: a node on which either program can run, and the connection that the script uses.

use anyhow::{Context, Result};
use dovetail_tests::oracle::launch_redis88;
use dovetail_tests::process::{CONFIG_FILE, TempDir};
use dovetail_tests::setup::subject;
use dovetail_tests::{Client, Info, Launch, Node, Value, eventually};

use crate::files::{copy_data, lose_data};
use crate::script::Program;

/// What both programs log when a replica has loaded the data of a full sync.
const SYNCED_LINE: &str = "MASTER <-> REPLICA sync: Finished with success";

/// The fields of `INFO` that show whether a server has finished its own work, and their values then.
const IDLE: [(&str, &str); 5] = [
    ("loading", "0"),
    ("master_failover_state", "no-failover"),
    ("rdb_bgsave_in_progress", "0"),
    ("aof_rewrite_in_progress", "0"),
    ("aof_rewrite_scheduled", "0"),
];
/// The same for the fields that only Dovetail has, or only a server with an AOF.
const IDLE_IF_PRESENT: [(&str, &str); 2] = [("full_sync_unsaved", "0"), ("aof_buffer_length", "0")];

pub(crate) struct Host {
    pub(crate) node: Node,
    /// It lasts as long as the process, so no change of the role may close it.
    client: Option<Client>,
    backup: Option<TempDir>,
    /// The length of the log when the current step began.
    old_log_len: usize,
}

impl Host {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self {
            node: Node::new(&launch(Program::Dovetail)?)?,
            client: None,
            backup: None,
            old_log_len: 0,
        })
    }

    /// Starts the program and connects to it. It may still be loading.
    pub(crate) fn start(&mut self, program: Program, loads_slowly: bool) -> Result<()> {
        let micros_per_key = if loads_slowly { "20000" } else { "0" };
        let launch = launch(program)?.option("key-load-delay", micros_per_key);
        self.node.set_launch(&launch);
        self.node.spawn()?;
        self.client = Some(eventually([&self.node], || self.node.client())?);
        Ok(())
    }

    pub(crate) fn stop(&mut self) -> Result<()> {
        self.client()?.send(&["SHUTDOWN"])?;
        self.node.await_stop()
    }

    pub(crate) fn back_up(&mut self) -> Result<()> {
        let backup = self.backup.insert(TempDir::new()?);
        copy_data(self.node.dir(), backup.path())
    }

    pub(crate) fn restore(&self) -> Result<()> {
        let backup = self.backup.as_ref().context("there is no backup")?;
        lose_data(&self.node)?;
        copy_data(backup.path(), self.node.dir())
    }

    pub(crate) fn client(&mut self) -> Result<&mut Client> {
        self.client.as_mut().context("the server has not started")
    }

    /// Sends a command, which must succeed.
    pub(crate) fn run(&mut self, line: &str) -> Result<Value> {
        self.client()?.run(line)
    }

    pub(crate) fn info(&mut self) -> Result<Info> {
        self.client()?.info_of("replication persistence")
    }

    pub(crate) fn begin_step(&mut self) {
        self.old_log_len = self.node.log().len();
    }

    /// Whether it has received a full sync in this step.
    pub(crate) fn has_synced_fully(&self) -> bool {
        self.node.log()[self.old_log_len..].contains(SYNCED_LINE)
    }
}

/// A field which shows that the server is still at work, with its value.
pub(crate) fn unfinished_work(info: &Info) -> Result<Option<String>> {
    let present = IDLE_IF_PRESENT
        .into_iter()
        .filter(|(field, _)| info.get(field).is_some());
    for (field, idle) in IDLE.into_iter().chain(present) {
        let value = info.text(field)?;
        if value != idle {
            return Ok(Some(format!("{field}:{value}")));
        }
    }
    Ok(None)
}

/// All settings are in the configuration file, which `CONFIG REWRITE` can change.
pub(crate) fn launch(program: Program) -> Result<Launch> {
    let path = match program {
        Program::Redis => launch_redis88()?.program().to_owned(),
        Program::Dovetail => subject()?,
    };
    Ok(Launch::bare(&path).reuse(CONFIG_FILE))
}
