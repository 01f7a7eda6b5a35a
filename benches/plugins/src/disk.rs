//! An example of the `Disk` seam, through which all persistence reaches its files. `docs/writing-a-disk.md` explains it.

use dovetail_bench::backends::disk::{Layer, Layered};
use dovetail_bench::seam::disk::{
    Disk, DiskEntry, DiskResult, DiskSettings, FileId, FinishedSync, Sync,
};
use dovetail_bench::seam::parameters::Parameter;
use dovetail_bench::seam::persistence::SharedDisk;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

const TRIP_US: Parameter =
    Parameter::integer("trip-us", 500, 0..=100_000, "the time added to each sync");

pub(crate) const ENTRY: DiskEntry = DiskEntry::new("remote", open).with_parameters(&[TRIP_US]);

/// Emulates a volume in the network, on which each sync takes a round trip longer.
#[derive(Debug)]
struct Remote {
    trip: Duration,
    sender: Sender<FinishedSync>,
    arrived: Receiver<FinishedSync>,
}

fn open(settings: DiskSettings) -> SharedDisk {
    let trip = Duration::from_micros(settings.parameters.get_integer(TRIP_US).into());
    Layered::shared(Remote::new(trip), &settings.system)
}

impl Remote {
    fn new(trip: Duration) -> Self {
        let (sender, arrived) = mpsc::channel();
        Self {
            trip,
            sender,
            arrived,
        }
    }
}

impl Layer for Remote {
    fn for_new_handle(&self) -> Self {
        Self::new(self.trip)
    }

    fn sync(&mut self, below: &mut dyn Disk, file: FileId, what: Sync) -> DiskResult<()> {
        thread::sleep(self.trip);
        below.sync(file, what)
    }

    /// The event loop calls this, so it must not sleep. A job does, and its end wakes the event loop.
    fn take_finished_sync(&mut self, below: &mut dyn Disk) -> Option<FinishedSync> {
        while let Some(sync) = below.take_finished_sync() {
            let (trip, sender) = (self.trip, self.sender.clone());
            below.start_job(Box::new(move || {
                thread::sleep(trip);
                // Sending fails only if the handle was dropped, and then it needs no result.
                let _ignored = sender.send(sync);
            }));
        }
        self.arrived.try_recv().ok()
    }
}
