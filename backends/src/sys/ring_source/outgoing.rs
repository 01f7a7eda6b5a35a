//! A reply, described as the requests of `io_uring` take it.

use dovetail_resp::ReplyBuf;
use io_uring::{opcode, squeue, types};

/// A reply for which a [`RingSource`](super::RingSource) builds a request.
#[derive(Debug)]
#[non_exhaustive]
pub struct Outgoing<'a> {
    /// The connection's socket: TCP or unix.
    pub socket: types::Fd,
    /// Where the bytes are.
    pub content: Content,
    /// The number of bytes, at least 1.
    pub len: u32,
    /// The reply itself, for a source that copies it, such as into a registered buffer.
    pub buffer: &'a ReplyBuf,
    /// A small number that no other [`Reported`](super::Submission::Reported) request has until its last completion.
    pub slot: u32,
}

/// The addresses of a reply's bytes.
#[derive(Clone, Copy, Debug)]
pub enum Content {
    /// All bytes follow this address.
    Contiguous(*const u8),
    /// This header lists the pieces of a reply that shares large values with the dataset.
    Pieces(*const libc::msghdr),
}

impl Outgoing<'_> {
    /// The flags of every send. With them, a full socket makes the request fail at once, with the number of bytes that
    /// it has sent, and a closed socket raises no signal.
    pub const FLAGS: i32 = libc::MSG_WAITALL | libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;

    /// The ordinary request, with which the kernel copies the bytes into the socket.
    #[must_use]
    #[inline]
    pub fn copying_request(&self) -> squeue::Entry {
        match self.content {
            Content::Contiguous(bytes) => opcode::Send::new(self.socket, bytes, self.len)
                .flags(Self::FLAGS)
                .build(),
            Content::Pieces(header) => opcode::SendMsg::new(self.socket, header)
                .flags(Self::FLAGS.cast_unsigned())
                .build(),
        }
    }
}
