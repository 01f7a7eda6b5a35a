//! A server for the tests of loads: it answers every command with OK, and keeps the commands.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread::{self, JoinHandle};

use dovetail_testkit::Value;

use super::client::texts;

#[derive(Debug)]
pub(super) struct TestServer {
    pub(super) addr: SocketAddr,
    thread: JoinHandle<Vec<Vec<String>>>,
}

impl TestServer {
    /// Serves this many connections. Before each reply it calls `before_reply` with the number of the connection's
    /// earlier commands.
    pub(super) fn start(connections: usize, before_reply: fn(usize)) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let addr = listener.local_addr().expect("a bound socket");
        let thread = thread::spawn(move || {
            let streams = listener.incoming().take(connections).flatten();
            let serving = streams.map(|stream| thread::spawn(move || serve(stream, before_reply)));
            let threads = Vec::from_iter(serving).into_iter();
            threads
                .map(|thread| thread.join().expect("no panic"))
                .collect()
        });
        Self { addr, thread }
    }

    /// Waits until all connections are closed. Returns the commands of each, sorted by connection.
    pub(super) fn commands(self) -> Vec<Vec<String>> {
        let mut commands = self.thread.join().expect("no panic");
        commands.sort();
        commands
    }
}

fn serve(mut stream: TcpStream, before_reply: fn(usize)) -> Vec<String> {
    let mut commands = Vec::new();
    let mut input = Vec::new();
    let mut chunk = [0; 4096];
    while let Ok(count @ 1..) = stream.read(&mut chunk) {
        input.extend_from_slice(&chunk[..count]);
        while let Some((command, length)) = Value::decode(&input).expect("a valid command") {
            input.drain(..length);
            before_reply(commands.len());
            commands.push(texts(&command).join(" "));
            stream.write_all(b"+OK\r\n").expect("an open connection");
        }
    }
    commands
}
