//! Takes the place of change data capture in a build without the Cargo feature `cdc`. An engine of such a build refuses to
//! start with a sink, so capture is always off.

use crate::NEVER;
use crate::admin::{InfoFields, View};
use crate::before_sleep::Due;
use crate::ctx::ServerCtx;
use crate::server_state::ServerState;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_seam::cdc::ChangeSink;

#[derive(Debug)]
pub(crate) struct Cdc;

impl Cdc {
    pub(crate) fn new(_: Option<Box<dyn ChangeSink>>, _: &mut ServerState) -> Self {
        Self
    }

    pub(crate) const fn tick(&mut self, _: &mut ServerState) {}

    pub(crate) const fn due(&self, _: &ServerState) -> Due {
        Due::only_at(NEVER)
    }
}

#[derive(Debug, Default)]
pub(crate) struct CdcStatus {}

impl CdcStatus {
    pub(crate) const fn is_on(&self) -> bool {
        false
    }

    pub(crate) const fn reset_counters(&mut self) {}
}

pub(crate) fn info(_: &View<'_, '_>, out: &mut InfoFields) {
    out.put("cdc_state", "off");
}

pub(crate) const fn uncounted_memory(_: &CdcStatus, _: &Keyspace) -> u64 {
    0
}

pub(crate) const fn lagging(_: &ServerCtx<'_>) -> Option<String> {
    None
}

pub(crate) const fn omitting(_: &ServerCtx<'_>) -> Option<String> {
    None
}

pub(crate) const fn at_risk(_: &ServerCtx<'_>) -> Option<String> {
    None
}
