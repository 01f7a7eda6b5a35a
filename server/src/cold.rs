//! Opens the store for cold values that `tiered-store` names.

use anyhow::{Result, anyhow};
use dovetail_backends::cold::COLD_STORES;
use dovetail_config::Tiered;
use dovetail_seam::cold::{ColdSettings, ColdStore, ColdStoreEntry};
use dovetail_seam::poller::Wake;
use std::sync::{Arc, LazyLock};

/// The stores that need a library. Each is built only with the feature of its name.
const OPTIONAL: [&str; 2] = ["lmdb", "redb"];

/// The stores that this program was built with.
pub(crate) static STORES: LazyLock<Vec<ColdStoreEntry>> = LazyLock::new(|| {
    let tables = [
        COLD_STORES,
        #[cfg(any(feature = "lmdb", feature = "redb"))]
        dovetail_libraries::STORES,
    ];
    tables.concat()
});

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
        if OPTIONAL.contains(&name.as_str()) {
            return Err(anyhow!(
                "tiered-store {name} needs a library that this program was built without. The packages have it; \
                 with cargo, build with `--features {name}`"
            ));
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_backends::sys::eventfd::Waker;

    #[test]
    fn a_store_that_was_not_built_names_its_feature() {
        for name in OPTIONAL {
            let config = Tiered {
                store: name.into(),
                ..Tiered::default()
            };
            let error = open(&config, COLD_STORES, Arc::new(Waker::new().unwrap())).unwrap_err();
            let advice = format!("build with `--features {name}`");
            assert!(error.to_string().ends_with(&advice), "{error}");
        }
    }
}
