//! The data: a few lists, in which each position has its own value. So the length of a list says what must be in it.

use std::sync::LazyLock;
use std::{array, fmt};

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::value::escape;
use dovetail_testkit::{Client, Value};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::server::Server;

const LISTS: usize = 3;
const VALUE_BYTES_MAX: usize = 40_000;

/// The length of each list.
pub(crate) type Lengths = [usize; LISTS];

fn key(list: usize) -> String {
    format!("list:{list}")
}

/// Text, binary data, or zeros that look like unwritten sectors; from a few bytes to many pages.
fn value(list: usize, position: usize) -> Vec<u8> {
    static FILLINGS: LazyLock<[Vec<u8>; 3]> = LazyLock::new(|| {
        let mut random = SmallRng::seed_from_u64(0);
        [b'a'..=b'z', 0..=u8::MAX, 0..=0].map(|bytes| {
            Vec::from_iter((0..2 * VALUE_BYTES_MAX).map(|_| random.random_range(bytes.clone())))
        })
    });

    let mut random = SmallRng::seed_from_u64((position * LISTS + list) as u64);
    let length_max = match random.random_range(0..100) {
        0..80 => 200,
        80..97 => 3000,
        _ => VALUE_BYTES_MAX,
    };
    let filling = match random.random_range(0..10) {
        0..6 => &FILLINGS[0],
        6..9 => &FILLINGS[1],
        _ => &FILLINGS[2],
    };
    let body =
        &filling[random.random_range(0..VALUE_BYTES_MAX)..][..random.random_range(0..length_max)];
    [
        format!("value {position} of list {list}:").as_bytes(),
        body,
        b".",
    ]
    .concat()
}

/// A client for each list.
pub(crate) struct Writers {
    clients: Vec<Client>,
    /// The lengths without the writes in flight.
    lengths: Lengths,
}

impl Writers {
    pub(crate) fn connect(server: &Server) -> Result<Self> {
        let clients: Result<_> = (0..LISTS).map(|_| server.client()).collect();
        Ok(Self {
            clients: clients?,
            lengths: lengths_on(server)?,
        })
    }

    pub(crate) fn lengths(&self) -> Lengths {
        self.lengths
    }

    /// Appends `count` values to each list, and reports each reply with the list and its new length. The clients overlap, so
    /// writes also arrive during an fsync.
    pub(crate) fn write(
        &mut self,
        count: usize,
        mut confirmed: impl FnMut(usize, usize),
    ) -> Result<()> {
        self.send_to_all()?;
        for remaining in (0..count).rev() {
            for list in 0..LISTS {
                let reply = self.clients[list].read()?;
                let length = self.lengths[list] + 1;
                ensure!(
                    reply.integer() == length.try_into().ok(),
                    "RPUSH of value {length}: {reply}"
                );
                self.lengths[list] = length;
                confirmed(list, length);
                if remaining > 0 {
                    self.send(list)?;
                }
            }
        }
        Ok(())
    }

    /// Sends one more write for each list, and does not wait for the replies.
    pub(crate) fn leave_writes_in_flight(mut self) -> Result<()> {
        self.send_to_all()
    }

    /// Waits until the server has closed the connections. A write that was left in flight can then no longer land behind
    /// those of later clients.
    pub(crate) fn disconnect(self) {
        for mut client in self.clients {
            // An error means that the connection is closed already.
            let _ignored = client
                .finish_sending()
                .and_then(|()| client.read_to_close());
        }
    }

    fn send_to_all(&mut self) -> Result<()> {
        (0..LISTS).try_for_each(|list| self.send(list))
    }

    fn send(&mut self, list: usize) -> Result<()> {
        let value = value(list, self.lengths[list]);
        self.clients[list].send(&[b"RPUSH", key(list).as_bytes(), &value])
    }
}

pub(crate) fn lengths_on(server: &Server) -> Result<Lengths> {
    let mut lengths = Lengths::default();
    for (list, length) in lengths.iter_mut().enumerate() {
        let reply = server.ask(&format!("LLEN {}", key(list)))?;
        *length = reply
            .integer()
            .context("LLEN replies with a number")?
            .try_into()?;
    }
    Ok(lengths)
}

/// All values of all lists.
pub(crate) struct Contents(Vec<Value>);

impl Contents {
    pub(crate) fn read(server: &Server) -> Result<Self> {
        let lists = (0..LISTS).map(|list| server.ask(&format!("LRANGE {} 0 -1", key(list))));
        Ok(Self(lists.collect::<Result<_>>()?))
    }

    /// Fails if a value is wrong, whether it was confirmed or not, or if a list is shorter than `promised`.
    pub(crate) fn check(&self, promised: Lengths) -> Result<()> {
        for (list, values) in self.0.iter().enumerate() {
            for (position, found) in values.elements().iter().enumerate() {
                let found = found.bytes().unwrap_or_default();
                ensure!(
                    found == value(list, position),
                    "value {position} of list {list} is wrong. It has {} bytes, and begins with {}",
                    found.len(),
                    escape(&found[..found.len().min(40)])
                );
            }
        }

        let found: Lengths = array::from_fn(|list| self.0[list].elements().len());
        let is_complete = (0..LISTS).all(|list| found[list] >= promised[list]);
        ensure!(is_complete, LostWrites { found, promised });
        Ok(())
    }
}

/// Fails unless `server` has the right values, and at least the `promised` ones.
pub(crate) fn check(server: &Server, promised: Lengths) -> Result<()> {
    let checked = Contents::read(server).and_then(|contents| contents.check(promised));
    checked.with_context(|| format!("the server's log ends with:\n{}", server.end_of_log()))
}

/// The error that the control must end with.
#[derive(Debug)]
pub(crate) struct LostWrites {
    found: Lengths,
    promised: Lengths,
}

impl fmt::Display for LostWrites {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { found, promised } = self;
        write!(
            out,
            "writes are lost: the lists have {found:?} values instead of {promised:?}"
        )
    }
}
