//! Resolves the name of a member, and uses its last known address while DNS does not answer.

use crate::server_state::ServerState;
use dovetail_base::{Endpoint, Micros};
use dovetail_config::MemberAddress;
use dovetail_seam::host::Lookup;
use dovetail_seam::log_event;

/// How long a lookup may take before the last known address is tried. A name server that is down takes seconds to time out.
const PATIENCE: Micros = Micros::from_millis(100);

/// The state of the lookups of one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameLookup {
    /// The last one has given an address, or there has been none.
    Answered,
    /// One has been running since this time.
    Pending(Micros),
    /// The last known address stands in for an answer.
    Failed,
}

impl NameLookup {
    /// The address to connect to. `last` is the last known one.
    pub(super) fn resolve(
        &mut self,
        server: &mut ServerState,
        address: &MemberAddress,
        last: Option<&Endpoint>,
    ) -> Lookup {
        let now = server.now.monotonic;
        let answer = server.host.resolve(&address.host, address.port);
        let Some(last) = last else {
            return answer;
        };

        match (&answer, *self) {
            (Lookup::Known(_), _) => *self = Self::Answered,
            (_, Self::Failed) => {}
            (Lookup::Pending, Self::Answered) => *self = Self::Pending(now),
            (Lookup::Pending, Self::Pending(since)) if now.minus(since) < PATIENCE => {}
            _ => {
                *self = Self::Failed;
                let line = format!(
                    "The name of the member {address} does not resolve: trying its last address, {last}"
                );
                server.host.log(log_event::QUORUM_PROBLEM, &line);
            }
        }

        if *self == Self::Failed {
            Lookup::Known(last.clone())
        } else {
            answer
        }
    }

    /// Whether DNS answers again, and not with the address that has stood in. Another server may have that one by now.
    pub(super) fn has_moved(
        &mut self,
        server: &mut ServerState,
        address: &MemberAddress,
        last: Option<&Endpoint>,
    ) -> bool {
        *self == Self::Failed
            && matches!(self.resolve(server, address, last), Lookup::Known(now) if Some(&now) != last)
    }
}
