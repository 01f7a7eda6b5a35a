//! A replication link: how changes travel to other programs.

use dovetail_bench::backends::sys::eventfd::Waker;
use dovetail_bench::seam::replication::{ChangeBatch, LinkNotice, ReplicationLink};
use std::fs::File;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};

/// The value of `replication-link`, and the name in `compare link=to-file`.
pub(crate) const NAME: &str = "to-file";

/// Gives the changes to a thread, which writes them to a file that another program can follow. Changes wait in memory
/// while the disk is slow.
#[derive(Debug)]
struct ToFile {
    changes: Sender<Vec<u8>>,
    writer: Option<JoinHandle<io::Result<()>>>,
}

/// Starts the thread that writes the file. The waker is unused: only a link that receives changes or
/// acknowledgements must wake the server.
pub(crate) fn open(_waker: Arc<Waker>) -> io::Result<Box<dyn ReplicationLink>> {
    let mut file = File::create("changes.resp")?;
    let (changes, waiting) = channel::<Vec<u8>>();
    let write = move || waiting.iter().try_for_each(|bytes| file.write_all(&bytes));
    let writer = Some(thread::Builder::new().spawn(write)?);
    Ok(Box::new(ToFile { changes, writer }))
}

impl ReplicationLink for ToFile {
    fn name(&self) -> &'static str {
        NAME
    }

    /// Returns true, so that the engine records all writes and passes them to `send`.
    fn is_active(&self) -> bool {
        true
    }

    /// Takes the changes at once, without waiting for the disk or the network.
    fn send(&mut self, changes: ChangeBatch<'_>) {
        // This fails only if the thread has ended, which `take_notice` reports.
        self.changes.send(changes.bytes.to_vec()).ok();
    }

    fn take_notice(&mut self) -> Option<LinkNotice> {
        let ended = self.writer.take_if(|writer| writer.is_finished())?;
        let error = ended.join().ok()?.err()?;
        Some(LinkNotice {
            is_problem: true,
            text: format!("The changes are no longer written: {error}"),
        })
    }
}
