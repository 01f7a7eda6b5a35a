//! Runs one script on Redis, on Dovetail and on a mix of both, and checks the rule after each step.

use std::time::{Duration, SystemTime};

use anyhow::{Result, anyhow, ensure};
use dovetail_tests::Value;

use crate::data::{self, FLEETING_MS, SET_FLEETING_KEY};
use crate::group::{Group, Kind};
use crate::layout::{Layout, Name};
use crate::script::{Script, Step};

struct Comparison {
    /// The group of Redis comes first.
    groups: Vec<Group>,
    layout: Layout,
    /// The time after which no server may have the fleeting key.
    fleeting_until: SystemTime,
}

/// The reason why a step failed.
struct Breach {
    /// The index of the group.
    group: usize,
    error: anyhow::Error,
}

/// The error says what went wrong, and shows the script up to that step and the logs of the group.
pub(crate) fn run(script: &Script) -> Result<()> {
    let groups =
        [Kind::Redis, Kind::Dovetail, Kind::Mixed].map(|kind| Group::new(kind, &script.layout));
    let mut comparison = Comparison {
        groups: groups.into_iter().collect::<Result<_>>()?,
        layout: script.layout.clone(),
        fleeting_until: SystemTime::now(),
    };

    for (number, step) in (1..).zip(&script.steps) {
        comparison.take(step).map_err(|Breach { group, error }| {
            let group = &comparison.groups[group];
            let (kind, steps, logs) = (group.kind, script.show(number), group.logs());
            anyhow!("step {number}, group {kind:?}: {error:#}\n{steps}{logs}")
        })?;
    }
    Ok(())
}

impl Comparison {
    fn take(&mut self, step: &Step) -> Result<(), Breach> {
        self.layout.apply(step);
        // All groups take the step before the first is awaited, so that their waits overlap.
        self.in_each_group(|group, layout| group.take(step, layout))?;
        if sets_fleeting_key(step) {
            // Servers round the time to milliseconds.
            self.fleeting_until = SystemTime::now() + Duration::from_millis(FLEETING_MS + 2);
        }
        self.in_each_group(Group::await_quiet)?;

        let running: Vec<Name> = self.layout.running().collect();
        for server in running {
            self.compare_data(server)?;
            self.level_snapshots(server)?;
        }
        Ok(())
    }

    fn compare_data(&mut self, server: Name) -> Result<(), Breach> {
        let is_fleeting_key_over = SystemTime::now() > self.fleeting_until;
        let mut of_redis = None;
        self.in_each_group(|group, layout| {
            let host = group.host(server);
            let found = data::read(host.client()?)?;
            // Redis answers from whatever it has, even if it has never reached its primary.
            let is_cut_off = layout.source_of(server).is_none();
            if is_cut_off && found.iter().any(|(_, reply)| data::is_awaited(reply)) {
                return Ok(());
            }

            let expected = of_redis.get_or_insert_with(|| found.clone());
            for ((command, reply), (_, expected)) in found.iter().zip(expected) {
                ensure!(
                    reply == expected,
                    "{command} on {server} returns {:.200}, but on Redis {:.200}",
                    reply.to_string(),
                    expected.to_string()
                );
            }

            if is_fleeting_key_over {
                let reply = host.client()?.say("EXISTS fleeting")?;
                let is_gone =
                    reply == Value::Integer(0) || (is_cut_off && data::is_awaited(&reply));
                ensure!(
                    is_gone,
                    "on {server}, the fleeting key has outlived its TTL"
                );
            }
            Ok(())
        })
    }

    /// A full sync leaves a fresh snapshot, and a partial one does not. Which of them a replica gets is no part of the
    /// rule: Dovetail can resume more often, and on Redis it can depend on the time of a ping. So if the server has had a
    /// full sync in some groups only, it saves in the others.
    fn level_snapshots(&mut self, server: Name) -> Result<(), Breach> {
        let has_synced_fully = |group: &mut Group| group.host(server).has_synced_fully();
        if !self.layout[server].live.persistence.has_save_points()
            || !self.groups.iter_mut().any(has_synced_fully)
        {
            return Ok(());
        }
        self.in_each_group(|group, _| {
            if !has_synced_fully(group) {
                group.host(server).run("SAVE")?;
            }
            Ok(())
        })
    }

    fn in_each_group(
        &mut self,
        mut act: impl FnMut(&mut Group, &Layout) -> Result<()>,
    ) -> Result<(), Breach> {
        for (index, group) in self.groups.iter_mut().enumerate() {
            act(group, &self.layout).map_err(|error| Breach {
                group: index,
                error,
            })?;
        }
        Ok(())
    }
}

fn sets_fleeting_key(step: &Step) -> bool {
    let (Step::Send(_, commands)
    | Step::Start {
        early_writes: commands,
        ..
    }) = step
    else {
        return false;
    };
    commands
        .iter()
        .any(|line| line.starts_with(SET_FLEETING_KEY))
}
