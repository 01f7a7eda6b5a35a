//! What the operator expects after each step: which servers run, and whom they follow. It knows nothing about data.

use std::fmt;
use std::ops::{Index, IndexMut};

use crate::script::Step;

/// A server of a script. It is shown as a capital letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Name(pub(crate) usize);

/// The files that a server is configured to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Persistence {
    Off,
    Snapshots,
    Aof,
    AofAndSnapshots,
}

/// The expected state of one server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Member {
    pub(crate) is_running: bool,
    pub(crate) has_backup: bool,
    /// The settings that are in effect.
    pub(crate) live: Settings,
    /// The settings in its configuration file.
    pub(crate) file: Settings,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) persistence: Persistence,
    /// The server that it follows.
    pub(crate) primary: Option<Name>,
}

/// The expected state of all servers.
#[derive(Clone, Debug)]
pub(crate) struct Layout(pub(crate) Vec<Member>);

impl Persistence {
    pub(crate) const fn has_aof(self) -> bool {
        matches!(self, Self::Aof | Self::AofAndSnapshots)
    }

    pub(crate) const fn has_save_points(self) -> bool {
        matches!(self, Self::Snapshots | Self::AofAndSnapshots)
    }
}

impl Layout {
    pub(crate) fn apply(&mut self, step: &Step) {
        match *step {
            Step::Start { server, .. } => {
                self[server].is_running = true;
                self[server].live = self[server].file;
            }
            Step::Stop(server) | Step::Crash(server) => self[server].is_running = false,
            Step::Follow {
                server, primary, ..
            } => self[server].live.primary = Some(primary),
            Step::Promote(server) => self[server].live.primary = None,
            Step::Failover { from, to } => {
                self[from].live.primary = Some(to);
                self[to].live.primary = None;
            }
            Step::RewriteConfig(server) => self[server].file = self[server].live,
            Step::TurnOnAof(server) => {
                self[server].live.persistence = Persistence::AofAndSnapshots;
                // An earlier backup has no AOF.
                self[server].has_backup = false;
            }
            Step::BackUp(server) => self[server].has_backup = true,
            Step::Send(..) | Step::Migrate { .. } | Step::LoseFiles(_) | Step::Restore(_) => {}
        }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = Name> + use<> {
        (0..self.0.len()).map(Name)
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = Name> {
        self.names().filter(|name| self[*name].is_running)
    }

    /// The running servers that follow `primary` directly.
    pub(crate) fn replicas_of(&self, primary: Name) -> impl Iterator<Item = Name> {
        self.running()
            .filter(move |name| self[*name].live.primary == Some(primary))
    }

    /// The running primary whose writes reach `server`, which may be that server itself. There is none if a server on the
    /// way is down, or if replicas follow each other in a circle.
    pub(crate) fn source_of(&self, mut server: Name) -> Option<Name> {
        for _ in self.names() {
            if !self[server].is_running {
                return None;
            }
            match self[server].live.primary {
                Some(primary) => server = primary,
                None => return Some(server),
            }
        }
        None
    }

    /// Whether three running servers follow each other in a circle.
    pub(crate) fn is_circle_of_three(&self) -> bool {
        let has_one_replica = |name| self.replicas_of(name).count() == 1;
        self.0.len() == 3 && self.names().all(has_one_replica)
    }
}

impl Index<Name> for Layout {
    type Output = Member;

    fn index(&self, name: Name) -> &Member {
        &self.0[name.0]
    }
}

impl IndexMut<Name> for Layout {
    fn index_mut(&mut self, name: Name) -> &mut Member {
        &mut self.0[name.0]
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["A", "B", "C", "D"][self.0])
    }
}
