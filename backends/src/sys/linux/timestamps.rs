//! When bytes have left and reached a TCP socket, by the kernel's timestamps. A latency between the two has none of the client's own
//! delays in it, such as its wakeup.

use crate::sys::checked;
use dovetail_seam::poller::SystemError;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::time::{Duration, SystemTime};

/// More than a receive buffer holds.
const UNREAD_BYTES_MAX: usize = 1 << 30;

/// The control message of `SO_TIMESTAMPING`. Its other two times come from hardware.
#[repr(C)]
struct Timestamps {
    header: libc::cmsghdr,
    times: [libc::timespec; 3],
}

/// Turns the timestamps of a socket on. After each send, it is then reported as ready until [`take_departure`].
///
/// # Errors
/// When the kernel refuses.
pub fn enable_timestamps(socket: BorrowedFd<'_>) -> Result<(), SystemError> {
    let flags: libc::c_uint = libc::SOF_TIMESTAMPING_SOFTWARE
        | libc::SOF_TIMESTAMPING_TX_SOFTWARE
        | libc::SOF_TIMESTAMPING_RX_SOFTWARE
        | libc::SOF_TIMESTAMPING_OPT_TSONLY;
    // SAFETY: `flags` outlives the call, and has the given size.
    let returned = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_TIMESTAMPING,
            (&raw const flags).cast(),
            libc::c_uint::BITS / 8,
        )
    };
    checked("setsockopt", returned).map(drop)
}

/// When the oldest send that this has not reported yet has left. `None` if there is none.
#[must_use]
pub fn take_departure(socket: BorrowedFd<'_>) -> Option<SystemTime> {
    timestamp(socket, libc::MSG_ERRQUEUE)
}

/// When the last of the unread bytes has arrived. `None` if there are none, or they have no timestamp. It reads nothing.
#[must_use]
pub fn last_arrival(socket: BorrowedFd<'_>) -> Option<SystemTime> {
    timestamp(socket, libc::MSG_PEEK | libc::MSG_TRUNC)
}

/// The timestamp of a receive with these `flags`, which must keep it from copying bytes.
fn timestamp(socket: BorrowedFd<'_>, flags: libc::c_int) -> Option<SystemTime> {
    let mut nowhere = libc::iovec {
        iov_base: std::ptr::null_mut(),
        iov_len: UNREAD_BYTES_MAX,
    };
    // SAFETY: both types have only integers and pointers, for which zeros are valid.
    let (mut message, mut control): (libc::msghdr, Timestamps) = unsafe { std::mem::zeroed() };
    message.msg_iov = &raw mut nowhere;
    message.msg_iovlen = 1;
    message.msg_control = (&raw mut control).cast();
    message.msg_controllen = size_of::<Timestamps>() as _;

    let flags = flags | libc::MSG_DONTWAIT;
    // SAFETY: `message` points to variables that outlive the call. A copy to the null pointer would only fail.
    let returned = unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut message, flags) };
    if returned < 0 || control.header.cmsg_type != libc::SCM_TIMESTAMPING {
        return None;
    }

    let [time, ..] = control.times;
    let since_epoch = Duration::new(time.tv_sec.try_into().ok()?, time.tv_nsec.try_into().ok()?);
    Some(SystemTime::UNIX_EPOCH + since_epoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd as _;

    #[test]
    fn byte_leaves_after_the_send_and_arrives_before_the_receive() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut receiver, _) = listener.accept().unwrap();
        enable_timestamps(sender.as_fd()).unwrap();
        enable_timestamps(receiver.as_fd()).unwrap();
        assert_eq!(take_departure(sender.as_fd()), None);
        assert_eq!(last_arrival(receiver.as_fd()), None);

        // The kernel turns the timestamps of arrivals on in the background.
        let times = (0..1_000_000).find_map(|_| {
            let sent = SystemTime::now();
            sender.write_all(b"x").unwrap();
            receiver.peek(&mut [0]).unwrap();
            let received = SystemTime::now();

            let departure = take_departure(sender.as_fd());
            let arrival = last_arrival(receiver.as_fd());
            receiver.read_exact(&mut [0]).unwrap();
            Some([sent, departure?, arrival?, received])
        });
        assert!(times.unwrap().is_sorted(), "{times:?}");
    }
}
