//! The requests about one simulation.

use super::arguments::Arguments;
use super::{Table, integer, ok};
use crate::error::{Error, Result};
use crate::wire::bulk;
use crate::{
    Cluster, ClusterOptions, Connection, Group, GroupOptions, Interest, Keepalive, Node, Simulation,
};
use dovetail_resp::Value;
use std::net::SocketAddr;
use std::time::SystemTime;

/// A simulation, with what its client knows by number. Machines are known by name.
pub(super) struct Session {
    sim: Simulation,
    groups: Table<Group>,
    /// Each cluster, with the numbers of its shards in `groups`.
    clusters: Table<(Cluster, Vec<u64>)>,
    connections: Table<Connection>,
}

impl Session {
    pub(super) fn create(args: &mut Arguments<'_>) -> Result<Self> {
        let sim = Simulation::new(args.number()?);
        if let Some(since_epoch) = args.optional(Arguments::duration)? {
            sim.set_start_date(SystemTime::UNIX_EPOCH + since_epoch)?;
        }
        Ok(Self {
            sim,
            groups: Table::default(),
            clusters: Table::default(),
            connections: Table::default(),
        })
    }

    /// The monotonic clock and the wall clock, in microseconds.
    pub(super) fn clocks(&self) -> [u64; 2] {
        let world = self.sim.world();
        [world.elapsed().0, world.machines.unix_us()]
    }

    pub(super) fn run(&mut self, verb: &str, args: &mut Arguments<'_>) -> Result<Value> {
        match verb {
            "SERVER" => self.describe(self.sim.add_server(&args.rest(Arguments::text)?)?),
            "CLIENT" => self.describe(self.sim.add_client(args.last(Arguments::text)?)?),
            "GROUP" => self.add_group(args),
            "CLUSTER" => self.add_cluster(args),

            "PRIMARY" => {
                let primary = self.groups.get(args.last(Arguments::number)?)?.primary();
                primary.map_or(Ok(Value::Null), |node| self.describe(node))
            }
            "WAIT-PRIMARY" => {
                let group = self.groups.get(args.number()?)?;
                self.describe(group.wait_for_primary(args.last(Arguments::duration)?)?)
            }
            "WAIT-FAILOVER" => {
                let (group, old) = (self.groups.get(args.number()?)?, self.node(args)?);
                self.describe(group.wait_for_failover(old, args.last(Arguments::duration)?)?)
            }
            "SHARD-OF" => self.shard_of(args),
            "ALIVE" => Ok(integer(self.sim.is_alive(self.last_node(args)?)?)),

            "CONNECT" => {
                let (client, to) = (self.node(args)?, address(args)?);
                let connection = self
                    .sim
                    .connect(client, to, args.last(Arguments::timeout)?)?;
                Ok(integer(self.connections.insert(connection)))
            }
            "START-CONNECT" => {
                let connection = self
                    .sim
                    .start_connect(self.node(args)?, args.last(address)?)?;
                Ok(integer(self.connections.insert(connection)))
            }
            "FINISH-CONNECT" => {
                let connection = self.connection(args)?;
                args.end()?;
                connection.finish_connect().map(|()| ok())
            }
            "SEND" => self
                .connection(args)?
                .send(args.last(Arguments::bytes)?)
                .map(integer),
            "RECV" => match (self.connection(args)?, args.last(Arguments::number)?) {
                (_, 0) => Err(Error::misuse("RECV needs room for a byte")),
                (connection, most) => connection.recv(most).map(Value::Bulk),
            },
            "CALL" => self.connection(args)?.call(&args.rest(Arguments::bytes)?),
            "CLOSE" => self
                .connections
                .remove(args.last(Arguments::number)?)
                .map(|_| ok()),
            "KEEPALIVE" => self.set_keepalive(args).map(|()| ok()),
            "WAIT" => self.wait(args),

            "TIMELINE" => args.end().map(|()| bulk(self.sim.timeline())),
            "VERBOSE-TIMELINE" => args.end().map(|()| bulk(self.sim.verbose_timeline())),
            _ => self.act(verb, args).map(|()| ok()),
        }
    }

    /// Runs a request whose reply is OK.
    fn act(&self, verb: &str, args: &mut Arguments<'_>) -> Result<()> {
        let sim = &self.sim;
        match verb {
            "ADVANCE" => sim.advance(args.last(Arguments::duration)?),
            "NOTE" => args.last(Arguments::text).map(|text| sim.note(text)),
            "KILL" => sim.kill(self.last_node(args)?),
            "CUT-POWER" => sim.cut_power(self.last_node(args)?),
            "RESTART" => sim.restart(self.last_node(args)?),
            "PAUSE" => sim.pause(self.last_node(args)?),
            "RESUME" => sim.resume(self.last_node(args)?),
            "SKEW-CLOCK" => sim.skew_clock(self.node(args)?, args.last(Arguments::number)?),
            "PARTITION" => {
                let count: usize = args.number()?;
                let nodes = args.rest(|args| self.node(args))?;
                let (one_side, other_side) = nodes.split_at(count.min(nodes.len()));
                sim.partition(one_side, other_side)
            }
            "ISOLATE" => sim.isolate(&args.rest(|args| self.node(args))?),
            "HEAL" => args.end().map(|()| sim.heal()),
            "LATENCY" => {
                let (one, other) = (self.node(args)?, self.node(args)?);
                sim.set_latency(
                    one,
                    other,
                    args.duration()?..=args.last(Arguments::duration)?,
                )
            }
            "RESET-CONNECTIONS" => sim.reset_connections(self.node(args)?, self.last_node(args)?),
            "LOSE-NEXT-REPLY" => {
                sim.lose_next_reply(self.node(args)?, args.optional(Arguments::text)?)
            }
            _ => Err(Error::misuse(format!("{verb:?} is not a request"))),
        }
    }

    fn add_group(&mut self, args: &mut Arguments<'_>) -> Result<Value> {
        let options = GroupOptions::new(args.mode()?)
            .servers(args.number()?)
            .sentinels(args.number()?);
        let options = args
            .rest(Arguments::text)?
            .into_iter()
            .fold(options, GroupOptions::directive);
        let group = self.sim.add_group(&options)?;
        let number = self.groups.insert(group);
        self.describe_group(number)
    }

    fn add_cluster(&mut self, args: &mut Arguments<'_>) -> Result<Value> {
        let options = ClusterOptions::new(args.mode()?)
            .shards(args.number()?)
            .replicas(args.number()?);
        let options = args
            .rest(Arguments::text)?
            .into_iter()
            .fold(options, ClusterOptions::directive);
        let cluster = self.sim.add_cluster(&options)?;

        let shards = cluster.shards().iter();
        let numbers: Vec<u64> = shards
            .map(|shard| self.groups.insert(shard.clone()))
            .collect();
        let shards = numbers.iter().map(|number| self.describe_group(*number));
        let shards = Value::Array(shards.collect::<Result<_>>()?);
        Ok(Value::Array(vec![
            integer(self.clusters.insert((cluster, numbers))),
            shards,
        ]))
    }

    fn shard_of(&self, args: &mut Arguments<'_>) -> Result<Value> {
        let (cluster, numbers) = self.clusters.get(args.number()?)?;
        let Some(found) = cluster.shard_of(args.last(Arguments::bytes)?) else {
            return Ok(Value::Null);
        };
        let at = cluster
            .shards()
            .iter()
            .position(|shard| shard.servers() == found.servers());
        Ok(at.map_or(Value::Null, |at| integer(numbers[at])))
    }

    fn set_keepalive(&mut self, args: &mut Arguments<'_>) -> Result<()> {
        let connection = self.connections.get_mut(args.number()?)?;
        let keepalive = args.optional(|args| {
            Ok(Keepalive {
                idle: args.duration()?,
                interval: args.duration()?,
                count: args.number()?,
            })
        })?;
        connection.set_keepalive(keepalive)
    }

    fn wait(&self, args: &mut Arguments<'_>) -> Result<Value> {
        let timeout = args.timeout()?;
        let interests = args.rest(|args| {
            let connection = self.connections.get(args.number()?)?;
            match args.text()? {
                "r" => Ok((connection, Interest::Readable)),
                "w" => Ok((connection, Interest::Writable)),
                other => Err(Error::misuse(format!("{other:?} is neither r nor w"))),
            }
        })?;
        let ready = self.sim.wait(&interests, timeout)?;
        Ok(Value::Array(ready.into_iter().map(integer).collect()))
    }

    /// Reads the number of a connection and a timeout, and gives the connection that timeout.
    fn connection(&mut self, args: &mut Arguments<'_>) -> Result<&mut Connection> {
        let connection = self.connections.get_mut(args.number()?)?;
        connection.set_timeout(args.timeout()?)?;
        Ok(connection)
    }

    fn node(&self, args: &mut Arguments<'_>) -> Result<Node> {
        let name = args.text()?;
        let node = self.sim.world().find(name);
        node.ok_or_else(|| Error::misuse(format!("there is no machine called {name:?}")))
    }

    fn last_node(&self, args: &mut Arguments<'_>) -> Result<Node> {
        args.last(|args| self.node(args))
    }

    fn describe(&self, node: Node) -> Result<Value> {
        let address = node.address();
        let name = bulk(self.sim.name(node)?);
        Ok(Value::Array(vec![
            name,
            bulk(address.ip().to_string()),
            integer(address.port()),
        ]))
    }

    fn describe_group(&self, number: u64) -> Result<Value> {
        let group = self.groups.get(number)?;
        let describe_all = |nodes: &[Node]| {
            let nodes = nodes.iter().map(|node| self.describe(*node));
            nodes.collect::<Result<_>>().map(Value::Array)
        };
        Ok(Value::Array(vec![
            integer(number),
            describe_all(group.servers())?,
            describe_all(group.sentinels())?,
        ]))
    }
}

fn address(args: &mut Arguments<'_>) -> Result<SocketAddr> {
    args.parse("an IP address with a port")
}
