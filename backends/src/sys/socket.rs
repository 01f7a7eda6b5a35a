//! Stream sockets, TCP and unix: listen, accept, connect, receive, send, options.

pub use super::native::{SYSLOG_SOCKET, abstract_address, backlog_limit, limit_unsent};
pub use super::os::timestamps::{enable_timestamps, last_arrival, take_departure};

use super::native::SEND_FLAGS;
use super::os::fd::open_socket as open;
use super::{Fd, failed, file, os};
use dovetail_seam::poller::{Endpoint, SystemError};
use rustix::io::Errno;
use rustix::net::{
    self, AddressFamily, RecvFlags, SendAncillaryBuffer, Shutdown, SocketAddrAny, SocketAddrUnix,
    sockopt,
};
use std::io::IoSlice;
use std::mem::offset_of;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, RawFd};
use std::path::Path;
use std::time::Duration;

/// Highest keep-alive time that the kernel accepts, in seconds.
const KEEPALIVE_MAX: u32 = 32_767;
/// Longest path of a unix socket, including its final zero byte: 108 on Linux, 104 on macOS.
const PATH_BYTES: usize = size_of::<libc::sockaddr_un>() - offset_of!(libc::sockaddr_un, sun_path);

/// The kernel's form of `endpoint`. Fails for a unix path that is too long or contains a zero byte.
fn address_of(endpoint: &Endpoint) -> Result<SocketAddrAny, SystemError> {
    let address = match endpoint {
        Endpoint::Ip(address) => Ok((*address).into()),
        Endpoint::Unix(path) if path.len() >= PATH_BYTES => Err(Errno::NAMETOOLONG),
        Endpoint::Unix(path) => SocketAddrUnix::new(path.as_str()).map(Into::into),
    };
    address.map_err(failed("bind"))
}

/// Converts the address of a peer. The path of a unix socket is not read: `rustix` panics at one of 108 bytes, and
/// the client chooses it.
fn peer_endpoint(address: Option<SocketAddrAny>) -> Endpoint {
    let address = address.and_then(|address| SocketAddr::try_from(address).ok());
    address.map_or(Endpoint::Unix(String::new()), Endpoint::Ip)
}

/// Whether other sockets of the same user may listen on the same address (`SO_REUSEPORT`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// No other socket may listen on the address.
    Exclusive,
    /// Other sockets that also set `SO_REUSEPORT` may listen on the address.
    Shared,
}

/// Sets whether a listener shares its address. Sockets that share it already are not affected.
///
/// # Errors
/// When the descriptor is no TCP socket.
pub fn set_sharing(fd: BorrowedFd<'_>, sharing: Sharing) -> Result<(), SystemError> {
    sockopt::set_socket_reuseport(fd, sharing == Sharing::Shared).map_err(failed("setsockopt"))
}

/// A non-blocking TCP listener on `addr`. An IPv6 listener does not accept IPv4 clients.
///
/// # Errors
/// When the address is in use or does not exist here.
pub fn listen_tcp(addr: SocketAddr, backlog: u32) -> Result<Fd, SystemError> {
    listen_tcp_with(addr, backlog, Sharing::Exclusive)
}

/// Like [`listen_tcp`], but with [`Sharing::Shared`] also on an address that other listeners share.
///
/// # Errors
/// Those of [`listen_tcp`].
pub fn listen_tcp_with(
    addr: SocketAddr,
    backlog: u32,
    sharing: Sharing,
) -> Result<Fd, SystemError> {
    let address = SocketAddrAny::from(addr);
    let fd = open(address.address_family())?;
    sockopt::set_socket_reuseaddr(&fd, true).map_err(failed("setsockopt"))?;
    set_sharing(fd.as_fd(), sharing)?;
    // A connection inherits this when it arrives, which can be before a poller has the listener.
    set_nodelay(fd.as_fd())?;
    if addr.is_ipv6() {
        sockopt::set_ipv6_v6only(&fd, true).map_err(failed("setsockopt"))?;
    }
    net::bind(&fd, &address).map_err(failed("bind"))?;
    listen(fd.as_fd(), backlog)?;
    Ok(fd)
}

/// A non-blocking unix socket listener at `path`. An existing file is replaced. `perm` are the permissions of
/// the socket file; with 0 the umask decides.
///
/// # Errors
/// When the socket cannot be bound to the path, or its permissions cannot be set.
pub fn listen_unix(path: &str, perm: u32, backlog: u32) -> Result<Fd, SystemError> {
    let address = address_of(&Endpoint::Unix(path.to_owned()))?;
    let path = Path::new(path);
    let fd = open(AddressFamily::UNIX)?;
    file::unlink_if_present(path)?;
    net::bind(&fd, &address).map_err(failed("bind"))?;
    let is_open = match perm {
        0 => Ok(()),
        _ => file::chmod(path, perm),
    };
    if let Err(fault) = is_open.and_then(|()| listen(fd.as_fd(), backlog)) {
        // Remove the socket file. Ignore a failure to do so, and report the original error.
        let _ignored = file::unlink(path);
        return Err(fault);
    }
    Ok(fd)
}

fn listen(fd: BorrowedFd<'_>, backlog: u32) -> Result<(), SystemError> {
    net::listen(fd, i32::try_from(backlog).unwrap_or(i32::MAX)).map_err(failed("listen"))
}

/// Starts connecting to `peer`, from the local address `source` if that is possible. The socket becomes
/// writable when the attempt has succeeded or failed.
///
/// # Errors
/// When the attempt fails at once.
pub fn connect(peer: &Endpoint, source: Option<IpAddr>) -> Result<Fd, SystemError> {
    let address = address_of(peer)?;
    let fd = open(address.address_family())?;
    if let (Endpoint::Ip(to), Some(from)) = (peer, source)
        && to.is_ipv4() == from.is_ipv4()
    {
        // As in Redis, if this host does not have the source address, connect from another address.
        let _ignored = net::bind(&fd, &SocketAddr::new(from, 0));
    }
    match net::connect(&fd, &address) {
        Ok(()) | Err(Errno::INPROGRESS | Errno::INTR) => Ok(fd),
        Err(errno) => Err(failed("connect")(errno)),
    }
}

/// Accepts one waiting client. Its socket is non-blocking and close-on-exec.
///
/// # Errors
/// `EAGAIN` when no client waits; see accept(2) for others.
pub fn accept(listener: BorrowedFd<'_>) -> Result<(Fd, Endpoint), SystemError> {
    let (fd, address) = os::fd::accept(listener)?;
    Ok((fd, peer_endpoint(address)))
}

/// The local address of a socket.
///
/// # Errors
/// Only when the descriptor is not a socket.
pub fn local(fd: BorrowedFd<'_>) -> Result<Endpoint, SystemError> {
    let address = net::getsockname(fd).map_err(failed("getsockname"))?;
    if let Ok(address) = SocketAddr::try_from(address.clone()) {
        return Ok(Endpoint::Ip(address));
    }
    let address = SocketAddrUnix::try_from(address).map_err(failed("getsockname"))?;
    let path = String::from_utf8_lossy(address.path_bytes().unwrap_or_default());
    // `rustix` keeps the final zero byte of a path of 107 bytes.
    Ok(Endpoint::Unix(path.trim_end_matches('\0').to_owned()))
}

/// The address of the peer. That of a unix socket is empty.
///
/// # Errors
/// When the socket is not connected (any more).
pub fn peer(fd: BorrowedFd<'_>) -> Result<Endpoint, SystemError> {
    net::getpeername(fd)
        .map(peer_endpoint)
        .map_err(failed("getpeername"))
}

/// Receives available bytes into `into`; 0 means that the peer has ended its stream.
///
/// # Errors
/// `EAGAIN` when no bytes are available; any other error means that the connection has failed.
#[inline]
pub fn recv(fd: BorrowedFd<'_>, into: &mut [u8]) -> Result<usize, SystemError> {
    let (got, _) = net::recv(fd, into, RecvFlags::empty()).map_err(failed("recv"))?;
    Ok(got)
}

/// Receives at most `most` bytes and appends them to `into`, without growing its allocation; 0 means that the
/// peer has ended its stream.
///
/// # Panics
/// When `into` has no spare capacity or `most` is 0: the result 0 would be ambiguous.
pub(crate) fn recv_behind(
    fd: BorrowedFd<'_>,
    into: &mut Vec<u8>,
    most: usize,
) -> Result<usize, SystemError> {
    let spare = into.spare_capacity_mut();
    let len = spare.len().min(most);
    assert!(len > 0, "nothing can be received into a full buffer");
    let ((written, _), _) =
        net::recv(fd, &mut spare[..len], RecvFlags::empty()).map_err(failed("recv"))?;
    let got = written.len();
    // SAFETY: the kernel has just written `got` bytes after the old length.
    unsafe { into.set_len(into.len() + got) };
    Ok(got)
}

/// Sends as many bytes as the kernel accepts now, and returns their number.
///
/// # Errors
/// `EAGAIN` when the kernel accepts none; any other error means that the connection has failed.
#[inline]
pub fn send(fd: BorrowedFd<'_>, bytes: &[u8]) -> Result<usize, SystemError> {
    net::send(fd, bytes, SEND_FLAGS).map_err(failed("send"))
}

/// Like [`send`], for several buffers in one call.
pub(crate) fn send_vectored(
    fd: BorrowedFd<'_>,
    pieces: &[IoSlice<'_>],
) -> Result<usize, SystemError> {
    let mut no_control = SendAncillaryBuffer::default();
    net::sendmsg(fd, pieces, &mut no_control, SEND_FLAGS).map_err(failed("sendmsg"))
}

/// Ends a connection, or stops a listener. Closing the descriptor would not do that while a child process or a request
/// of `io_uring` holds the same socket. On macOS, a listener stops only when its last descriptor is closed.
pub fn shut_down(fd: &Fd) {
    // This fails only if the socket is not connected.
    let _ = net::shutdown(fd, Shutdown::Both);
}

/// The result of the attempt to connect, once the socket is writable. Clears the socket's error (`SO_ERROR`).
pub(crate) fn connect_result(fd: BorrowedFd<'_>) -> Result<(), SystemError> {
    let result = sockopt::socket_error(fd).map_err(failed("getsockopt"))?;
    result.map_err(failed("connect"))
}

/// Sends small replies at once instead of waiting for more data (`TCP_NODELAY`).
///
/// # Errors
/// When this is not a TCP socket.
pub fn set_nodelay(fd: BorrowedFd<'_>) -> Result<(), SystemError> {
    sockopt::set_tcp_nodelay(fd, true).map_err(failed("setsockopt"))
}

/// Enables keep-alive: after `idle_secs` without data, the kernel sends three probes, a third of that time
/// apart. With 0 it is disabled.
///
/// # Errors
/// When this is not a TCP socket.
pub(crate) fn set_keepalive(fd: BorrowedFd<'_>, idle_secs: u32) -> Result<(), SystemError> {
    let refused = failed("setsockopt");
    sockopt::set_socket_keepalive(fd, idle_secs > 0).map_err(&refused)?;
    if idle_secs == 0 {
        return Ok(());
    }
    let idle = u64::from(idle_secs.min(KEEPALIVE_MAX));
    sockopt::set_tcp_keepidle(fd, Duration::from_secs(idle)).map_err(&refused)?;
    let interval = Duration::from_secs((idle / 3).max(1));
    sockopt::set_tcp_keepintvl(fd, interval).map_err(&refused)?;
    sockopt::set_tcp_keepcnt(fd, 3).map_err(refused)
}

/// Makes closing the socket reset the connection instead of ending it in order; for tests.
///
/// # Errors
/// When the descriptor is not a socket.
pub fn set_abort_on_close(fd: BorrowedFd<'_>) -> Result<(), SystemError> {
    sockopt::set_socket_linger(fd, Some(Duration::ZERO)).map_err(failed("setsockopt"))
}

/// Duplicates a descriptor. The new one has the lowest free number from `least` on.
///
/// # Errors
/// When descriptors have run out.
pub fn duplicate(fd: BorrowedFd<'_>, least: RawFd) -> Result<Fd, SystemError> {
    rustix::io::fcntl_dupfd_cloexec(fd, least).map_err(failed("fcntl"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::io::{FdFlags, fcntl_getfd};
    use std::io::{Read, Write};

    fn any_port(ip: &str) -> SocketAddr {
        format!("{ip}:0").parse().unwrap()
    }

    fn accepted(listener: &Fd) -> (Fd, Endpoint) {
        loop {
            match accept(listener.as_fd()) {
                Ok(found) => return found,
                Err(fault) => assert!(crate::sys::would_block(fault), "{fault}"),
            }
        }
    }

    #[test]
    fn the_very_first_client_gets_its_replies_without_delay() {
        let listener = listen_tcp(any_port("127.0.0.1"), 1).unwrap();
        let address = SocketAddr::try_from(net::getsockname(&listener).unwrap()).unwrap();
        let _client = std::net::TcpStream::connect(address).unwrap();
        assert!(sockopt::tcp_nodelay(accepted(&listener).0).unwrap());
    }

    #[test]
    fn unix_client_with_the_longest_path_is_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let prefix = folder.path().join("socket-");
        let prefix = prefix.to_str().unwrap();
        let longest = format!("{prefix:x<PATH_BYTES$}");
        let refusal = listen_unix(&longest, 0, 8).unwrap_err();
        assert_eq!(refusal.errno, libc::ENAMETOOLONG);
        let path = &longest[..PATH_BYTES - 1];
        let listener = listen_unix(path, 0, 8).unwrap();
        let client = open(AddressFamily::UNIX).unwrap();
        net::bind(&client, &SocketAddrUnix::new(longest.as_str()).unwrap()).unwrap();
        net::connect(&client, &SocketAddrUnix::new(path).unwrap()).unwrap();
        let (fd, from) = accepted(&listener);
        assert_eq!(from, Endpoint::Unix(String::new()));
        assert_eq!(peer(fd.as_fd()), Ok(from));
        assert_eq!(local(fd.as_fd()), Ok(Endpoint::Unix(path.to_owned())));
    }

    #[test]
    fn accepted_sockets_inherit_the_listeners_options() {
        let listener = listen_tcp(any_port("127.0.0.1"), 8).unwrap();
        set_nodelay(listener.as_fd()).unwrap();
        set_keepalive(listener.as_fd(), 300).unwrap();
        let Endpoint::Ip(addr) = local(listener.as_fd()).unwrap() else {
            panic!("an ip listener")
        };
        let client = std::net::TcpStream::connect(addr).unwrap();
        let (fd, from) = accepted(&listener);
        assert_eq!(from, Endpoint::Ip(client.local_addr().unwrap()));
        assert_eq!(recv(fd.as_fd(), &mut [0]).unwrap_err().errno, libc::EAGAIN);
        assert_eq!(fcntl_getfd(&fd), Ok(FdFlags::CLOEXEC));
        assert_eq!(sockopt::tcp_nodelay(&fd), Ok(true));
        assert_eq!(sockopt::socket_keepalive(&fd), Ok(true));
        assert_eq!(sockopt::tcp_keepidle(&fd), Ok(Duration::from_secs(300)));
        assert_eq!(sockopt::tcp_keepintvl(&fd), Ok(Duration::from_secs(100)));
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    fn limit_of_a_listener_keeps_output_out_of_the_socket_until_it_is_lifted() {
        let listener = listen_tcp(any_port("127.0.0.1"), 8).unwrap();
        // Otherwise the kernel would choose the size of the buffers by the speed of the connection.
        sockopt::set_socket_send_buffer_size(&listener, 200_000).unwrap();
        limit_unsent(listener.as_fd(), Some(1000));
        let address = SocketAddr::try_from(net::getsockname(&listener).unwrap()).unwrap();
        let client = open(AddressFamily::INET).unwrap();
        sockopt::set_socket_recv_buffer_size(&client, 4096).unwrap();
        assert!(matches!(
            net::connect(&client, &address),
            Ok(()) | Err(Errno::INPROGRESS)
        ));
        let (fd, _) = accepted(&listener);
        let fill = || std::iter::from_fn(|| send(fd.as_fd(), &[0; 1000]).ok()).sum::<usize>();

        let limited = fill();
        assert!(limited < 100_000, "{limited} bytes");
        limit_unsent(fd.as_fd(), None);
        let unlimited = limited + fill();
        assert!(unlimited > 100_000, "{unlimited} bytes");
    }

    #[test]
    fn bytes_are_sent_in_both_directions() {
        let listener = listen_tcp(any_port("127.0.0.1"), 8).unwrap();
        let Endpoint::Ip(addr) = local(listener.as_fd()).unwrap() else {
            panic!("an ip listener")
        };
        let mut client = std::net::TcpStream::connect(addr).unwrap();
        let (fd, _) = accepted(&listener);
        client.write_all(b"hello").unwrap();
        let mut got = Vec::with_capacity(16);
        while got.len() < 5 {
            let most = 5 - got.len();
            match recv_behind(fd.as_fd(), &mut got, most) {
                Ok(_) => {}
                Err(fault) => assert!(crate::sys::would_block(fault)),
            }
        }
        assert_eq!(got, b"hello");
        let pieces = [IoSlice::new(b"wo"), IoSlice::new(b"rld")];
        assert_eq!(send_vectored(fd.as_fd(), &pieces).unwrap(), 5);
        let mut back = [0; 5];
        client.read_exact(&mut back).unwrap();
        assert_eq!(&back, b"world");
    }
}
