//! Snapshots that a replica receives into a file, because it still has other data. The test plays the primary.

use super::migrate::ResolvingHost;
use super::replication::{HISTORY, greet, info};
use super::snapshot_loading::{await_snapshot, snapshot, write_old_key};
use super::units::finish_scripts;
use super::*;
use dovetail_seam::disk::{Disk, DiskJob, DiskResult, FileId, FinishedSync, NullDisk, Open, Sync};
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;

/// A disk with a single file.
#[derive(Debug, Default)]
struct FileDisk(Vec<u8>);

impl Disk for FileDisk {
    fn open(&mut self, _path: &Path, how: Open) -> DiskResult<FileId> {
        if how == Open::Create {
            self.0.clear();
        }
        Ok(FileId(0))
    }

    fn close(&mut self, _file: FileId) {}

    fn len(&mut self, _file: FileId) -> DiskResult<u64> {
        Ok(self.0.len() as u64)
    }

    fn write(&mut self, _file: FileId, bytes: &[u8]) -> DiskResult<usize> {
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn read(&mut self, _file: FileId, at: u64, into: &mut [u8]) -> DiskResult<usize> {
        let rest = &self.0[usize::try_from(at).unwrap()..];
        let len = rest.len().min(into.len());
        into[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    fn truncate(&mut self, _file: FileId, _len: u64) -> DiskResult<()> {
        Ok(())
    }

    fn sync(&mut self, _file: FileId, _what: Sync) -> DiskResult<()> {
        Ok(())
    }

    fn start_sync(&mut self, _file: FileId, _what: Sync) {}

    fn take_finished_sync(&mut self) -> Option<FinishedSync> {
        None
    }

    fn new_handle(&self) -> Box<dyn Disk + Send> {
        Box::new(NullDisk)
    }

    fn start_job(&mut self, job: DiskJob) {
        job();
    }

    fn finish_jobs(&mut self) {}

    fn rename(&mut self, _from: &Path, _to: &Path) -> DiskResult<()> {
        Ok(())
    }

    fn remove(&mut self, _path: &Path) -> DiskResult<()> {
        Ok(())
    }

    fn start_removal(&mut self, _path: &Path) {}

    fn sync_folder(&mut self, _path: &Path) -> DiskResult<()> {
        Ok(())
    }

    fn make_folder(&mut self, _path: &Path) -> DiskResult<()> {
        Ok(())
    }

    fn file_names(&mut self, _path: &Path) -> DiskResult<Vec<String>> {
        Ok(Vec::new())
    }
}

/// A script that is suspended because it is slow, and then reads a key.
const SLOW: &str = "local n = 0 while n < 1e6 do n = n + 1 end return redis.call('GET','old')";

fn rig() -> (Rig, usize) {
    let mut parts = parts_with(&[(b"busy-reply-threshold", b"1")]);
    parts.host = Box::new(ResolvingHost);
    parts.disk = Rc::new(RefCell::new(FileDisk::default()));
    let mut rig = Rig::with(parts);
    let client = rig.connect();
    write_old_key(&mut rig, client);
    (rig, client)
}

#[test]
fn a_snapshot_replaces_the_data_only_when_a_slow_script_has_ended() {
    let bytes = snapshot(&["MSET a 1 b 2"]);
    let (mut rig, client) = rig();
    let other = rig.connect();
    let primary = await_snapshot(&mut rig, client, bytes.len());
    rig.send(client, &wire(&[b"EVAL", SLOW.as_bytes(), b"0"]));
    rig.end_iteration();
    assert!(rig.engine.is_busy(), "the script is suspended");
    let change = wire(&[b"INCR", b"a"]);
    rig.send(primary, &[&bytes[..], &change].concat());
    rig.end_iteration();
    finish_scripts(&mut rig);
    assert_eq!(rig.received(client), "$1\r\n1\r\n");
    rig.end_iteration();
    rig.end_iteration();
    assert_eq!(rig.run(other, &["GET old", "GET a"]), "$-1\r\n$1\r\n2\r\n");
    let offset = (1000 + change.len()).to_string();
    assert_eq!(info(&mut rig, client, "slave_repl_offset"), offset);
}

#[test]
fn flushdb_deletes_the_data_only_when_a_slow_script_has_ended() {
    let (mut rig, client) = rig();
    let requests = [
        "CONFIG SET repl-diskless-load flushdb",
        "REPLICAOF 127.0.0.1 7000",
    ];
    rig.run(client, &requests);
    let (primary, _) = greet(&mut rig);
    rig.send(client, &wire(&[b"EVAL", SLOW.as_bytes(), b"0"]));
    rig.end_iteration();

    rig.send(
        primary,
        format!("+FULLRESYNC {HISTORY} 1000\r\n$100\r\n").as_bytes(),
    );
    rig.end_iteration();
    finish_scripts(&mut rig);
    assert_eq!(rig.received(client), "$1\r\n1\r\n");
    rig.end_iteration();
    assert!(rig.run(client, &["GET old"]).starts_with("-LOADING "));
}

#[test]
fn the_old_data_stay_if_the_primary_disconnects_while_a_script_is_suspended() {
    let bytes = snapshot(&["MSET a 1 b 2"]);
    let (mut rig, client) = rig();
    let primary = await_snapshot(&mut rig, client, bytes.len());
    rig.send(client, &wire(&[b"EVAL", SLOW.as_bytes(), b"0"]));
    rig.end_iteration();
    rig.send(primary, &bytes);
    rig.closed(primary);
    finish_scripts(&mut rig);
    assert_eq!(rig.received(client), "$1\r\n1\r\n");
    assert_eq!(rig.run(client, &["KEYS *"]), "*1\r\n$3\r\nold\r\n");
}

#[test]
fn changes_behind_a_snapshot_are_executed_if_the_primary_disconnects_while_it_is_loaded() {
    let bytes = snapshot(&["MSET a 1 b 2"]);
    let (mut rig, client) = rig();
    let primary = await_snapshot(&mut rig, client, bytes.len());
    rig.send(primary, &[&bytes[..], &wire(&[b"INCR", b"a"])].concat());
    // Begin to load, but leave the rest to later iterations.
    let Engine {
        replicator,
        server,
        loader,
        ..
    } = &mut rig.engine;
    replicator.replace_dataset(server, loader);
    rig.closed(primary);
    rig.end_iteration();
    assert_eq!(rig.run(client, &["GET a"]), "$1\r\n2\r\n");
}
