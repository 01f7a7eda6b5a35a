//! Chooses the directory of the AOF, so that servers with different values of `dbfilename` can share `dir`.

use super::compare::{Inspector, OwnWrites};
use super::record::{Record, owner_name};
use crate::persistence::state::{PersistenceState, folder, snapshot_file};
use crate::persistence::text_file::len_if_present;
use dovetail_config::{Config, Persistence};
use dovetail_dataset::value::restore::Limits;
use dovetail_seam::host::Host;
use dovetail_seam::log_event;
use dovetail_seam::persistence::{StoredFile, own_aof_folder, shell_word};
use std::path::Path;

/// The server to which the AOF in the standard directory belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    ThisServer,
    /// A server with another `dbfilename`, which may have the AOF by default.
    Other {
        is_default: bool,
    },
    /// Either this server, which has no other data, or another one. The AOF has writes, and no record.
    Disputed,
    /// There is an AOF, but nothing shows whose it is.
    Unknown,
    Nobody,
}

impl PersistenceState {
    /// Sets `appenddirname` to a name of this server's own, if it is not given and the standard one could belong to another server.
    ///
    /// # Errors
    /// If the server would start empty beside an AOF that may be its own, such as a restored backup.
    pub(in crate::persistence) fn choose_aof_folder(
        &mut self,
        host: &mut dyn Host,
        limits: Limits,
        config: &mut Config,
    ) -> Result<(), String> {
        let standard = Persistence::default();
        let names = &config.persistence;
        if !config.is_derived("appenddirname") || names.appenddirname != standard.appenddirname {
            return Ok(());
        }

        let own = own_aof_folder(&names.dbfilename.to_text());
        let files = self
            .disk
            .borrow_mut()
            .file_names(&folder(config).join(&own));
        if files.unwrap_or_default().is_empty() {
            let is_default = config.has_default_aof();
            let owner = self.owner_of_aof(limits, config);
            let needs_own = match owner {
                Owner::ThisServer => false,
                Owner::Disputed => {
                    return Err(format!(
                        "Can't start: there is no snapshot {0}, and the AOF in {1} may belong to a server with another \
                         dbfilename. To load that AOF, add `--appenddirname {1}`. To leave it alone and start empty, add \
                         `--appenddirname {2}`",
                        names.dbfilename,
                        standard.appenddirname,
                        shell_word(Path::new(&own))
                    ));
                }
                // As in Redis, `appendonly yes` finds its AOF after `dbfilename` has changed.
                Owner::Other { is_default: false } => is_default || !self.keeps_aof(),
                Owner::Other { is_default: true } => true,
                Owner::Unknown | Owner::Nobody => {
                    is_default && names.dbfilename != standard.dbfilename
                }
            };
            if !needs_own {
                return Ok(());
            }

            if owner != Owner::Nobody {
                let line = format!(
                    "The AOF in {0} is not loaded, because it seems to belong to a server with another dbfilename. To load \
                     it, add `--appenddirname {0} --appendonly yes`",
                    standard.appenddirname
                );
                host.log(log_event::LOAD_NOTE, &line);
            }
        }

        config.persistence.appenddirname = own.as_str().into();
        config.set_derived("appenddirname", false);
        self.apply(config);
        Ok(())
    }

    fn owner_of_aof(&self, limits: Limits, config: &Config) -> Owner {
        let own = config.persistence.dbfilename.to_text();
        let record = Record::read(&mut *self.disk.borrow_mut(), config);
        if let Some(record) = record.filter(|record| !record.owners.is_empty()) {
            if record.owners.contains(&owner_name(&own)) {
                return Owner::ThisServer;
            }
            let is_default = record.is_default;
            return Owner::Other { is_default };
        }

        let aof = self.snapshot_store(config).find_ignored();
        let aof = aof.unwrap_or_default();
        if aof.is_empty() {
            return Owner::Nobody;
        }

        // Without a record, the AOF belongs to the snapshot whose writes it has. A backup of that snapshot may lie beside it.
        let files = self.disk.borrow_mut().file_names(&folder(config));
        let mut others = files.unwrap_or_default();
        let has_snapshot = others.contains(&own);
        others.retain(|name| name.strip_suffix(".rdb").is_some() && !name.starts_with("temp-"));
        let standard = Persistence::default().dbfilename.to_text();

        let inspector = Inspector::new(self.disk(), limits, config);
        let may_be_only_copy = !has_snapshot
            && config.has_default_aof()
            && inspector.writes_in(&aof) == OwnWrites::Yes;

        let mut names = [standard.clone(), own.clone()].into_iter().chain(others);
        match names.find(|name| self.continues(&aof, name, &inspector, config)) {
            Some(name) if name == own => Owner::ThisServer,
            // Any other snapshot may be a backup, or have been moved aside for a restore.
            Some(name) if name != standard && may_be_only_copy => Owner::Disputed,
            Some(_) => Owner::Other { is_default: false },
            None if own != standard && may_be_only_copy => Owner::Disputed,
            None => Owner::Unknown,
        }
    }

    /// Whether `aof` has all writes of the snapshot with this `name`.
    fn continues(
        &self,
        aof: &[StoredFile],
        name: &str,
        inspector: &Inspector,
        config: &Config,
    ) -> bool {
        let path = folder(config).join(name);
        let len = len_if_present(&mut *self.disk.borrow_mut(), &path);
        len.unwrap_or_default()
            .and_then(|len| inspector.compare(&[snapshot_file(path, len)], aof))
            .is_some_and(|comparison| comparison.snapshot == OwnWrites::No)
    }
}
