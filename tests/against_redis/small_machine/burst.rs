//! A burst: one of the [`commands`](crate::commands), sent for many keys as soon as a snapshot has begun.
//!
//! The last digit of a key decides whether it is hit. So these keys are spread over all pages of memory, and a pattern finds them.
//! The other keys get the small writes, and are checked afterwards.

use std::borrow::Cow;
use std::time::Duration;

use crate::commands::{Command, Kind};
use crate::shape::{Pipeline, STRIDE, Shape, Words, key, other_key, push_in_batches};

/// A saturating client repeats at most so many different writes.
const SATURATING_WRITES_MAX: usize = 40_000;

/// A TTL must outlast the script that sets it, for which this leaves ample time.
const TTL_MIN: Duration = Duration::from_millis(200);
const TTL_PER_KEY: Duration = Duration::from_micros(10);

/// The Lua function that sends the requests in `ARGV` for one key.
const WRITE: &str = "
    local function write(key)
        local words = {}
        for _, word in ipairs(ARGV) do
            if word == ';' then
                redis.call(unpack(words))
                words = {}
            else
                words[#words + 1] = word == '%key' and key or word == '%copy' and 'copy:' .. key or word
            end
        end
        redis.call(unpack(words))
    end";

/// How the requests reach the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    Pipelines,
    /// One request names all keys.
    OneRequest,
    Transaction,
    /// A script finds the keys with `KEYS`.
    Keys,
    /// A script finds the keys with `SCAN`.
    Scan,
    /// A script computes the names of the keys.
    Names,
    /// Pipelines follow each other without a pause, until the operation ends.
    Saturating,
}

pub(crate) const WAYS: [(&str, Way); 7] = [
    ("in-pipelines", Way::Pipelines),
    ("in-one-request", Way::OneRequest),
    ("in-a-transaction", Way::Transaction),
    ("by-keys", Way::Keys),
    ("by-scan", Way::Scan),
    ("by-names", Way::Names),
    ("saturating", Way::Saturating),
];

/// The last digits of the keys that are hit.
pub(crate) const SHARES: [(&str, &str); 2] = [("most-keys", "123456789"), ("some-keys", "369")];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Burst {
    pub(crate) command: Command,
    pub(crate) way: Way,
    pub(crate) digits: &'static str,
    pub(crate) shape: Shape,
}

/// The encoded requests of a burst.
#[derive(Default)]
pub(crate) struct Requests {
    /// They are sent just before the operation.
    pub(crate) before: Vec<Pipeline>,
    pub(crate) during: Vec<Pipeline>,
}

/// A key that is hit.
struct Target {
    key: String,
    /// The value whose elements the requests name.
    value: usize,
}

impl Burst {
    pub(crate) fn makes_sense(self) -> bool {
        let suits_way = match self.way {
            Way::Pipelines => true,
            Way::OneRequest => matches!(self.command.name, "DEL" | "UNLINK"),
            Way::Saturating => self.command.kind == Kind::Repeats,
            _ => self.command.kind != Kind::Expires,
        };
        suits_way && self.command.applies_to(self.shape.of) && self.targets().next().is_some()
    }

    /// Whether it hits the value or the other key with this number.
    pub(crate) fn hits(self, number: usize) -> bool {
        self.digits.as_bytes().contains(&b"0123456789"[number % 10])
    }

    /// The number of small strings beside the values, if the command applies to them too.
    pub(crate) fn other_keys(self) -> usize {
        if self.command.applies_to_any_type() {
            self.shape.amount.other_keys
        } else {
            0
        }
    }

    /// A key that must be gone in the end.
    pub(crate) fn removed_key(self) -> Option<String> {
        let removes = matches!(self.command.kind, Kind::Removes | Kind::Expires);
        let last = self.targets().next_back().filter(|_| removes)?;
        Some(last.key)
    }

    /// The time from the first request until the keys expire, if that is what the burst consists of.
    pub(crate) fn ttl(self) -> Option<Duration> {
        let keys = u32::try_from(self.shape.values + self.other_keys()).ok()?;
        (self.command.kind == Kind::Expires).then(|| TTL_MIN + TTL_PER_KEY * keys)
    }

    fn targets(self) -> impl DoubleEndedIterator<Item = Target> {
        let hit = |count| (0..count).filter(move |number| self.hits(*number));
        let values = hit(self.shape.values).map(|value| Target {
            key: key(value),
            value,
        });
        values.chain(hit(self.other_keys()).map(|number| Target {
            key: other_key(number),
            value: 0,
        }))
    }

    pub(crate) fn requests(self) -> Requests {
        let targets = Vec::from_iter(self.targets());
        let middle = self.shape.len() / 2;
        let for_each_key = targets
            .iter()
            .flat_map(|target| self.requests_for(target, middle));

        let mut requests = Requests::default();
        let Requests { before, during } = &mut requests;
        match self.way {
            _ if self.command.kind == Kind::Expires => {
                push_in_batches(before, &self.script(Way::Names, &targets[0]));
            }
            Way::Pipelines => for_each_key.for_each(|words| push_in_batches(during, &words)),
            Way::OneRequest => {
                let mut words = vec![self.command.name];
                words.extend(targets.iter().map(|target| target.key.as_str()));
                push_in_batches(during, &words);
            }
            Way::Transaction => {
                push_in_batches(before, &["MULTI"]);
                for_each_key.for_each(|words| push_in_batches(before, &words));
                push_in_batches(during, &["EXEC"]);
            }
            Way::Keys | Way::Scan | Way::Names => {
                push_in_batches(during, &self.script(self.way, &targets[0]));
            }
            Way::Saturating => {
                let elements = targets.len() * self.shape.len();
                for nth in 0..elements.min(SATURATING_WRITES_MAX) {
                    let element = nth * STRIDE % elements;
                    let target = &targets[element % targets.len()];
                    for words in self.requests_for(target, element / targets.len()) {
                        push_in_batches(during, &words);
                    }
                }
            }
        }
        requests
    }

    /// The requests for one key, about the element at `position`.
    fn requests_for(self, target: &Target, position: usize) -> Vec<Words> {
        let word = |word| match word {
            "%key" => target.key.clone().into_bytes().into(),
            "%copy" => format!("copy:{}", target.key).into_bytes().into(),
            _ => self.shape.word_at(word, target.value, position),
        };
        let requests = self.command.template.split(" ; ");
        Vec::from_iter(requests.map(|request| request.split(' ').map(word).collect()))
    }

    /// The request for a script that names no key. It uses an element of the `first` target for all of them.
    fn script(self, way: Way, first: &Target) -> Words {
        let (digits, values, other_keys) = (self.digits, self.shape.values, self.other_keys());
        let initials = if other_keys > 0 { "ki" } else { "k" };
        let pattern = format!("[{initials}]*[{digits}]");
        let body = match way {
            Way::Keys => {
                format!("for _, key in ipairs(redis.call('KEYS', '{pattern}')) do write(key) end")
            }
            Way::Scan => format!(
                "local cursor, seen = '0', {{}}
                repeat
                    local page = redis.call('SCAN', cursor, 'MATCH', '{pattern}', 'COUNT', 1000)
                    for _, key in ipairs(page[2]) do
                        if not seen[key] then write(key) end
                        seen[key] = true
                    end
                    cursor = page[1]
                until cursor == '0'"
            ),
            _ => format!(
                "for prefix, count in pairs({{['k:'] = {values}, ['item:'] = {other_keys}}}) do
                    for number = 0, count - 1 do
                        if string.find('{digits}', number % 10) then write(prefix .. number) end
                    end
                end"
            ),
        };

        let owned = |text: String| Cow::from(text.into_bytes());
        let argument = |word: &'static str| match word {
            "%key" | "%copy" => word.as_bytes().into(),
            "%ttl" => owned(self.ttl().unwrap_or_default().as_millis().to_string()),
            _ => self.shape.word_at(word, first.value, self.shape.len() / 2),
        };
        let head = ["EVAL".to_owned(), format!("{WRITE} {body}"), "0".to_owned()].map(owned);
        let arguments = self.command.template.split(' ').map(argument);
        head.into_iter().chain(arguments).collect()
    }
}

#[cfg(test)]
mod tests {
    use anyhow::{Context as _, Result, ensure};
    use dovetail_tests::oracle::NewerServer;
    use dovetail_tests::setup::release_subject;
    use dovetail_tests::{Client, Launch, until};

    use super::{Burst, SHARES, WAYS, Way};
    use crate::commands::COMMANDS;
    use crate::shape::{Amount, Shape, TYPICAL_BYTES};
    use crate::types::TYPES;

    /// Sends a burst to a server with little data, and checks the keys that it should spare or remove.
    fn try_out(burst: Burst, client: &mut Client) -> Result<()> {
        let shape = burst.shape;
        let spared = Vec::from_iter((0..shape.values).filter(|value| !burst.hits(*value)));
        client.run("FLUSHALL")?;
        for batch in shape.filling() {
            batch.run(client)?;
        }
        let samples = shape.check(client, &spared, 0, 0)?;

        let requests = burst.requests();
        let rounds = if burst.way == Way::Saturating { 3 } else { 1 };
        let during = std::iter::repeat_n(&requests.during, rounds).flatten();
        for batch in requests.before.iter().chain(during) {
            batch.run(client)?;
        }

        ensure!(shape.check(client, &spared, 0, 0)? == samples);
        match burst.removed_key() {
            Some(key) => until("the key is gone", || {
                let count = client.call(&["EXISTS", &key])?.integer();
                Ok((count == Some(0)).then_some(()))
            }),
            None => Ok(()),
        }
    }

    /// A cell runs on Redis only if Dovetail has trouble with it, so this shows that no burst is wrong in itself.
    #[test]
    fn both_servers_take_every_burst() -> Result<()> {
        let dovetail = Launch::new(&release_subject()?).start()?;
        let redis = NewerServer::Redis88.launch()?.start()?;
        let with_modules = NewerServer::RedisWithModules.launch()?.start()?;

        for of in TYPES {
            let shape = Shape {
                of,
                values: 4,
                text_bytes: TYPICAL_BYTES,
                amount: Amount {
                    bytes: 13_000,
                    other_keys: 4,
                    list_elements: 1,
                },
            };
            let peer = if of.is_of_module {
                &with_modules
            } else {
                &redis
            };
            let mut clients = [("Redis", peer.client()?), ("Dovetail", dovetail.client()?)];

            let bursts = COMMANDS.iter().flat_map(|&command| {
                WAYS.map(|(_, way)| Burst {
                    command,
                    way,
                    digits: SHARES[0].1,
                    shape,
                })
            });
            for burst in bursts.filter(|burst| burst.makes_sense()) {
                let (name, way) = (burst.command.name, burst.way);
                for (server, client) in &mut clients {
                    try_out(burst, client).with_context(|| {
                        format!("{name} for a {}, {way:?}, on {server}", of.name)
                    })?;
                }
            }
        }
        Ok(())
    }
}
