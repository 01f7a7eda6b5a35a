//! The interface that each workload implements.

use anyhow::Result;

use super::batch::Batch;
use super::data::Data;
use crate::load::Client;

/// An entry in the list of workloads.
pub(super) struct Definition {
    pub(super) name: &'static str,
    /// The default size of the dataset.
    pub(super) items: u32,
    /// Command-line options for the server.
    pub(super) directives: &'static [&'static str],
    pub(super) create: fn() -> Box<dyn Workload>,
}

impl Definition {
    /// Defines a workload that needs no directives.
    pub(super) const fn of<W: Workload + Default + 'static>(
        name: &'static str,
        items: u32,
    ) -> Self {
        Self {
            name,
            items,
            directives: &[],
            create: || Box::new(W::default()),
        }
    }

    pub(super) const fn with_directives(self, directives: &'static [&'static str]) -> Self {
        Self { directives, ..self }
    }
}

/// The requests of one kind of application. The methods are called in the order in which they are declared.
///
/// Servers get the same sequence of turns, but a fast server gets further. The cost of a turn must therefore not depend
/// on how many came before it.
pub(super) trait Workload {
    /// Writes the commands that store one item of the dataset. Their replies are only checked for errors.
    fn write_item(&mut self, item: u32, data: &mut Data, batch: &mut Batch);

    /// Whether the memory per item is worth reporting.
    fn reports_memory(&self) -> bool {
        true
    }

    /// Does whatever else the load needs, such as loading a script.
    fn prepare(&mut self, _data: &mut Data, _client: &mut Client) -> Result<()> {
        Ok(())
    }

    /// Writes a turn: the commands that a connection sends at once if it does not pipeline.
    fn write_turn(&mut self, connection: u32, data: &mut Data, batch: &mut Batch);

    /// Fails if the server is not in the state that the turns so far should have left it in.
    fn verify(&self, _client: &mut Client) -> Result<()> {
        Ok(())
    }

    /// How many operations, such as jobs, a turn completes on average.
    fn operations_per_turn(&self) -> f64 {
        1.0
    }
}

/// Stores the first `count` items of a workload.
pub(super) fn send_items(
    workload: &mut dyn Workload,
    count: u32,
    data: &mut Data,
    client: &mut Client,
) -> Result<()> {
    client.send_groups(count, |item, out| {
        let mut batch = Batch::default();
        workload.write_item(item, data, &mut batch);
        batch.write_to(out)
    })
}

/// Loads a script, and returns its SHA-1.
pub(super) fn load_script(client: &mut Client, source: &str) -> Result<String> {
    Ok(client.call(&["SCRIPT", "LOAD", source])?.text())
}
