//! Forked children that talk to one client each, for the script debugger.
//!
//! Shape: [`DebugChildren::start`] forks and returns in both processes. Two pipes lead to the child and back. A thread reads
//! what the child sends, so that the event loop never waits for it.
//! Invariants: a child ends when its [`Conversation`] is dropped, so it cannot run the event loop of the server. It keeps
//! only its pipes, the standard descriptors and the log open. It ends when the server ends.

use crate::child::{OutputQueue, become_child, kill_and_reap, read_in_thread};
use crate::sys::process::{self, Forked, PipeMode};
use crate::sys::{Fd, clock, failed, file, retry_interrupted};
use dovetail_base::{ConnId, Now};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::host::{Conversation, DebugFork, DebugOutput, HostError};
use dovetail_seam::poller::Wake;
use rustix::fs::{OFlags, fcntl_setfl};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;

/// The maximum number of children at the same time: each may need as much memory as the server.
const CHILDREN_MAX: usize = 64;
/// The bytes that a child reads at a time.
const CHUNK_BYTES: usize = 16 << 10;

/// The processes forked for SCRIPT DEBUG, one for each client.
#[derive(Debug)]
pub struct DebugChildren {
    running: Vec<DebugChild>,
    wake: Arc<dyn Wake>,
}

#[derive(Debug)]
struct DebugChild {
    client: ConnId,
    pid: u32,
    /// The pipe to the child. `None` when nothing more will be sent.
    input: Option<Fd>,
    output: OutputQueue,
}

impl DebugChildren {
    /// Whether `pid` is a process forked for SCRIPT DEBUG. Code that reaps orphaned processes must skip those.
    #[must_use]
    pub fn has(&self, pid: u32) -> bool {
        self.running.iter().any(|child| child.pid == pid)
    }

    /// Starts without a child. `wake` wakes the event loop when a child has sent something.
    #[must_use]
    pub fn new(wake: Arc<dyn Wake>) -> Self {
        Self {
            running: Vec::new(),
            wake,
        }
    }

    /// Forks a child for the SCRIPT DEBUG session of `client`. The descriptor `log` stays open in the child.
    ///
    /// # Errors
    /// When there are too many children, or processes, memory or descriptors have run out.
    pub fn start(
        &mut self,
        client: ConnId,
        log: Option<BorrowedFd<'_>>,
    ) -> Result<DebugFork, HostError> {
        if self.running.len() == CHILDREN_MAX {
            let why = format!("{CHILDREN_MAX} scripts are being debugged already");
            return Err(HostError::new(ErrorKind::Exhausted, why));
        }

        let (from_server, to_child) = process::pipe(PipeMode::NonBlocking)?;
        let (from_child, to_server) = process::pipe(PipeMode::Blocking)?;
        // Only the child blocks: its end of the pipe loses `O_NONBLOCK`.
        let blocking = fcntl_setfl(&from_server, OFlags::empty());
        blocking.map_err(failed("fcntl"))?;

        let begun = clock::monotonic();
        let parent = std::process::id();
        match process::fork()? {
            Forked::Child => {
                // Close the parent's ends here: otherwise `become_child` would close descriptors that an `Fd` still
                // owns.
                drop((to_child, from_child));
                let kept = [Some(from_server.as_fd()), Some(to_server.as_fd()), log];
                become_child(parent, &kept.into_iter().flatten().collect::<Vec<_>>());
                Ok(DebugFork::Child(Box::new(PipedConversation {
                    input: from_server,
                    output: to_server,
                })))
            }
            Forked::Parent(pid) => {
                let stopped_us = clock::monotonic().minus(begun).0;
                drop((from_server, to_server));
                let output = match read_in_thread(from_child, Some(Arc::clone(&self.wake))) {
                    Ok(output) => output,
                    Err(error) => {
                        kill_and_reap(pid);
                        return Err(HostError::io(error.to_string(), error));
                    }
                };
                self.running.push(DebugChild {
                    client,
                    pid,
                    input: Some(to_child),
                    output,
                });
                Ok(DebugFork::Server { stopped_us, pid })
            }
        }
    }

    fn of(&mut self, client: ConnId) -> Option<&mut DebugChild> {
        self.running.iter_mut().find(|child| child.client == client)
    }

    /// Sends bytes to the child of `client`. Does not wait: returns how many bytes the pipe had room for.
    pub fn send(&mut self, client: ConnId, bytes: &[u8]) -> usize {
        let input = self.of(client).and_then(|child| child.input.as_ref());
        // A write fails if the pipe is full or the child has ended. `take_output` reports the child's end.
        input.map_or(0, |input| file::write(input.as_fd(), bytes).unwrap_or(0))
    }

    /// Tells the child of `client` that no more bytes will come.
    pub fn end_input(&mut self, client: ConnId) {
        if let Some(child) = self.of(client) {
            child.input = None;
        }
    }

    /// Takes the next bytes that the child of `client` has sent.
    pub fn take_output(&mut self, client: ConnId) -> DebugOutput {
        match self.of(client).map(|child| child.output.try_recv()) {
            Some(Ok(bytes)) => DebugOutput::Bytes(bytes),
            Some(Err(TryRecvError::Empty)) => DebugOutput::Nothing,
            Some(Err(TryRecvError::Disconnected)) | None => {
                self.end(client);
                DebugOutput::Ended
            }
        }
    }

    /// Ends the child of `client`, if there is one.
    pub fn end(&mut self, client: ConnId) {
        if let Some(index) = self.running.iter().position(|child| child.client == client) {
            kill_and_reap(self.running.swap_remove(index).pid);
        }
    }

    /// Ends all children.
    pub fn end_all(&mut self) {
        for child in self.running.drain(..) {
            kill_and_reap(child.pid);
        }
    }
}

impl Drop for DebugChildren {
    fn drop(&mut self) {
        self.end_all();
    }
}

/// The pipes through which a process forked for SCRIPT DEBUG talks to its client.
struct PipedConversation {
    input: Fd,
    output: Fd,
}

impl Conversation for PipedConversation {
    fn send(&mut self, bytes: &[u8]) {
        if file::write_all(self.output.as_fd(), bytes).is_err() {
            // The server has ended or has closed the session, so this child has no client left.
            process::exit_now(1);
        }
    }

    fn receive(&mut self, input: &mut Vec<u8>) -> bool {
        let mut chunk = [0; CHUNK_BYTES];
        let read = retry_interrupted(|| file::read(self.input.as_fd(), &mut chunk));
        let len = read.unwrap_or(0);
        input.extend_from_slice(&chunk[..len]);
        len > 0
    }

    fn now(&mut self) -> Now {
        clock::now()
    }

    fn end(self: Box<Self>) -> ! {
        process::exit_now(0)
    }
}

impl Drop for PipedConversation {
    /// Exits the child, so that it never returns to the event loop, not even after a panic.
    fn drop(&mut self) {
        process::exit_now(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct NoWake;

    impl Wake for NoWake {
        fn wake(&self) {}
    }

    const CLIENT: ConnId = ConnId {
        slot: 1,
        generation: 1,
    };

    fn next_output(children: &mut DebugChildren) -> DebugOutput {
        loop {
            match children.take_output(CLIENT) {
                DebugOutput::Nothing => std::thread::yield_now(),
                other => return other,
            }
        }
    }

    /// Starts a child that sends back everything in upper case, and `end` when no more will come.
    fn start_echo(children: &mut DebugChildren) {
        if let DebugFork::Child(mut conversation) = children.start(CLIENT, None).unwrap() {
            let mut input = Vec::new();
            while conversation.receive(&mut input) {
                conversation.send(&input.to_ascii_uppercase());
                input.clear();
            }
            conversation.send(b"end");
            conversation.end();
        }
    }

    #[test]
    fn a_child_talks_to_its_client() {
        let mut children = DebugChildren::new(Arc::new(NoWake));
        start_echo(&mut children);
        assert_eq!(children.send(CLIENT, b"abc"), 3);
        assert_eq!(
            next_output(&mut children),
            DebugOutput::Bytes(b"ABC".to_vec())
        );
        children.end_input(CLIENT);
        assert_eq!(children.send(CLIENT, b"abc"), 0);
        assert_eq!(
            next_output(&mut children),
            DebugOutput::Bytes(b"end".to_vec())
        );
        assert_eq!(next_output(&mut children), DebugOutput::Ended);
        assert!(children.running.is_empty());
    }

    #[test]
    fn a_child_that_does_not_read_does_not_block_the_server() {
        let mut children = DebugChildren::new(Arc::new(NoWake));
        if let DebugFork::Child(mut conversation) = children.start(CLIENT, None).unwrap() {
            loop {
                conversation.now();
            }
        }
        let much = vec![b'x'; 1 << 20];
        assert!(children.send(CLIENT, &much) < much.len());
        assert_eq!(children.send(CLIENT, &much), 0);
        children.end(CLIENT);
        assert_eq!(children.take_output(CLIENT), DebugOutput::Ended);
    }

    #[test]
    fn a_child_ends_when_its_code_panics() {
        let mut children = DebugChildren::new(Arc::new(NoWake));
        if let DebugFork::Child(conversation) = children.start(CLIENT, None).unwrap() {
            drop(conversation);
            unreachable!("the child has ended");
        }
        assert_eq!(next_output(&mut children), DebugOutput::Ended);
    }
}
