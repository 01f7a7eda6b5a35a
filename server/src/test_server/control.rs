//! The connection over which a [`TestServer`](super::TestServer) sends the test commands.

use crate::error::Error;
use dovetail_resp::{Protocol, Reply, ReplyBuf, Value, ValueReader};
use dovetail_seam::error::ErrorKind;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

/// A blocking connection, which is opened again if the test has closed it.
#[derive(Debug)]
pub(super) struct Control {
    address: SocketAddr,
    /// The value of `requirepass` at startup.
    password: Vec<u8>,
    stream: Option<TcpStream>,
}

impl Control {
    pub(super) const fn new(address: SocketAddr, password: Vec<u8>) -> Self {
        Self {
            address,
            password,
            stream: None,
        }
    }

    /// Sends a command, and returns its reply. An error reply is an error of the kind [`ErrorKind::Invalid`].
    pub(super) fn call(&mut self, args: &[&str]) -> Result<Value, Error> {
        match self.send(args) {
            Ok(Value::Error(text)) => Err(Error::invalid(String::from_utf8_lossy(&text))),
            Ok(reply) => Ok(reply),
            Err(why) => Err(Error::new(ErrorKind::Io, why.to_string()).with_source(why)),
        }
    }

    fn send(&mut self, args: &[&str]) -> io::Result<Value> {
        let mut stream = match self.stream.take() {
            Some(stream) if is_open(&stream)? => stream,
            _ => self.connect()?,
        };

        let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
        let reply = exchange(&mut stream, &args)?;
        self.stream = Some(stream);
        Ok(reply)
    }

    fn connect(&self) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect(self.address)?;
        if !self.password.is_empty() {
            // If the password has changed, the error of the command itself says so.
            exchange(&mut stream, &[b"AUTH", &self.password])?;
        }
        Ok(stream)
    }
}

/// Whether the server has kept the connection. CLIENT KILL or `timeout` may have closed it.
fn is_open(stream: &TcpStream) -> io::Result<bool> {
    stream.set_nonblocking(true)?;
    let peeked = stream.peek(&mut [0]);
    stream.set_nonblocking(false)?;
    Ok(peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock))
}

fn exchange(stream: &mut TcpStream, args: &[&[u8]]) -> io::Result<Value> {
    // A request has the same form as a reply with an array of strings.
    let mut request = ReplyBuf::new();
    let mut writer = Reply {
        buf: &mut request,
        protocol: Protocol::Resp2,
    };
    writer.bulks(args);
    stream.write_all(&request.to_vec())?;

    let mut reader = ValueReader::new(usize::MAX);
    let mut chunk = [0; 512];
    loop {
        if let Some(reply) = reader
            .pull()
            .map_err(|why| io::Error::other(format!("{why:?}")))?
        {
            return Ok(reply);
        }
        match stream.read(&mut chunk) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Ok(0) => return Err(io::Error::other("the server has closed the connection")),
            read => reader.push(&chunk[..read?]),
        }
    }
}
