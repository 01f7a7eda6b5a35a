//! Runs this process as a cluster node: reads and writes `nodes.conf`, and creates the cluster bus from it.
//!
//! Invariant: a running node holds a lock on its file, so no other process can be the same node. A new file is
//! locked before it is renamed, so there is no moment without a lock. Redis and Valkey use the same lock, so they
//! cannot start with the file of a running node either.
//! Shape: a thread writes each new version into a journal file, while the event loop goes on. That takes the disk a
//! fraction of a millisecond. Then another thread replaces `nodes.conf`; the next version does not wait for that.

mod files;

use crate::config_file::reason;
use crate::logging::Log;
use anyhow::Result;
use dovetail_backends::disk::disk_call;
use dovetail_backends::resolver::Resolver;
use dovetail_backends::sys::{clock, entropy};
use dovetail_base::Micros;
use dovetail_cluster::{
    BusOptions, ClusterBus, ClusterHost, ClusterRecord, Journal, NodeAddress, Settings, Version,
};
use dovetail_config::Config;
use dovetail_seam::disk::Disk;
use dovetail_seam::error::ErrorKind;
use dovetail_seam::host::{HostError, Lookup};
use dovetail_seam::log_event::LogEvent;
use files::{Done, Files, NodeFile};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

/// The delay between writing a version to the journal and replacing `nodes.conf`. It lets the replies that waited
/// for the journal go out first, and merges a burst of changes into one replacement.
const REPLACEMENT_DELAY: Micros = Micros::from_millis(2);

/// Gives the cluster bus access to the server's log, DNS, `nodes.conf` and its journal.
#[derive(Debug)]
struct NodeHost {
    log: Log,
    resolver: Resolver,
    /// Runs the writes to the journal in a thread of their own, so that they wait for no other disk job.
    journal_disk: Box<dyn Disk + Send>,
    /// Runs the replacements of `nodes.conf` in a background thread.
    node_disk: Box<dyn Disk + Send>,
    path: PathBuf,
    files: Arc<Files>,
    journal: Journal,
    /// The channel for the results of both disk threads. A result without a version is from replacing `nodes.conf`.
    results: (Sender<Finished>, Receiver<Finished>),
    /// Set while a save of the cluster state, which the cluster bus has requested, runs in the background.
    is_saving: bool,
    /// Why `nodes.conf` could not be replaced. The reason is kept until the bus has asked for it.
    failure: Option<HostError>,
    /// The last replacement of `nodes.conf` has failed. Until one succeeds, a version counts as saved only when it
    /// is in `nodes.conf`; the journal is not enough.
    is_failing: bool,
}

/// The result of a background write. It includes the saved version of the cluster state if the bus asked for the
/// save.
type Finished = (Option<Arc<Version>>, Done);

impl NodeHost {
    fn new(
        log: Log,
        resolver: Resolver,
        disk: Box<dyn Disk + Send>,
        file: NodeFile,
        journal: Journal,
    ) -> Self {
        let path = file.path().to_owned();
        Self {
            log,
            resolver,
            node_disk: disk.new_handle(),
            journal_disk: disk,
            files: Arc::new(Files::new(file)),
            path,
            journal,
            results: channel(),
            is_saving: false,
            failure: None,
            is_failing: false,
        }
    }

    fn on_saved(&mut self, version: Arc<Version>, done: Done) -> Result<(), HostError> {
        let is_complete = done.present.is_some();
        if let Err(why) = self.note(done) {
            self.is_failing = true;
            return Err(why);
        }
        if is_complete {
            self.journal.on_closed();
            self.is_failing = false;
        } else {
            self.journal.on_recorded(version);
        }
        Ok(())
    }

    fn on_replaced(&mut self, done: Done) {
        self.failure = self.note(done).err();
        self.is_failing = self.failure.is_some();
        self.journal.on_replacement_ended();
    }

    fn note(&mut self, done: Done) -> Result<(), HostError> {
        if let Some(present) = done.present {
            self.journal.on_present(present);
        }
        let path = self.path.display();
        done.result
            .map_err(|error| HostError::io(format!("{path}: {}", reason(&error)), error))
    }

    /// Starts a background job that writes the journal's latest version to `nodes.conf`. If that file is already up
    /// to date, the job records this in the journal instead.
    fn replace_file(&mut self) {
        if self.is_failing {
            return;
        }

        let files = Arc::clone(&self.files);
        let results = self.results.0.clone();
        if let Some(version) = self.journal.next_replacement() {
            self.node_disk.start_job(Box::new(move || {
                clock::sleep_for(REPLACEMENT_DELAY);
                // The send fails only if the process is ending.
                let _ignored = results.send((None, files.replace(&version)));
            }));
        } else if !self.is_saving
            && let Some(closing) = self.journal.closing_record()
        {
            self.journal_disk.start_job(Box::new(move || {
                // A failure is harmless: the journal's previous record has the same text as `nodes.conf`.
                let _ignored = files.close(&closing);
            }));
        }
    }
}

impl ClusterHost for NodeHost {
    fn log(&mut self, event: LogEvent, line: &str) {
        self.log.line(event, line);
    }

    fn resolve(&mut self, name: &str, port: u16) -> Lookup {
        crate::host::resolve(&mut self.resolver, name, port)
    }

    fn save(&mut self, text: &str) -> Result<(), HostError> {
        disk_call(|| self.journal_disk.finish_jobs());
        disk_call(|| self.node_disk.finish_jobs());
        // Discard the results of the background saves: the version that is saved now supersedes them.
        let _ignored = self.finished_save();
        self.is_saving = false;
        self.failure = None;
        let version = self.journal.next(text);
        let done = disk_call(|| self.files.save(&version, true));
        self.on_saved(version, done)
    }

    fn start_save(&mut self, text: &str) -> Option<Result<(), HostError>> {
        let version = self.journal.next(text);
        let files = Arc::clone(&self.files);
        let results = self.results.0.clone();
        let is_complete = self.is_failing;
        self.is_saving = true;
        self.journal_disk.start_job(Box::new(move || {
            let done = files.save(&version, is_complete);
            let _ignored = results.send((Some(version), done));
        }));
        None
    }

    fn finished_save(&mut self) -> Option<Result<(), HostError>> {
        let mut saved = None;
        while let Ok((version, done)) = self.results.1.try_recv() {
            if let Some(version) = version {
                saved = Some(self.on_saved(version, done));
                self.is_saving = false;
            } else {
                self.on_replaced(done);
            }
            self.replace_file();
        }
        if self.is_saving {
            return None;
        }
        match self.failure.take() {
            Some(why) => Some(Err(why)),
            None => saved,
        }
    }
}

/// A node whose `nodes.conf` is locked and read, but whose cluster bus has not started yet.
#[derive(Debug)]
pub(crate) struct ClusterNode {
    log: Log,
    file: NodeFile,
    record: ClusterRecord,
    journal: Journal,
}

impl ClusterNode {
    /// Locks and reads `nodes.conf`. `None` if `cluster-enabled` is off.
    ///
    /// # Errors
    /// When the file is damaged, or another process has locked it.
    pub(crate) fn open(config: &Config, log: &Log) -> Result<Option<Self>> {
        if !config.cluster.cluster_enabled {
            return Ok(None);
        }
        let name = config.cluster.cluster_config_file.to_text();
        let file = NodeFile::open(Path::new(&name))?;
        let (record, journal) = file.read()?;
        Ok(Some(Self {
            log: log.clone(),
            file,
            record,
            journal,
        }))
    }

    /// Makes the cluster bus, which writes `nodes.conf` in the threads of `disk`.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub(crate) fn start(
        self,
        config: &Config,
        resolver: Resolver,
        disk: Box<dyn Disk + Send>,
    ) -> Result<Box<ClusterBus>> {
        let parts = BusOptions {
            host: Box::new(NodeHost::new(
                self.log,
                resolver,
                disk,
                self.file,
                self.journal,
            )),
            record: self.record,
            settings: Settings::from_config(config),
            address: NodeAddress::from_config(config),
            seed: entropy::seed()?,
            tls: config.tls.tls_cluster,
        };

        let bus = ClusterBus::new(parts, clock::now());
        match bus.failure() {
            Some(why) => Err(HostError::new(ErrorKind::Io, why).into()),
            None => Ok(Box::new(bus)),
        }
    }
}
