//! Decides which copy a start loads, or that it stops. The caller has looked at the files.

use super::compare::{Comparison, OwnWrites};

/// One of the two copies of the dataset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stored {
    Snapshot,
    Aof,
}

/// What the files say.
#[derive(Clone, Copy, Debug)]
pub(super) struct Findings {
    pub(super) comparison: Comparison,
    /// A server has written the AOF together with a record, so it is no leftover from before the default AOF.
    pub(super) is_aof_recorded: bool,
    /// The AOF begins with a checkpoint, and this server has no tiering.
    pub(super) needs_tiering: bool,
}

/// What a start does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// It loads this copy, which may not exist yet.
    Load(Stored),
    /// It stops, because it would ignore the writes that only this copy has.
    StopFor(Stored),
}

/// The copy that a start with the default AOF prefers. It is the snapshot until a server has kept the AOF.
pub(super) fn preferred_by_default(findings: Findings) -> Stored {
    let Comparison { snapshot, aof } = findings.comparison;
    let is_superseded = aof == OwnWrites::No && snapshot != OwnWrites::No;
    let is_current = findings.is_aof_recorded && !is_superseded && !findings.needs_tiering;
    if is_current || aof == OwnWrites::Yes {
        Stored::Aof
    } else {
        Stored::Snapshot
    }
}

/// What a start does whose settings select the copy `wanted`.
pub(super) fn choose(wanted: Stored, findings: Findings) -> Choice {
    let Comparison { snapshot, aof } = findings.comparison;
    match wanted {
        Stored::Snapshot if aof == OwnWrites::Yes => Choice::StopFor(Stored::Aof),
        Stored::Aof if snapshot == OwnWrites::Yes => Choice::StopFor(Stored::Snapshot),
        Stored::Aof if findings.needs_tiering => Choice::StopFor(Stored::Aof),
        _ => Choice::Load(wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::Choice::{Load, StopFor};
    use super::OwnWrites::{Maybe, No, Yes};
    use super::Stored::{Aof, Snapshot};
    use super::*;

    #[test]
    fn the_default_loads_the_aof_once_it_is_recorded_or_provably_newer() {
        // The writes that only the snapshot has, those of the AOF, and the choice without and with a record.
        for (snapshot, aof, choices) in [
            (No, No, [Load(Snapshot), Load(Aof)]),
            (No, Maybe, [Load(Snapshot), Load(Aof)]),
            (Maybe, Maybe, [Load(Snapshot), Load(Aof)]),
            (No, Yes, [Load(Aof); 2]),
            (Maybe, No, [Load(Snapshot); 2]),
            (Yes, No, [Load(Snapshot); 2]),
            (Yes, Yes, [StopFor(Snapshot); 2]),
        ] {
            let found = [false, true].map(|is_aof_recorded| {
                let findings = Findings {
                    comparison: Comparison { snapshot, aof },
                    is_aof_recorded,
                    needs_tiering: false,
                };
                choose(preferred_by_default(findings), findings)
            });
            assert_eq!(found, choices, "{snapshot:?} {aof:?}");
        }
    }
}
