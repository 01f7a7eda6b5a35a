//! Opens the store for cold values that `tiered-store` names.

use anyhow::{Result, anyhow};
use dovetail_config::Tiered;
use dovetail_seam::cold::{ColdSettings, ColdStore, ColdStoreEntry};
use dovetail_seam::poller::Wake;
use std::sync::Arc;

/// Opens the configured store among `stores`; `None` for `tiered-store none`.
///
/// # Errors
/// When there is no such store, or it cannot be opened.
pub(crate) fn open(
    config: &Tiered,
    stores: &[ColdStoreEntry],
    wake: Arc<dyn Wake>,
) -> Result<Option<Box<dyn ColdStore>>> {
    let name = config.store.to_string().to_ascii_lowercase();
    if name == "none" {
        return Ok(None);
    }
    let Some(entry) = stores.iter().find(|entry| entry.name == name) else {
        let names: Vec<&str> = stores.iter().map(|entry| entry.name).collect();
        let names = names.join(", ");
        return Err(anyhow!(
            "tiered-store {name}: this server has only the stores {names}, and none"
        ));
    };
    let folder = std::path::absolute(config.dir.to_string())?;
    let opened = (entry.open)(ColdSettings { folder, wake });
    opened
        .map(Some)
        .map_err(|why| anyhow!("Can't open the store for cold values: {why}"))
}
