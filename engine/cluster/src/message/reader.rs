//! Cuts the bytes that arrive on a connection into frames.

use super::{LIGHT_HEADER_BYTES, SIGNATURE, at};

/// Why a connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadFrame {
    /// The bytes are not a message of the cluster bus.
    NotTheBus,
    /// The next message has this length, which exceeds the limit.
    TooLong(u32),
}

/// Keeps the beginning of a message until the rest arrives. Most messages arrive in one piece, and are not copied.
#[derive(Debug, Default)]
pub struct FrameReader {
    partial: Vec<u8>,
    /// Whether the buffered message is complete and was returned, so that the next call can discard it.
    is_used: bool,
}

impl FrameReader {
    /// Takes the next whole frame from `input`. If there is none, buffers the bytes until the rest arrives. Call it
    /// until it returns `None`.
    ///
    /// # Errors
    /// When the connection must be closed: the bytes are not a bus message, or the message is longer than
    /// `bytes_max`.
    pub fn next_frame<'a, 'b: 'a>(
        &'a mut self,
        input: &mut &'b [u8],
        bytes_max: usize,
    ) -> Result<Option<&'a [u8]>, BadFrame> {
        if std::mem::take(&mut self.is_used) {
            // An idle connection needs no buffer.
            self.partial = Vec::new();
        }

        // The usual case needs no copy: the whole frame is in the input.
        if self.partial.is_empty() {
            let length = length_of(input, bytes_max)?;
            if let Some((frame, rest)) = length.and_then(|length| input.split_at_checked(length)) {
                *input = rest;
                return Ok(Some(frame));
            }
        }

        // Collect the bytes up to the version, which include the length, and then the rest.
        self.buffer_up_to(input, at::VERSION);
        let Some(length) = length_of(&self.partial, bytes_max)? else {
            return Ok(None);
        };
        self.buffer_up_to(input, length);
        self.is_used = self.partial.len() == length;
        Ok(self.is_used.then_some(&self.partial))
    }

    /// Moves bytes from `input` into the buffer until the buffer has `length` bytes.
    fn buffer_up_to(&mut self, input: &mut &[u8], length: usize) {
        let missing = length.saturating_sub(self.partial.len());
        let (part, rest) = input.split_at(missing.min(input.len()));
        self.partial.extend_from_slice(part);
        *input = rest;
    }

    /// The memory of the buffer in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.partial.capacity()
    }

    /// The number of buffered bytes of an incomplete message.
    #[must_use]
    pub fn waiting_bytes(&self) -> usize {
        if self.is_used { 0 } else { self.partial.len() }
    }
}

/// The length of the message that begins with `bytes`; `None` if too few bytes have arrived to tell.
fn length_of(bytes: &[u8], bytes_max: usize) -> Result<Option<usize>, BadFrame> {
    let known = bytes.len().min(SIGNATURE.len());
    if bytes[..known] != SIGNATURE[..known] {
        return Err(BadFrame::NotTheBus);
    }
    let Some(field) = bytes.get(at::LENGTH..).and_then(<[u8]>::first_chunk) else {
        return Ok(None);
    };
    let field = u32::from_be_bytes(*field);
    let length = usize::try_from(field).unwrap_or(usize::MAX);
    if length < LIGHT_HEADER_BYTES {
        return Err(BadFrame::NotTheBus);
    }
    if length > bytes_max {
        Err(BadFrame::TooLong(field))
    } else {
        Ok(Some(length))
    }
}
