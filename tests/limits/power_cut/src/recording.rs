//! The writes and flushes that a device has received, and what it may contain if the power fails among them.
//!
//! The device gives each request its time before it replies, and a client gives each promise its time after it has got it. So
//! whatever has caused an event is earlier than that event, and one moment is a consistent cut through all devices and clients.

use std::time::Instant;

use rand::RngExt;

use crate::image::{Image, PAGE_BYTES};

pub(crate) enum Request {
    Write { offset: usize, bytes: Vec<u8> },
    Flush,
}

/// A failure of the power.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cut {
    /// Requests and promises count only if they are earlier.
    pub(crate) moment: Instant,
    /// The probability that a sector survives although no flush has followed it.
    pub(crate) survival: f64,
}

#[derive(Default)]
pub(crate) struct Recording {
    /// The contents before the first request.
    pub(crate) start: Image,
    pub(crate) requests: Vec<(Instant, Request)>,
}

impl Recording {
    /// The moment of each flush. A cut there finds the most unflushed writes.
    pub(crate) fn flushes(&self) -> impl Iterator<Item = Instant> {
        let requests = self.requests.iter();
        requests
            .filter_map(|(moment, request)| matches!(request, Request::Flush).then_some(*moment))
    }

    /// The contents after `cut`: all that was flushed, and a random choice of the later sectors.
    pub(crate) fn after(&self, cut: Cut, sector_bytes: usize, random: &mut impl RngExt) -> Image {
        let received = self.requests.iter();
        let received = received.take_while(|(moment, _)| *moment < cut.moment);
        let flushed_until = self.flushes().filter(|moment| *moment < cut.moment).last();

        let mut image = self.start.clone();
        for (moment, request) in received {
            let Request::Write { offset, bytes } = request else {
                continue;
            };
            if Some(*moment) <= flushed_until {
                image.write(*offset, bytes);
                continue;
            }

            // The first page has the superblock of ext4, which needs a manual repair if it is torn.
            let is_superblock = *offset < PAGE_BYTES;
            let unit = if is_superblock {
                PAGE_BYTES
            } else {
                sector_bytes
            };
            for (index, sector) in bytes.chunks(unit).enumerate() {
                if random.random_bool(cut.survival) {
                    image.write(offset + index * unit, sector);
                }
            }
        }
        image
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::{Duration, Instant};

    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;

    use super::{Cut, PAGE_BYTES, Recording, Request};

    #[test]
    fn only_the_sectors_between_the_last_flush_and_the_cut_are_left_to_chance() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let write = |text: &str| Request::Write {
            offset: PAGE_BYTES,
            bytes: text.into(),
        };
        let requests = [
            write("aaaa"),
            Request::Flush,
            write("bbbb"),
            Request::Flush,
            write("cccc"),
        ];
        let recording = Recording {
            requests: (0..).map(at).zip(requests).collect(),
            ..Recording::default()
        };

        let cut = Cut {
            moment: at(3),
            survival: 0.5,
        };
        let mut random = SmallRng::seed_from_u64(1);
        let images = (0..100).map(|_| recording.after(cut, 2, &mut random));
        let found = BTreeSet::from_iter(images.map(|image| image.read(PAGE_BYTES, 4)));
        assert_eq!(Vec::from_iter(found), [b"aaaa", b"aabb", b"bbaa", b"bbbb"]);
    }
}
