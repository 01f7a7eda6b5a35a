//! The history for point-in-time recovery: an optional ability of an AOF.

use crate::backup::BackupFile;
use crate::error::SeamError;
use dovetail_base::Now;
use dovetail_config::HistoryLimits;
use std::ops::Range;
use std::path::PathBuf;
use std::task::Poll;

/// Archives the records and some base files of an AOF, so that a past dataset can be restored (`history-retention`).
///
/// A log offers it through [`AppendLog::history`](super::AppendLog::history). Closing the log archives its last records.
pub trait History {
    /// Starts the work that is due, and returns the state after the last finished work. The engine calls it `hz` times a second.
    /// It must not wait for the disk.
    fn keep_history(
        &mut self,
        now: Now,
        request: HistoryRequest,
        cold_files: &ColdFiles<'_>,
    ) -> HistoryStatus;

    /// Stops archiving until the next call of [`Self::keep_history`]. The archived files stay.
    fn stop_history(&mut self);
}

/// Lists the files of the cold store that the present base file needs. They stay in place until the backend has installed
/// another base file or is closed. `Pending` while a base file is being installed.
pub type ColdFiles<'a> = dyn Fn() -> Poll<Result<Vec<BackupFile>, SeamError>> + 'a;

/// What the engine wants in the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryRequest {
    /// The directory of the history. It is created if necessary, and is the same in all requests.
    pub dir: PathBuf,
    /// How much to keep.
    pub limits: HistoryLimits,
    /// The latest span of unix seconds in which this server had the current data.
    pub covers: Range<u64>,
    /// Whether the server was a replica during that span.
    pub is_replica: bool,
    /// Whether the seconds before that span may be restored too, if the log continues that of a primary without a break.
    pub covers_downtime: bool,
    /// A random number, which tells the files of this server from those of others.
    pub nonce: u64,
    /// A generous estimate of the size of a snapshot.
    pub dataset_bytes: u64,
    /// The size of the temporary files of full resyncs beside the live data. The engine gives them up when a save needs
    /// their room, so the history counts it as free.
    pub transfer_bytes: u64,
    /// The unix second of the last flush that has removed keys.
    pub flushed_at: Option<u64>,
}

/// The state of a history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryStatus {
    /// The total length of its files. Links to the same file count once.
    pub bytes: u64,
    /// The unix seconds from the first to the last one that can be restored. There may be gaps between them.
    pub span: Range<u64>,
    /// The history cannot begin, or old files cannot expire, until an AOF rewrite has made a new base file.
    pub needs_rewrite: bool,
    /// The size limit or the free disk space is too small for the configured age.
    pub lacks_space: bool,
    /// The name of a file that is missing, or that follows a missing one.
    pub gap_at: Option<String>,
    /// Why the last changes could not be archived.
    pub failure: Option<SeamError>,
}
