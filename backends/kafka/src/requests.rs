//! Requests to the primary and its answers, as records in a topic. An answer has the key of its request.
//!
//! Shape: Kafka cannot tell whether a primary listens. A server that gets no answer in time takes it that there is none.

use crate::client::{Client, Reader, TIMEOUT, Topic, header};
use anyhow::{Context as _, Result};
use dovetail_log::Requests;
use futures_util::future::LocalBoxFuture;
use rdkafka::Message as _;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The header that says whether a record is a `request` or an `answer`.
const KIND: &str = "Dovetail-Kind";
/// How long a server waits for an answer. Each new primary waits so long before it writes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before the primary reads the requests again after an error.
const RETRY: Duration = Duration::from_millis(500);

/// Sends a request. Returns the answer of another server, if one arrives in time.
pub(crate) async fn ask(client: &Client, request: &str) -> Result<Option<String>> {
    let key = client.new_key();
    let written = client.write(
        Topic::Requests,
        key.as_bytes(),
        (KIND, "request"),
        request.as_bytes(),
    );
    let reader = client.reader(Topic::Requests, written.await?)?;

    // The time counts from when this server can read its own request. A slow broker is not a missing primary.
    let own = timeout(TIMEOUT, reader.next()).await;
    own.context("cannot read the requests to the primary")??;

    let answer = async {
        loop {
            let record = reader.next().await?;
            if record.key() == Some(key.as_bytes()) && header(&record, KIND) == Some("answer") {
                let text = String::from_utf8_lossy(record.payload().unwrap_or_default());
                return Ok(text.into_owned());
            }
        }
    };

    if let Ok(answer) = timeout(ANSWER_TIMEOUT, answer).await {
        return answer.map(Some);
    }
    // No answer means no primary only if the broker still works, so check that.
    client.offsets(Topic::Requests).await.map(|_| None)
}

/// Returns a future that answers all requests of other servers from now on.
pub(crate) async fn answer(
    client: Rc<Client>,
    requests: Rc<Requests>,
) -> Result<LocalBoxFuture<'static, ()>> {
    let mut reader = listen(&client).await?;
    Ok(Box::pin(async move {
        loop {
            // A server that gets no answer asks again.
            let Err(error) = answer_all(&client, &reader, &requests).await;
            requests.report_failure(&error);

            reader = loop {
                sleep(RETRY).await;
                if let Ok(reader) = listen(&client).await {
                    break reader;
                }
            };
        }
    }))
}

async fn listen(client: &Client) -> Result<Reader> {
    let end = client.offsets(Topic::Requests).await?.end;
    client.reader(Topic::Requests, end)
}

/// Answers requests until something fails.
async fn answer_all(client: &Client, reader: &Reader, requests: &Requests) -> Result<Infallible> {
    loop {
        let record = reader.next().await?;
        let key = record.key().unwrap_or_default();
        if header(&record, KIND) == Some("request") && !client.is_own_key(key) {
            let answer = requests.answer(record.payload().unwrap_or_default());
            client
                .write(Topic::Requests, key, (KIND, "answer"), answer.as_bytes())
                .await?;
        }
    }
}
