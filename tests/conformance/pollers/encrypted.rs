//! The environment in which pollers serve encrypted connections: the cases see the plain bytes.

use crate::pollers::environment::{
    Environment, KernelSockets, Peer, ReadResult, SocketPoller, ThreadedSockets, tcp_listen_socket,
};
use dovetail_backends::poller::due::Due;
use dovetail_backends::poller::{ListenSocket, Sockets};
use dovetail_backends::sys::socket;
use dovetail_backends::tls::{Credentials, Peer as TlsEnd, TlsHost};
use dovetail_base::{ConnId, ListenerId, Micros};
use dovetail_config::{Text, Tls as Settings};
use dovetail_seam::poller::{Endpoint, OpenOptions, PeerName, Poller as _, SystemError, Target};
use dovetail_tests::certificates::Certificates;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use std::io::{ErrorKind, Read, Write};
use std::marker::PhantomData;
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

/// The certificates of all cases.
fn certificates() -> &'static Certificates {
    static CERTIFICATES: OnceLock<Certificates> = OnceLock::new();
    CERTIFICATES.get_or_init(|| Certificates::new().unwrap())
}

/// Gives the poller its certificates.
pub(crate) struct TestHost {
    credentials: Arc<Credentials>,
    handshake_max: Micros,
    pub(crate) handshakes_max: usize,
    pub(crate) failures: Mutex<Vec<SystemError>>,
}

impl TestHost {
    pub(crate) fn new(handshake_max: Micros) -> Arc<Self> {
        let text = |file| Text::from(certificates().text(file).as_str());
        let settings = Settings {
            tls_port: 1,
            tls_cert_file: text("server.crt"),
            tls_key_file: text("server.key"),
            tls_ca_cert_file: text("ca.crt"),
            ..Settings::default()
        };
        Arc::new(Self {
            credentials: Arc::new(Credentials::load(&settings).unwrap()),
            handshake_max,
            handshakes_max: 1000,
            failures: Mutex::default(),
        })
    }
}

impl TlsHost for TestHost {
    fn credentials(&self) -> Option<Arc<Credentials>> {
        Some(Arc::clone(&self.credentials))
    }

    fn on_failed(&self, _peer: &TlsEnd, error: SystemError) {
        self.failures.lock().unwrap().push(error);
    }

    fn handshake_max(&self) -> Micros {
        self.handshake_max
    }

    fn handshakes_max(&self) -> usize {
        self.handshakes_max
    }
}

/// Opens an encrypting poller.
pub(crate) fn open<P: SocketPoller>(host: &Arc<TestHost>) -> P {
    assert!(P::LAYERS.tls);
    let mut poller = P::open(OpenOptions::expecting(16)).unwrap();
    let sockets = Sockets::new().unwrap();
    let sockets = sockets.with_tls(Arc::<TestHost>::clone(host));
    poller.adopt(sockets).unwrap();
    poller
}

/// Real sockets with one of the pollers that encrypt.
pub type TlsSockets<P> = Encrypted<KernelSockets<P>>;
/// Like [`TlsSockets`], for a poller with threads.
pub type ThreadedTlsSockets<P, const THREADS: u32 = 4> = Encrypted<ThreadedSockets<P, THREADS>>;

/// The environment `S`, with TLS on all connections.
#[derive(Debug)]
pub struct Encrypted<S>(PhantomData<S>);

impl<S: Environment<P: SocketPoller>> Environment for Encrypted<S> {
    /// Encryption is slow in a test build.
    const SOAK_SEEDS: u64 = 1;
    type P = S::P;
    type Peer = TlsPeer;

    fn new() -> Self {
        Self(PhantomData)
    }

    fn open(&mut self) -> S::P {
        let mut poller = open(&TestHost::new(Micros::from_secs(100)));
        Self::configure(&mut poller);
        poller
    }

    fn configure(poller: &mut S::P) {
        S::configure(poller);
    }

    fn listen(&mut self) -> (ListenSocket, Endpoint) {
        tcp_listen_socket("127.0.0.1:0")
    }

    fn listener(number: u32) -> ListenerId {
        ListenerId::tls_clients(number)
    }

    fn connect(&mut self, to: &Endpoint) -> Option<TlsPeer> {
        let Endpoint::Ip(address) = to else {
            return None;
        };
        let line = TcpStream::connect(address).ok()?;
        line.set_nodelay(true).unwrap();
        let config = certificates().client(Some("client")).unwrap();
        Some(TlsPeer::new(line, config))
    }

    fn connect_from(poller: &mut S::P, to: &Endpoint) -> Result<ConnId, SystemError> {
        poller.connect(Target {
            peer: to,
            tls_host: Some(&PeerName::Given("localhost".to_owned())),
        })
    }

    fn due(poller: &mut S::P) -> Vec<Due> {
        S::due(poller)
    }
}

/// A peer that uses TLS. Its handshake runs in a thread, because the poller runs in the one of the test.
#[derive(Debug)]
pub struct TlsPeer {
    line: TcpStream,
    handshake: Option<JoinHandle<ClientConnection>>,
    tls: Option<ClientConnection>,
    /// Writes what the kernel did not take at once. Until then `write` takes nothing.
    writer: Option<JoinHandle<()>>,
    is_gone: Arc<AtomicBool>,
    is_at_end: bool,
}

impl TlsPeer {
    fn new(line: TcpStream, config: Arc<ClientConfig>) -> Self {
        let mut handshake_line = line.try_clone().unwrap();
        let handshake = std::thread::spawn(move || {
            let host = ServerName::try_from("localhost").unwrap();
            let mut tls = ClientConnection::new(config, host).unwrap();
            while tls.is_handshaking() {
                // An error means that the case closes the connection at once.
                if tls.complete_io(&mut handshake_line).is_err() {
                    break;
                }
            }
            tls
        });
        Self {
            line,
            handshake: Some(handshake),
            tls: None,
            writer: None,
            is_gone: Arc::default(),
            is_at_end: false,
        }
    }

    /// Waits for the end of the handshake, which the poller has reported already.
    fn tls(&mut self) -> &mut ClientConnection {
        if let Some(handshake) = self.handshake.take() {
            self.tls = Some(handshake.join().unwrap());
            self.line.set_nonblocking(true).unwrap();
        }
        self.tls.as_mut().unwrap()
    }

    /// Whether the kernel has taken everything that was encrypted so far.
    fn is_flushed(&self) -> bool {
        self.writer.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Sends what is encrypted. With `Ending::Finishes` the peer sends nothing after that.
    fn flush(&mut self, ending: Ending) {
        let mut records = Vec::new();
        let tls = self.tls();
        while tls.wants_write() {
            tls.write_tls(&mut records).unwrap();
        }
        let sent = self.line.write(&records).unwrap_or(0);
        records.drain(..sent);
        let mut line = self.line.try_clone().unwrap();
        let is_gone = Arc::clone(&self.is_gone);
        let has_rest = !records.is_empty();
        let mut send_rest = move || {
            let mut rest = records.as_slice();
            while !rest.is_empty() && !is_gone.load(Ordering::Relaxed) {
                match line.write(rest) {
                    Ok(sent) => rest = &rest[sent..],
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        std::thread::sleep(Duration::from_millis(1));
                    }
                    Err(_) => return,
                }
            }
            if ending == Ending::Finishes {
                let _closed_already = line.shutdown(Shutdown::Write);
            }
        };
        if has_rest {
            self.writer = Some(std::thread::spawn(send_rest));
        } else {
            send_rest();
        }
    }
}

/// Whether the peer closes its sending direction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Continues,
    Finishes,
}

impl Drop for TlsPeer {
    fn drop(&mut self) {
        self.is_gone.store(true, Ordering::Relaxed);
    }
}

impl Peer for TlsPeer {
    fn write(&mut self, bytes: &[u8]) -> usize {
        let mut written = 0;
        while written < bytes.len() && self.is_flushed() {
            written += self.tls().writer().write(&bytes[written..]).unwrap_or(0);
            self.flush(Ending::Continues);
        }
        written
    }

    fn read(&mut self, into: &mut Vec<u8>) -> ReadResult {
        let mut chunk = vec![0; 64 * 1024];
        loop {
            match self.tls().reader().read(&mut chunk) {
                Ok(0) => return ReadResult::End,
                Ok(len) => {
                    into.extend_from_slice(&chunk[..len]);
                    return ReadResult::Bytes(len);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock && !self.is_at_end => {}
                Err(_) => return ReadResult::End,
            }
            let mut line = &self.line;
            let Some(tls) = &mut self.tls else {
                return ReadResult::End;
            };
            match tls.read_tls(&mut line) {
                Ok(0) => self.is_at_end = true,
                Ok(_) => self.is_at_end = tls.process_new_packets().is_err(),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return ReadResult::Nothing,
                Err(_) => self.is_at_end = true,
            }
        }
    }

    fn finish(&mut self) {
        self.tls().send_close_notify();
        self.flush(Ending::Finishes);
    }

    fn reset(self) {
        // Closing a TCP socket without lingering sends a reset.
        socket::set_abort_on_close(self.line.as_fd()).unwrap();
    }
}
