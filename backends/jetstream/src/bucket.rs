//! Looks into the stream below the object store, where the pieces of interrupted snapshots can be found.
//!
//! Shape: an object has one subject for its pieces, and one for its description. An upload writes the description last, and
//! the object store can list and delete only what has one. So this module removes by subject, all but what must stay.

use anyhow::Result;
use async_nats::jetstream::Context;
use async_nats::jetstream::object_store::ObjectInfo;
use async_nats::jetstream::stream::Stream;
use futures_util::TryStreamExt as _;
use std::collections::BTreeMap;
use std::time::SystemTime;

/// An object whose upload has ended.
pub(crate) struct Described {
    pub(crate) info: ObjectInfo,
    /// The subject and the sequence of its description.
    subject: String,
    pub(crate) sequence: u64,
    pub(crate) stored_at: SystemTime,
}

/// What an object store contains at one moment.
pub(crate) struct Contents {
    stream: Stream<()>,
    bucket: String,
    /// The number of messages of each subject.
    subjects: BTreeMap<String, usize>,
}

impl Contents {
    pub(crate) async fn read(context: &Context, bucket: String) -> Result<Self> {
        let stream = context.get_stream_no_info(format!("OBJ_{bucket}")).await?;
        let subjects = stream.info_with_subjects(">").await?.try_collect().await?;
        Ok(Self {
            stream,
            bucket,
            subjects,
        })
    }

    fn subject_of_pieces(&self, object: &ObjectInfo) -> String {
        format!("$O.{}.C.{}", self.bucket, object.nuid)
    }

    pub(crate) fn has_all_pieces(&self, object: &ObjectInfo) -> bool {
        let count = self.subjects.get(&self.subject_of_pieces(object));
        count.is_some_and(|count| *count >= object.chunks)
    }

    /// The objects whose uploads have ended, oldest first.
    pub(crate) async fn objects(&self) -> Result<Vec<Described>> {
        let prefix = format!("$O.{}.M.", self.bucket);
        let mut objects = Vec::new();
        for subject in self.subjects.keys().filter(|it| it.starts_with(&prefix)) {
            let message = self.stream.get_last_raw_message_by_subject(subject).await?;
            if let Ok(info) = serde_json::from_slice(&message.payload) {
                objects.push(Described {
                    info,
                    subject: subject.clone(),
                    sequence: message.sequence,
                    stored_at: message.time.into(),
                });
            }
        }

        objects.sort_by_key(|object| object.sequence);
        Ok(objects)
    }

    /// Removes everything that belongs to none of the `kept` objects.
    pub(crate) async fn remove_except(mut self, kept: &[Described]) -> Result<()> {
        for object in kept {
            self.subjects.remove(&object.subject);
            self.subjects.remove(&self.subject_of_pieces(&object.info));
        }

        for subject in self.subjects.into_keys() {
            self.stream.purge().filter(subject).await?;
        }
        Ok(())
    }
}
