//! Runs one row of the plan: records rounds of its scenario, and restarts the servers on what each cut leaves.

use std::fmt::Write as _;
use std::time::Instant;

use anyhow::{Context as _, Result};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::image::Image;
use crate::lists::{Lengths, LostWrites};
use crate::machine::Machine;
use crate::plan::{Disk, Kind, Row};
use crate::promises::{LIVE, Promised, Promises};
use crate::scenarios::{Backup, FailedWrite, Replica, Scenario, Shard, Single};
use crate::server::CommandLine;

const CUTS_PER_ROUND: usize = 20;

/// How a row has ended.
pub(crate) struct Outcome {
    pub(crate) row: Row,
    pub(crate) cuts: usize,
    /// The cuts after which the servers have started, with all that they had promised.
    pub(crate) right: usize,
    pub(crate) seconds: f64,
    /// Why the row has failed. It ends at its first failure.
    pub(crate) failure: Option<anyhow::Error>,
}

pub(crate) fn run(row: Row, command: &CommandLine, seed: u64) -> Outcome {
    let start = Instant::now();
    let mut trial = Trial {
        row,
        command,
        random: SmallRng::seed_from_u64(seed),
        cuts: 0,
        right: 0,
    };
    let ended = match row.kind {
        Kind::Control => trial.run_control(),
        Kind::Single => trial.run::<Single>(),
        Kind::FailedWrite => trial.run::<FailedWrite>(),
        Kind::Shard => trial.run::<Shard>(),
        Kind::Replica => trial.run::<Replica>(),
        Kind::Backup => trial.run::<Backup>(),
    };
    Outcome {
        row,
        cuts: trial.cuts,
        right: trial.right,
        seconds: start.elapsed().as_secs_f64(),
        failure: ended.err(),
    }
}

struct Trial<'a> {
    row: Row,
    command: &'a CommandLine,
    random: SmallRng,
    cuts: usize,
    right: usize,
}

/// The machines while the power is off.
#[derive(Clone)]
struct PoweredOff {
    images: Vec<Image>,
    promised: Promised,
}

impl Trial<'_> {
    fn run<S: Scenario>(&mut self) -> Result<()> {
        let empty = self.format(S::MACHINES)?;
        while self.cuts < self.row.cuts {
            let scenario = S::new(self.command)?;
            let mut start = empty.clone();
            for _ in 0..S::ROUNDS {
                if self.cuts == self.row.cuts {
                    break;
                }
                let command = self.command_for_round();
                let states = self.record(&scenario, &command, &start)?;
                for state in &states {
                    let verified = self.verify(&scenario, &command, state);
                    verified.with_context(|| keep(&command, state))?;
                }
                start = states
                    .choose(&mut self.random)
                    .context("a round has cuts")?
                    .clone();
            }
        }
        Ok(())
    }

    /// Its aimed cuts come right after replies that no fsync has preceded, so they lose writes however slow the machine is.
    fn run_control(&mut self) -> Result<()> {
        let command = self.command.with("--appendfsync no");
        let scenario = Single::new(&command)?;
        let mut has_lost_writes = false;
        for state in self.record(&scenario, &command, &self.format(1)?)? {
            // Under `appendfsync no`, a torn value before later writes would stop the start.
            let verified = self.verify(&scenario, self.command, &state);
            has_lost_writes |= verified.is_err_and(|error| error.is::<LostWrites>());
        }
        let why = "`appendfsync no` has lost no write, so the other rows prove nothing";
        has_lost_writes.then_some(()).context(why)
    }

    fn command_for_round(&mut self) -> CommandLine {
        match self.row.disk {
            Disk::Given => self.command.clone(),
            Disk::System => self.command.with("--disk system"),
            Disk::Direct if self.random.random() => self.command.with("--disk direct"),
            // The AOF then grows so often that cuts hit its growth.
            Disk::Direct => self
                .command
                .with("--disk direct --backend-parameters direct.ahead-kb=8"),
        }
    }

    fn format(&self, machines: usize) -> Result<PoweredOff> {
        let images = (0..machines).map(|_| self.row.volume.format());
        Ok(PoweredOff {
            images: images.collect::<Result<_>>()?,
            promised: Promised::from([(LIVE.to_owned(), Lengths::default())]),
        })
    }

    fn boot(&self, state: &PoweredOff) -> Result<Vec<Machine>> {
        let images = state.images.iter();
        images
            .map(|image| Machine::boot(self.row.volume, image))
            .collect()
    }

    /// Runs one round, and returns what each of its cuts leaves.
    fn record(
        &mut self,
        scenario: &impl Scenario,
        command: &CommandLine,
        start: &PoweredOff,
    ) -> Result<Vec<PoweredOff>> {
        let machines = self.boot(start)?;
        let mut promises = Promises::new(start.promised.clone());
        let ran = scenario.run(command, &machines, &mut promises);
        ran.context("while the power was on")?;
        let recordings =
            Vec::from_iter(machines.iter().map(|machine| machine.file.take_recording()));

        let (random, sector_bytes) = (&mut self.random, self.row.volume.sector_bytes);
        let count = CUTS_PER_ROUND.min(self.row.cuts - self.cuts);
        let cuts = promises.choose_cuts(&recordings, count, random);
        let states = cuts.into_iter().map(|cut| {
            let images = recordings
                .iter()
                .map(|device| device.after(cut, sector_bytes, random));
            PoweredOff {
                images: images.collect(),
                promised: promises.before(cut.moment).clone(),
            }
        });
        Ok(states.collect())
    }

    fn verify(
        &mut self,
        scenario: &impl Scenario,
        command: &CommandLine,
        state: &PoweredOff,
    ) -> Result<()> {
        self.cuts += 1;
        scenario.verify(command, &self.boot(state)?, &state.promised)?;
        self.right += 1;
        Ok(())
    }
}

/// Saves the devices of a failed cut, which no seed could repeat, and says how to use them.
fn keep(command: &CommandLine, state: &PoweredOff) -> String {
    let save = |image: &Image| -> Result<String> {
        let (file, path) = tempfile::NamedTempFile::with_prefix("dovetail-power-cut-")?.keep()?;
        image.save(&file)?;
        Ok(path.display().to_string())
    };

    let mut text = format!(
        "to repeat the start, run the server with `{}` on:",
        command.arguments.join(" ")
    );
    for image in &state.images {
        let path = save(image).unwrap_or_else(|error| format!("(not saved: {error})"));
        write!(text, "\nmount -o loop {path} FOLDER").unwrap_or_default();
    }
    text
}
