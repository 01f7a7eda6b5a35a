//! Stream sockets, TCP and unix: listen, accept, connect, receive, send, options.

use super::{Fd, checked, checked_len, file, socklen};
use dovetail_seam::poller::{Endpoint, SystemError};
use std::io::IoSlice;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, RawFd};
use std::path::Path;

/// Bytes of the largest socket address.
const ADDRESS_BYTES: usize = 128;
/// Bytes of a socket address before a unix path starts.
const PATH_OFFSET: usize = 2;
/// Highest keep-alive time that the kernel accepts, in seconds.
const KEEPALIVE_MAX: libc::c_int = 32_767;
/// Longest path of a unix socket, including its final zero byte.
const PATH_BYTES: usize = 108;

/// Which directions of a connection to shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Directions {
    /// Sending and receiving.
    Both,
    /// Sending only.
    Write,
}

/// A socket address in the kernel's form.
#[repr(C, align(8))]
#[derive(Clone, Copy)]
struct Address {
    bytes: [u8; ADDRESS_BYTES],
    len: libc::socklen_t,
}

impl Address {
    /// Room for an address that the kernel fills in.
    fn empty() -> Self {
        Self {
            bytes: [0; ADDRESS_BYTES],
            len: socklen::<[u8; ADDRESS_BYTES]>(),
        }
    }

    /// Encodes `endpoint`. Fails for a unix path that is too long or contains a zero byte.
    fn new(endpoint: &Endpoint) -> Result<Self, SystemError> {
        let mut address = Self::empty();
        match endpoint {
            Endpoint::Ip(SocketAddr::V4(v4)) => {
                address.put_family(libc::AF_INET);
                address.bytes[2..4].copy_from_slice(&v4.port().to_be_bytes());
                address.bytes[4..8].copy_from_slice(&v4.ip().octets());
                address.len = socklen::<libc::sockaddr_in>();
            }
            Endpoint::Ip(SocketAddr::V6(v6)) => {
                address.put_family(libc::AF_INET6);
                address.bytes[2..4].copy_from_slice(&v6.port().to_be_bytes());
                address.bytes[4..8].copy_from_slice(&v6.flowinfo().to_ne_bytes());
                address.bytes[8..24].copy_from_slice(&v6.ip().octets());
                address.bytes[24..28].copy_from_slice(&v6.scope_id().to_ne_bytes());
                address.len = socklen::<libc::sockaddr_in6>();
            }
            Endpoint::Unix(path) => {
                let path = path.as_bytes();
                if path.len() >= PATH_BYTES || path.contains(&0) {
                    return Err(SystemError::new("bind", libc::ENAMETOOLONG));
                }
                address.put_family(libc::AF_UNIX);
                address.bytes[PATH_OFFSET..PATH_OFFSET + path.len()].copy_from_slice(path);
                address.len = libc::socklen_t::try_from(PATH_OFFSET + path.len() + 1)
                    .expect("a unix address is short");
            }
        }
        Ok(address)
    }

    fn put_family(&mut self, family: libc::c_int) {
        let family = libc::sa_family_t::try_from(family).expect("families are small numbers");
        self.bytes[..2].copy_from_slice(&family.to_ne_bytes());
    }

    fn family(&self) -> libc::c_int {
        libc::c_int::from(u16::from_ne_bytes(self.array(0)))
    }

    fn array<const N: usize>(&self, at: usize) -> [u8; N] {
        let mut out = [0; N];
        out.copy_from_slice(&self.bytes[at..at + N]);
        out
    }

    fn endpoint(&self) -> Endpoint {
        let port = u16::from_be_bytes(self.array(2));
        match self.family() {
            libc::AF_INET => {
                let ip = Ipv4Addr::from(self.array::<4>(4));
                Endpoint::Ip(SocketAddr::V4(SocketAddrV4::new(ip, port)))
            }
            libc::AF_INET6 => {
                let flow = u32::from_ne_bytes(self.array(4));
                let ip = Ipv6Addr::from(self.array::<16>(8));
                let scope = u32::from_ne_bytes(self.array(24));
                Endpoint::Ip(SocketAddr::V6(SocketAddrV6::new(ip, port, flow, scope)))
            }
            _ => Endpoint::Unix(self.path()),
        }
    }

    fn path(&self) -> String {
        let end = usize::try_from(self.len).unwrap_or(0).min(ADDRESS_BYTES);
        let path = self.bytes.get(PATH_OFFSET..end).unwrap_or(&[]);
        let name = path.split(|byte| *byte == 0).next().unwrap_or_default();
        String::from_utf8_lossy(name).into_owned()
    }

    fn as_ptr(&self) -> *const libc::sockaddr {
        self.bytes.as_ptr().cast()
    }

    /// The pointers through which the kernel writes an address and its length.
    fn for_writing(&mut self) -> (*mut libc::sockaddr, *mut libc::socklen_t) {
        (self.bytes.as_mut_ptr().cast(), &raw mut self.len)
    }
}

/// An unconnected non-blocking socket of the family of `endpoint`.
fn open_for(endpoint: &Endpoint) -> Result<Fd, SystemError> {
    let family = match endpoint {
        Endpoint::Ip(SocketAddr::V4(_)) => libc::AF_INET,
        Endpoint::Ip(SocketAddr::V6(_)) => libc::AF_INET6,
        Endpoint::Unix(_) => libc::AF_UNIX,
    };
    let kind = libc::SOCK_STREAM | libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;
    // SAFETY: takes no pointers.
    let fd = checked("socket", unsafe { libc::socket(family, kind, 0) })?;
    // SAFETY: the descriptor has just been created, and no other value owns it.
    Ok(unsafe { Fd::from_raw_fd(fd) })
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
    let value = libc::c_int::from(sharing == Sharing::Shared);
    set_option(fd, libc::SOL_SOCKET, libc::SO_REUSEPORT, value)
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
    let fd = open_for(&Endpoint::Ip(addr))?;
    set_option(fd.as_fd(), libc::SOL_SOCKET, libc::SO_REUSEADDR, 1)?;
    set_sharing(fd.as_fd(), sharing)?;
    if addr.is_ipv6() {
        set_option(fd.as_fd(), libc::IPPROTO_IPV6, libc::IPV6_V6ONLY, 1)?;
    }
    bind(fd.as_fd(), &Endpoint::Ip(addr))?;
    listen(fd.as_fd(), backlog)?;
    Ok(fd)
}

/// A non-blocking unix socket listener at `path`. An existing file is replaced. `perm` are the permissions of
/// the socket file; with 0 the umask decides.
///
/// # Errors
/// When the socket cannot be bound to the path, or its permissions cannot be set.
pub fn listen_unix(path: &str, perm: u32, backlog: u32) -> Result<Fd, SystemError> {
    let endpoint = Endpoint::Unix(path.to_owned());
    let path = Path::new(path);
    let fd = open_for(&endpoint)?;
    Address::new(&endpoint)?;
    file::unlink_if_present(path)?;
    bind(fd.as_fd(), &endpoint)?;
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

fn bind(fd: BorrowedFd<'_>, endpoint: &Endpoint) -> Result<(), SystemError> {
    let address = Address::new(endpoint)?;
    // SAFETY: pointer and length describe `address`, which outlives the call.
    let done = unsafe { libc::bind(fd.as_raw_fd(), address.as_ptr(), address.len) };
    checked("bind", done).map(drop)
}

fn listen(fd: BorrowedFd<'_>, backlog: u32) -> Result<(), SystemError> {
    let backlog = libc::c_int::try_from(backlog).unwrap_or(libc::c_int::MAX);
    // SAFETY: takes no pointers.
    checked("listen", unsafe { libc::listen(fd.as_raw_fd(), backlog) }).map(drop)
}

/// Starts connecting to `peer`, from the local address `source` if that is possible. The socket becomes
/// writable when the attempt has succeeded or failed.
///
/// # Errors
/// When the attempt fails at once.
pub fn connect(peer: &Endpoint, source: Option<IpAddr>) -> Result<Fd, SystemError> {
    let fd = open_for(peer)?;
    if let (Endpoint::Ip(to), Some(from)) = (peer, source)
        && to.is_ipv4() == from.is_ipv4()
    {
        // As in Redis, if this host does not have the source address, connect from another address.
        let _ignored = bind(fd.as_fd(), &Endpoint::Ip(SocketAddr::new(from, 0)));
    }
    let address = Address::new(peer)?;
    // SAFETY: pointer and length describe `address`, which outlives the call.
    let done = unsafe { libc::connect(fd.as_raw_fd(), address.as_ptr(), address.len) };
    match checked("connect", done) {
        Err(fault) if fault.errno != libc::EINPROGRESS && fault.errno != libc::EINTR => Err(fault),
        _ => Ok(fd),
    }
}

/// Accepts one waiting client. Its socket is non-blocking and close-on-exec.
///
/// # Errors
/// `EAGAIN` when no client waits; see accept(2) for others.
pub fn accept(listener: BorrowedFd<'_>) -> Result<(Fd, Endpoint), SystemError> {
    let mut address = Address::empty();
    let (bytes, len) = address.for_writing();
    let flags = libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;
    // SAFETY: the pointers refer to a buffer and to its length; both outlive the call.
    let done = unsafe { libc::accept4(listener.as_raw_fd(), bytes, len, flags) };
    let fd = checked("accept", done)?;
    // SAFETY: the descriptor has just been created, and no other value owns it.
    Ok((unsafe { Fd::from_raw_fd(fd) }, address.endpoint()))
}

/// Takes ownership of a descriptor that a ring's accept request has created.
pub(super) fn adopt_accepted(fd: RawFd) -> Fd {
    // SAFETY: the kernel has just created the descriptor and returned it only once.
    unsafe { Fd::from_raw_fd(fd) }
}

/// The local address of a socket.
///
/// # Errors
/// Only when the descriptor is not a socket.
pub fn local(fd: BorrowedFd<'_>) -> Result<Endpoint, SystemError> {
    let mut address = Address::empty();
    let (bytes, len) = address.for_writing();
    // SAFETY: the pointers refer to a buffer and to its length; both outlive the call.
    let done = unsafe { libc::getsockname(fd.as_raw_fd(), bytes, len) };
    checked("getsockname", done)?;
    Ok(address.endpoint())
}

/// The address of the peer.
///
/// # Errors
/// When the socket is not connected (any more).
pub fn peer(fd: BorrowedFd<'_>) -> Result<Endpoint, SystemError> {
    let mut address = Address::empty();
    let (bytes, len) = address.for_writing();
    // SAFETY: the pointers refer to a buffer and to its length; both outlive the call.
    let done = unsafe { libc::getpeername(fd.as_raw_fd(), bytes, len) };
    checked("getpeername", done)?;
    Ok(address.endpoint())
}

/// Receives available bytes into `into`; 0 means that the peer has ended its stream.
///
/// # Errors
/// `EAGAIN` when no bytes are available; any other error means that the connection has failed.
#[inline]
pub fn recv(fd: BorrowedFd<'_>, into: &mut [u8]) -> Result<usize, SystemError> {
    let at = into.as_mut_ptr().cast();
    let len = into.len();
    // SAFETY: pointer and length describe `into`, which outlives the call.
    checked_len("recv", unsafe { libc::recv(fd.as_raw_fd(), at, len, 0) })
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
    let at = spare.as_mut_ptr().cast();
    // SAFETY: pointer and length lie within the vector's spare capacity.
    let got = checked_len("recv", unsafe { libc::recv(fd.as_raw_fd(), at, len, 0) })?;
    assert!(got <= len, "the kernel stays within the buffer");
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
    let at = bytes.as_ptr().cast();
    let len = bytes.len();
    // SAFETY: pointer and length describe `bytes`, which outlives the call.
    checked_len("send", unsafe {
        libc::send(fd.as_raw_fd(), at, len, libc::MSG_NOSIGNAL)
    })
}

/// Like [`send`], for several buffers in one call.
pub(crate) fn send_vectored(
    fd: BorrowedFd<'_>,
    pieces: &[IoSlice<'_>],
) -> Result<usize, SystemError> {
    // SAFETY: an all-zero message header is a valid one without address, data or control.
    let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
    // `IoSlice` has the layout of `iovec` by its documentation; the call does not write there.
    message.msg_iov = pieces.as_ptr().cast_mut().cast();
    set_piece_count(&mut message, pieces.len());
    let at = &raw const message;
    // SAFETY: the header and the pieces it points to outlive the call.
    checked_len("sendmsg", unsafe {
        libc::sendmsg(fd.as_raw_fd(), at, libc::MSG_NOSIGNAL)
    })
}

/// Sets how many pieces `message` has. The type of that field depends on the C library.
pub(super) fn set_piece_count(message: &mut libc::msghdr, count: usize) {
    message.msg_iovlen = u16::try_from(count).unwrap_or(u16::MAX).into();
}

/// Shuts a connection down, even if other processes hold the same socket.
///
/// # Errors
/// When the socket is not connected any more.
pub fn shutdown(fd: BorrowedFd<'_>, directions: Directions) -> Result<(), SystemError> {
    let how = match directions {
        Directions::Both => libc::SHUT_RDWR,
        Directions::Write => libc::SHUT_WR,
    };
    // SAFETY: takes no pointers.
    checked("shutdown", unsafe { libc::shutdown(fd.as_raw_fd(), how) }).map(drop)
}

/// Ends a connection, or stops a listener. Closing the descriptor would not do that while a child process or a request
/// of `io_uring` holds the same socket.
pub(crate) fn shut_down(fd: &Fd) {
    // This fails only if the socket is not connected any more.
    let _ = shutdown(fd.as_fd(), Directions::Both);
}

/// The result of the attempt to connect, once the socket is writable. Clears the socket's error (`SO_ERROR`).
pub(crate) fn connect_result(fd: BorrowedFd<'_>) -> Result<(), SystemError> {
    match get_option(fd, libc::SOL_SOCKET, libc::SO_ERROR)? {
        0 => Ok(()),
        errno => Err(SystemError::new("connect", errno)),
    }
}

/// Sends small replies at once instead of waiting for more data (`TCP_NODELAY`).
///
/// # Errors
/// When this is not a TCP socket.
pub fn set_nodelay(fd: BorrowedFd<'_>) -> Result<(), SystemError> {
    set_option(fd, libc::IPPROTO_TCP, libc::TCP_NODELAY, 1)
}

/// Enables keep-alive: after `idle_secs` without data, the kernel sends three probes, a third of that time
/// apart. With 0 it is disabled.
///
/// # Errors
/// When this is not a TCP socket.
pub(crate) fn set_keepalive(fd: BorrowedFd<'_>, idle_secs: u32) -> Result<(), SystemError> {
    if idle_secs == 0 {
        return set_option(fd, libc::SOL_SOCKET, libc::SO_KEEPALIVE, 0);
    }
    let idle =
        libc::c_int::try_from(idle_secs).map_or(KEEPALIVE_MAX, |idle| idle.min(KEEPALIVE_MAX));
    set_option(fd, libc::SOL_SOCKET, libc::SO_KEEPALIVE, 1)?;
    set_option(fd, libc::IPPROTO_TCP, libc::TCP_KEEPIDLE, idle)?;
    let interval = (idle / 3).max(1);
    set_option(fd, libc::IPPROTO_TCP, libc::TCP_KEEPINTVL, interval)?;
    set_option(fd, libc::IPPROTO_TCP, libc::TCP_KEEPCNT, 3)
}

/// Makes closing the socket reset the connection instead of ending it in order; for tests.
///
/// # Errors
/// When the descriptor is not a socket.
pub fn set_abort_on_close(fd: BorrowedFd<'_>) -> Result<(), SystemError> {
    let linger = libc::linger {
        l_onoff: 1,
        l_linger: 0,
    };
    set_option(fd, libc::SOL_SOCKET, libc::SO_LINGER, linger)
}

/// Reads one integer option.
///
/// # Errors
/// When the socket has no such option.
pub(crate) fn get_option(
    fd: BorrowedFd<'_>,
    level: libc::c_int,
    name: libc::c_int,
) -> Result<libc::c_int, SystemError> {
    let mut value: libc::c_int = 0;
    let mut len = socklen::<libc::c_int>();
    let at = (&raw mut value).cast();
    let fd = fd.as_raw_fd();
    // SAFETY: the pointers refer to an integer of `len` bytes and to `len`; both outlive the call.
    let done = unsafe { libc::getsockopt(fd, level, name, at, &raw mut len) };
    checked("getsockopt", done)?;
    Ok(value)
}

/// Sets an option. `value` must have the C type that the option takes.
fn set_option<T: Copy>(
    fd: BorrowedFd<'_>,
    level: libc::c_int,
    name: libc::c_int,
    value: T,
) -> Result<(), SystemError> {
    let at = (&raw const value).cast();
    let len = socklen::<T>();
    // SAFETY: pointer and length describe `value`, which outlives the call.
    let done = unsafe { libc::setsockopt(fd.as_raw_fd(), level, name, at, len) };
    checked("setsockopt", done).map(drop)
}

/// Duplicates a descriptor. The new one has the lowest free number from `least` on.
///
/// # Errors
/// When descriptors have run out.
pub fn duplicate(fd: BorrowedFd<'_>, least: RawFd) -> Result<Fd, SystemError> {
    // SAFETY: takes no pointers.
    let fd = unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_DUPFD_CLOEXEC, least) };
    let fd = checked("fcntl", fd)?;
    // SAFETY: the descriptor has just been created, and no other value owns it.
    Ok(unsafe { Fd::from_raw_fd(fd) })
}

#[cfg(test)]
mod tests {
    use super::*;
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
    fn addresses_are_decoded_as_they_were_encoded() {
        for text in ["127.0.0.1:6379", "[::1]:6379", "[fe80::1%7]:1"] {
            let Ok(addr) = text.parse::<SocketAddr>() else {
                continue;
            };
            let endpoint = Endpoint::Ip(addr);
            assert_eq!(Address::new(&endpoint).unwrap().endpoint(), endpoint);
        }
        let endpoint = Endpoint::Unix("/run/x.sock".to_owned());
        assert_eq!(Address::new(&endpoint).unwrap().endpoint(), endpoint);
        assert!(Address::new(&Endpoint::Unix("x".repeat(108))).is_err());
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
        let tcp = |name| get_option(fd.as_fd(), libc::IPPROTO_TCP, name).unwrap();
        assert_eq!(tcp(libc::TCP_NODELAY), 1);
        assert_eq!(tcp(libc::TCP_KEEPIDLE), 300);
        assert_eq!(tcp(libc::TCP_KEEPINTVL), 100);
        assert_eq!(
            get_option(fd.as_fd(), libc::SOL_SOCKET, libc::SO_KEEPALIVE).unwrap(),
            1
        );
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
