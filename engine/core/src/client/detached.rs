//! The connections that have no slot in the poller.

use super::connection::Conn;
use super::flags::SessionFlags;
use dovetail_base::ConnId;
use std::collections::{BTreeMap, BTreeSet};

/// The connections without a slot. The lookups are never inlined, so that those by slot stay small.
#[derive(Debug, Default)]
pub(super) struct Detached {
    /// The few connections on which the server runs commands itself, such as those of its primary.
    #[expect(clippy::vec_box, reason = "a connection is large, and comes in a box")]
    internal: Vec<Box<Conn>>,
    /// Closed clients whose requests still wait. Thousands may give up during one stall of the disk.
    gone: BTreeMap<ConnId, Box<Conn>>,
    /// Those of them that are exempt from `maxclients`.
    exempt: BTreeSet<ConnId>,
}

impl Detached {
    pub(super) fn add_internal(&mut self, conn: Box<Conn>) {
        self.internal.push(conn);
    }

    pub(super) fn add_gone(&mut self, conn: Box<Conn>) {
        let id = conn.id;
        self.gone.insert(id, conn);
        self.update_exemption(id);
    }

    /// Decides again whether `id` is exempt from `maxclients`, if it is a closed client. Call it after its requests have run.
    ///
    /// Without a login it is not, or strangers could queue any amount of work.
    pub(super) fn update_exemption(&mut self, id: ConnId) {
        let conn = self.gone.get(&id);
        if conn.is_some_and(|conn| !conn.session.has(SessionFlags::UNAUTHENTICATED)) {
            self.exempt.insert(id);
        } else {
            self.exempt.remove(&id);
        }
    }

    /// The number of closed clients that are exempt from `maxclients`.
    pub(super) fn exempt_count(&self) -> usize {
        self.exempt.len()
    }

    #[inline(never)]
    pub(super) fn get(&self, id: ConnId) -> Option<&Conn> {
        let internal = self.internal.iter().find(|conn| conn.id == id);
        internal.or_else(|| self.gone.get(&id)).map(Box::as_ref)
    }

    #[inline(never)]
    pub(super) fn get_mut(&mut self, id: ConnId) -> Option<&mut Conn> {
        let internal = self.internal.iter_mut().find(|conn| conn.id == id);
        internal.or_else(|| self.gone.get_mut(&id)).map(Box::as_mut)
    }

    pub(super) fn remove(&mut self, id: ConnId) -> Option<Box<Conn>> {
        self.exempt.remove(&id);
        match self.internal.iter().position(|conn| conn.id == id) {
            Some(index) => Some(self.internal.remove(index)),
            None => self.gone.remove(&id),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Conn> {
        let all = self.internal.iter().chain(self.gone.values());
        all.map(Box::as_ref)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Conn> {
        let all = self.internal.iter_mut().chain(self.gone.values_mut());
        all.map(Box::as_mut)
    }
}
