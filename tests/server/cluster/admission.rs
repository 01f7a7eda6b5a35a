//! With a password, a node joins only after it has proved that it knows the password.

use crate::life::dovetail;
use crate::rig::start_node;
use anyhow::{Result, ensure};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::{Client, Launch, Node, eventually};

const REFUSAL: &str = "has not joined, because it has not proved that it knows the password";

fn protected() -> Result<Launch> {
    Ok(dovetail()?.option("requirepass", "secret"))
}

fn lists(client: &mut Client, id: &str) -> Result<bool> {
    let view = client.run("CLUSTER NODES")?.text();
    Ok(view.lines().any(|line| line.starts_with(id)))
}

fn knows(node: &Node, other: &Node) -> Result<bool> {
    lists(&mut node.client()?, &other.id()?)
}

fn await_members(nodes: &[&Node]) -> Result<()> {
    eventually(nodes.iter().copied(), || {
        for node in nodes {
            for other in nodes {
                ensure!(
                    knows(node, other)?,
                    "{} lacks {}",
                    node.port(),
                    other.port()
                );
            }
        }
        Ok(())
    })
}

#[test]
fn a_node_without_the_password_hears_nothing_until_it_gets_the_password() -> Result<()> {
    let (first, second) = (start_node(&protected()?)?, start_node(&protected()?)?);
    first.meet(&second)?;
    await_members(&[&first, &second])?;

    let mut stranger = start_node(&dovetail()?)?;
    let mut listener = stranger.client()?;
    listener.run("SUBSCRIBE resets")?;
    stranger.meet(&first)?;
    first.await_log(REFUSAL)?;
    first.run("PUBLISH resets token-123")?;
    ensure!(!knows(&first, &stranger)? && !knows(&stranger, &second)?);

    stranger.run("CONFIG SET requirepass secret")?;
    stranger.set_launch(&protected()?);
    stranger.meet(&first)?;
    await_members(&[&first, &second, &stranger])?;
    first.run("PUBLISH resets welcome")?;
    let message = listener.read()?;
    ensure!(message.elements()[2].text() == "welcome", "{message}");
    Ok(())
}

#[test]
fn neither_gossip_nor_a_meet_from_the_cluster_admits_a_node_with_another_password() -> Result<()> {
    let mut nodes = [start_node(&dovetail()?)?, start_node(&dovetail()?)?];
    nodes[0].meet(&nodes[1])?;
    await_members(&[&nodes[0], &nodes[1]])?;

    // Members stay, whatever their passwords become.
    nodes[0].set_launch(&protected()?);
    nodes[0].restart()?;
    let [guarded, open] = &nodes;
    let stranger = start_node(&dovetail()?.option("masterauth", "other"))?;
    stranger.run("CONFIG SET cluster-trusted-networks 127.0.0.1")?;
    open.meet(&stranger)?;
    guarded.await_log(REFUSAL)?;

    let refusals = guarded.log().matches(REFUSAL).count();
    guarded.meet(&stranger)?;
    eventually([guarded], || {
        ensure!(guarded.log().matches(REFUSAL).count() > refusals);
        Ok(())
    })?;
    ensure!(knows(guarded, open)? && !knows(guarded, &stranger)?);
    Ok(())
}

#[test]
fn a_node_of_redis_joins_from_a_trusted_network() -> Result<()> {
    let ours = start_node(&protected()?)?;
    let redis = start_node(&launch_redis7()?.option("requirepass", "secret"))?;
    redis.meet(&ours)?;
    ours.await_log("Or add 127.0.0.1 to cluster-trusted-networks")?;
    ensure!(!knows(&ours, &redis)?);

    ours.run("CONFIG SET cluster-trusted-networks 127.0.0.1")?;
    redis.meet(&ours)?;
    await_members(&[&ours, &redis])
}

#[test]
fn a_node_proves_itself_at_the_address_that_it_announces() -> Result<()> {
    let launch = protected()?.option("bind", "127.0.0.1 127.0.0.2");
    let first = start_node(&launch)?;
    let second = start_node(&launch.option("cluster-announce-ip", "127.0.0.2"))?;
    first.meet(&second)?;
    await_members(&[&first, &second])
}

#[test]
fn without_a_default_user_any_password_of_an_operator_is_proof() -> Result<()> {
    let start = |passwords: &str| {
        let node = start_node(&dovetail()?)?;
        let mut client = node.client()?;
        client.run("ACL SETUSER app on >shared +@read ~*")?;
        client.run(&format!("ACL SETUSER admin on >login {passwords} +@all"))?;
        client.run("AUTH admin login")?;
        client.run("ACL SETUSER admin <login")?;
        client.run("ACL SETUSER default off")?;
        let id = client.run("CLUSTER MYID")?.text();
        anyhow::Ok((node, client, id))
    };
    let meet = |node: &Node| {
        let (port, bus_port) = (node.port(), node.bus_port()?);
        anyhow::Ok(format!("CLUSTER MEET 127.0.0.1 {port} {bus_port}"))
    };
    let (first, mut of_first, first_id) = start(">old >common >new")?;
    let (second, mut of_second, second_id) = start(">common")?;
    let (third, _, third_id) = start(">other")?;

    of_first.run(&meet(&third)?)?;
    first.await_log(REFUSAL)?;
    of_first.run(&meet(&second)?)?;
    eventually([&first, &second], || {
        ensure!(lists(&mut of_first, &second_id)? && lists(&mut of_second, &first_id)?);
        Ok(())
    })?;
    ensure!(!lists(&mut of_first, &third_id)?);
    Ok(())
}
