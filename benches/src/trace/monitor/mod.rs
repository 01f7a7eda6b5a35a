//! Turns the traffic of a server, as MONITOR shows it, into a cache trace.

mod decoder;
mod fills;
mod lines;

use anyhow::Result;

pub(crate) use self::decoder::{Decoder, Expiry, KeyState, Mention};
pub(crate) use self::fills::{FILL_MICROS, Fills, Misses, Observed};
pub(super) use self::lines::is_recording;
pub(crate) use self::lines::{Line, Lines};
use super::builder::{Builder, Record};
use super::{Text, Trace};
use crate::load::recorded::RECORDER;

/// Reads a recording. Returns a description of how it was read.
pub(super) fn read(text: Text<'_>, all: &mut Builder) -> Result<String> {
    const MILLIS_PER_SECOND: u32 = 1000;
    let mut lines = Lines::new(text);
    let mut decoder = Decoder::new();
    let mut fills = Fills::new(Misses::Inferred);
    let add = |all: &mut Builder, request: Observed| {
        if all.is_full() {
            return Ok(());
        }
        all.add(request.record(MILLIS_PER_SECOND))
    };

    while !all.is_full()
        && let Some(line) = lines.read()?
    {
        for mention in decoder.mentions(&line, u64::MAX) {
            // A copy tells the size of its key, but the application has not written it.
            let access = decoder.access(&mention, None);
            if line.client != RECORDER {
                fills
                    .push(access)
                    .try_for_each(|request| add(all, request))?;
            }
        }
    }
    fills.finish().try_for_each(|request| add(all, request))?;
    all.skip_lines(lines.skipped);

    let read_as = "MONITOR's output, with sizes estimated from the arguments (a write that follows a read is its fill)";
    Ok(match decoder.ignored {
        0 => read_as.to_owned(),
        ignored => format!(
            "{read_as}, ignoring {ignored} commands that are unknown or affect a whole database"
        ),
    })
}

impl Observed {
    /// The request with its time and its TTL in units of `millis`.
    fn record(self, millis: u32) -> Record {
        Record {
            key: self.id,
            op: self.op,
            size: self.bytes,
            time: self.micros / 1000 / u64::from(millis),
            ttl: self.ttl_ms.div_ceil(millis),
        }
    }
}

impl Trace {
    /// A trace whose times and TTLs are in milliseconds instead of seconds, so that a replay of a few minutes gets short
    /// TTLs right. Fails if there is no read.
    pub(crate) fn of_observed(requests: impl Iterator<Item = Observed>) -> Result<Self> {
        let mut all = Builder::new(None)?;
        for request in requests {
            all.add(request.record(1))?;
        }
        all.finish("the observed traffic", String::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::benchmarks::miss_ratio::replay::{Policy, Settings};

    #[test]
    fn recording_of_a_cache_has_only_the_misses_of_first_reads() {
        let mut text = "OK\n".to_owned();
        for (second, key) in (0..150).zip((0..30).cycle()) {
            text += &format!("{second}.000001 [0 127.0.0.1:1] \"GET\" \"page:{key}\"\n");
            if second < 30 {
                text += &format!(
                    "{second}.000900 [0 127.0.0.1:1] \"SET\" \"page:{key}\" \"x\" \"EX\" \"3600\"\n"
                );
            }
        }
        assert!(is_recording(text.as_bytes()) && is_recording(&text.as_bytes()[..35]));
        assert!(!is_recording(b"OK\n1\n2\n"));

        text.insert_str(
            3,
            "0.000000 [0 recorder] \"RESTORE\" \"idle\" \"0\" \"x\"\n",
        );
        let trace = Trace::parsed(|all| read(Text::open(text.as_bytes())?, all)).unwrap();
        let policy = Policy::named("exact-lru").unwrap();
        let outcome = policy
            .replay(&trace, trace.footprint(), &Settings::DEFAULT, 1)
            .unwrap();
        assert_eq!((trace.stats.requests, outcome.hits), (150, 120));
        assert!(trace.requests().iter().all(|request| request.ttl == 3600));
    }
}
