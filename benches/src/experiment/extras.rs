//! The parameter `also`: metrics that are measured only on request, because that disturbs or delays a run.

use anyhow::Result;

use crate::load::{Client, wait_until};
use crate::measure::Process;
use crate::parameters::{Parameter, Role, choice};
use crate::record::{Metric, Unit};
use crate::server::replicas::offset;
use crate::server::{Deployment, SYNC_TIMEOUT};

choice! {
    pub(super) enum Extra {
        ReplicaCpu = "replica-cpu",
        UsedMemory = "used-memory",
    }
}

pub(super) const ALSO: Parameter<Option<Extra>> = Parameter::new(
    "also",
    "",
    "a further metric: the CPU time of the replicas, or the growth of used_memory from the empty server to the end",
)
.with_role(Role::Setting);

pub(super) const REPLICA_CPU: Metric =
    Metric::lower_is_better("replica CPU time per request", Unit::Micros);
pub(super) const MEMORY_GROWTH: Metric =
    Metric::lower_is_better("growth of used_memory", Unit::Bytes);

/// The CPU time that all replicas have used so far, in seconds. It waits until they have caught up, or a slow one would look cheap.
pub(super) fn replica_cpu(deployment: &Deployment) -> Result<f64> {
    let written = offset(&mut deployment.client()?)?;

    let mut seconds = 0.0;
    for node in &deployment.replicas()?.nodes {
        let mut client = Client::connect(node)?;
        wait_until(SYNC_TIMEOUT, "a replica does not catch up", || {
            Ok(offset(&mut client)? >= written)
        })?;
        seconds += Process::of(node)?.usage()?.cpu;
    }
    Ok(seconds)
}

/// NaN if the server does not report it. Rows leave such a value out.
pub(super) fn used_memory(deployment: &Deployment) -> Result<f64> {
    let bytes = deployment.client()?.used_memory()?;
    Ok(bytes.map_or(f64::NAN, |bytes| bytes as f64))
}
