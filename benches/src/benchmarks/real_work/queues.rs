//! Queues without scripts: lists as Sidekiq uses them, and streams with consumer groups.

use anyhow::{Result, ensure};

use super::batch::{Batch, Reply, command};
use super::data::{Data, START_MS};
use super::workload::{Definition, Workload};
use crate::load::Client;

pub(super) const SIDEKIQ: Definition = Definition::of::<Sidekiq>("sidekiq", 50_000);
pub(super) const STREAMS: Definition = Definition::of::<Streams>("streams", 100_000);

/// An operation is a job: a producer pushes it, and a worker that waits on three queues pops it. An item is a job in a
/// backlog.
#[derive(Default)]
struct Sidekiq;

fn job(data: &mut Data) -> String {
    let serial = data.next_serial();
    let subject = data.text(60);
    let id = data.token(24);
    let now = START_MS + serial;
    format!(
        r#"{{"retry":true,"queue":"default","class":"SendMailJob","args":[{serial},"{subject}"],"jid":"{id}","created_at":{now},"enqueued_at":{now}}}"#
    )
}

impl Workload for Sidekiq {
    fn write_item(&mut self, item: u32, data: &mut Data, batch: &mut Batch) {
        let length = Reply::Integer(i64::from(item) + 1);
        batch.push(command!["LPUSH", "queue:backlog", job(data)], length);
    }

    fn prepare(&mut self, data: &mut Data, _client: &mut Client) -> Result<()> {
        ensure!(
            data.clients.is_multiple_of(2),
            "sidekiq needs a worker for each producer: give an even number of clients"
        );
        Ok(())
    }

    fn write_turn(&mut self, connection: u32, data: &mut Data, batch: &mut Batch) {
        let queue = "queue:default";
        let is_worker = connection.is_multiple_of(2);
        if is_worker {
            let popped = Reply::Array(vec![Reply::Text(queue.into()), Reply::AnyText]);
            let pop = command!["BRPOP", "queue:critical", queue, "queue:low", 60];
            batch.push(pop, popped);
        } else {
            let length = Reply::IntegerIn(1..=i64::MAX);
            batch.push(
                command!["SADD", "queues", "default"],
                Reply::IntegerIn(0..=1),
            );
            batch.push(command!["LPUSH", queue, job(data)], length);
        }
    }

    fn verify(&self, client: &mut Client) -> Result<()> {
        let left = client.call_for_number(&["LLEN", "queue:default"])?;
        ensure!(left == 0, "{left} jobs are still in the queue");
        Ok(())
    }

    fn operations_per_turn(&self) -> f64 {
        0.5
    }
}

/// An operation, and an item, is a message of five fields. Each connection has a capped stream. In a turn, it adds
/// several messages, reads them as a member of a group, and acknowledges them.
#[derive(Default)]
struct Streams;

const MESSAGES_PER_TURN: u32 = 4;

/// Writes an `XADD`, and returns the ID of the message.
fn add_message(key: &str, data: &mut Data, batch: &mut Batch) -> String {
    let id = format!("{}-0", START_MS + data.next_serial());
    let cap = (data.items / data.clients).max(MESSAGES_PER_TURN);
    #[rustfmt::skip]
    batch.push(
        command![
            "XADD", key, "MAXLEN", "~", cap, id,
            "type", "order.created",
            "user", data.below(1_000_000),
            "trace", data.token(16),
            "amount", data.below(10_000),
            "note", data.text(60),
        ],
        Reply::Text(id.as_str().into()),
    );
    id
}

impl Workload for Streams {
    fn write_item(&mut self, item: u32, data: &mut Data, batch: &mut Batch) {
        add_message(&format!("events:{}", item % data.clients), data, batch);
    }

    fn prepare(&mut self, data: &mut Data, client: &mut Client) -> Result<()> {
        for connection in 0..data.clients {
            let key = format!("events:{connection}");
            client.call(&["XGROUP", "CREATE", &key, "workers", "$", "MKSTREAM"])?;
        }
        Ok(())
    }

    fn write_turn(&mut self, connection: u32, data: &mut Data, batch: &mut Batch) {
        let key = format!("events:{connection}");
        let ids = Vec::from_iter((0..MESSAGES_PER_TURN).map(|_| add_message(&key, data, batch)));

        let message =
            |id: &String| Reply::Array(vec![Reply::Text(id.as_str().into()), Reply::Texts(10)]);
        let messages = Reply::Array(ids.iter().map(message).collect());
        let stream = Reply::Array(vec![Reply::Text(key.as_str().into()), messages]);
        let read = [
            "XREADGROUP",
            "GROUP",
            "workers",
            "w1",
            "COUNT",
            "10",
            "STREAMS",
            &key,
            ">",
        ];
        batch.push_bytes(&read, Reply::Array(vec![stream]));

        let mut acknowledge = vec!["XACK", &key, "workers"];
        acknowledge.extend(ids.iter().map(String::as_str));
        batch.push_bytes(&acknowledge, Reply::Integer(MESSAGES_PER_TURN.into()));
    }

    fn operations_per_turn(&self) -> f64 {
        MESSAGES_PER_TURN.into()
    }
}

pub(super) const TRANSACTION: Definition = Definition::of::<TaskResults>("transaction", 20_000);

/// An operation stores the result of a task with five writes in a transaction, which is how redis-py sends a pipeline by
/// default. An item is a task.
#[derive(Default)]
struct TaskResults;

fn finish_task(task: u32, data: &mut Data, batch: &mut Batch) {
    let (job, result) = (format!("job:{task}"), format!("result:{task}"));
    let (ended_at, value) = (1_790_000_000 + data.next_serial(), data.text(80));
    batch.push_transaction(|batch| {
        let status = command!["HSET", job, "status", "finished", "ended_at", ended_at];
        batch.push(status, Reply::Integer(0));
        batch.push(command!["EXPIRE", job, 86_400], Reply::Integer(1));
        batch.push(command!["SET", result, value, "EX", 86_400], Reply::OK);
        batch.push(
            command!["HINCRBY", "worker", "done", 1],
            Reply::IntegerIn(1..=i64::MAX),
        );
        batch.push(command!["PUBLISH", job, "finished"], Reply::Integer(0));
    });
}

impl Workload for TaskResults {
    fn write_item(&mut self, item: u32, data: &mut Data, batch: &mut Batch) {
        finish_task(item, data, batch);
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        finish_task(data.any_item(), data, batch);
    }
}
