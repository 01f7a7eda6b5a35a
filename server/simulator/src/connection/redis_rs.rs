//! Runs redis-rs on a simulated connection.

use super::Connection;
use redis::{ConnectionLike, Parser, RedisResult, Value};
use std::{fmt, io};

/// A [`Connection`] for the commands, pipelines and scripts of redis-rs. It needs the cargo feature `redis`.
///
/// ```
/// use dovetail_simulator::{RedisConnection, Simulation};
/// use redis::Commands;
/// use std::time::Duration;
///
/// let sim = Simulation::new(1);
/// let (server, app) = (sim.add_server(&[])?, sim.add_client("app")?);
/// let mut redis = RedisConnection::from(sim.connect(app, server, Some(Duration::from_secs(1)))?);
///
/// let () = redis.set_ex("session", "ann", 60)?;
/// let (first, second): (u32, u32) = redis::pipe().atomic().incr("n", 1).incr("n", 1).query(&mut redis)?;
/// assert_eq!((first, second), (1, 2));
/// assert!(redis::pipe().atomic().cmd("NONSENSE").exec(&mut redis).is_err());
///
/// sim.advance(Duration::from_secs(61))?;
/// assert_eq!(redis.get("session"), Ok(None::<String>));
///
/// sim.pause(server)?;
/// assert!(redis.get::<_, u32>("n").is_err_and(|error| error.is_timeout()));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// After an I/O error or a timeout, it is closed.
pub struct RedisConnection {
    connection: Connection,
    parser: Parser,
    is_open: bool,
}

impl From<Connection> for RedisConnection {
    fn from(connection: Connection) -> Self {
        Self {
            connection,
            parser: Parser::new(),
            is_open: true,
        }
    }
}

impl fmt::Debug for RedisConnection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.connection.fmt(out)
    }
}

impl RedisConnection {
    /// Sends commands, and reads `count` replies.
    fn exchange(&mut self, commands: &[u8], count: usize) -> RedisResult<Vec<Value>> {
        self.connection
            .send_all(commands)
            .map_err(io::Error::from)?;
        let mut replies = Vec::new();
        while replies.len() < count {
            let reply = self.parser.parse_value(&mut self.connection)?;
            if !matches!(reply, Value::Push { .. }) {
                replies.push(reply);
            }
        }
        Ok(replies)
    }
}

impl ConnectionLike for RedisConnection {
    fn req_packed_command(&mut self, command: &[u8]) -> RedisResult<Value> {
        let mut replies = self.req_packed_commands(command, 0, 1)?;
        Ok(replies.swap_remove(0))
    }

    fn req_packed_commands(
        &mut self,
        commands: &[u8],
        skipped: usize,
        count: usize,
    ) -> RedisResult<Vec<Value>> {
        let mut replies = self.exchange(commands, skipped + count).inspect_err(|_| {
            self.connection.close();
            self.is_open = false;
        })?;

        // The skipped replies are those to MULTI and to the queued commands.
        for reply in replies.drain(..skipped) {
            reply.extract_error()?;
        }
        Ok(replies)
    }

    fn get_db(&self) -> i64 {
        0
    }

    fn check_connection(&mut self) -> bool {
        redis::cmd("PING").exec(self).is_ok()
    }

    fn is_open(&self) -> bool {
        self.is_open
    }
}
