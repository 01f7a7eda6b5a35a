//! Compression of values in memory: applies its directives, and runs its background work.
//!
//! Not here: which strings are compressed, and how (`dovetail_dataset::keyspace::compression`).

pub(crate) mod info;
mod job;

pub(crate) use job::CompressionJob;

use crate::ctx::ServerCtx;
use dovetail_config::{Changes, Config, ConfigError, SetError, Unsupported};
use dovetail_dataset::keyspace::Keyspace;
use dovetail_seam::compression::CompressorEntry;
use dovetail_seam::parameters::ParameterValues;

const DIRECTIVE: &str = "value-compression";

/// Gives a new `keyspace` its `backends`, and applies the directives.
pub(crate) fn start(
    keyspace: &mut Keyspace,
    backends: &'static [CompressorEntry],
    config: &Config,
) -> Result<(), Unsupported> {
    keyspace.set_available_compressors(configured(backends, config));
    let applied = keyspace.configure_compression(&config.compression);
    applied.map_err(|why| Unsupported {
        directive: DIRECTIVE,
        reason: ConfigError::Other(why.to_string()),
    })
}

/// `backends` with the values of their parameters. Compressed nodes point to these entries, and another thread may free a
/// node after the engine has ended. So a table with other values than the defaults stays until the process ends.
fn configured(backends: &'static [CompressorEntry], config: &Config) -> &'static [CompressorEntry] {
    let has_defaults = |entry: &CompressorEntry| {
        entry.tunable().values(config) == ParameterValues::defaults(entry.parameters)
    };
    if backends.iter().all(has_defaults) {
        return backends;
    }
    Vec::from_iter(backends.iter().map(|entry| entry.configured(config))).leak()
}

/// Applies CONFIG SET. It fails if the backend cannot be opened.
pub(crate) fn apply_config(ctx: &mut ServerCtx<'_>, _changes: &Changes) -> Result<(), SetError> {
    let applied = ctx.keyspace.configure_compression(&ctx.config.compression);
    applied.map_err(|why| SetError::refused(DIRECTIVE, why.to_string()))
}
