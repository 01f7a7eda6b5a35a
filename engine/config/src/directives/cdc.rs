//! Directives for change data capture.

use super::replication::check_name;
use super::{int, memory};
use crate::directive::group;
use crate::setting::{Kind, Secret, Text};

group! {
    /// Change data capture: a topic with the value of each key that changes.
    Cdc at cdc {
        /// The Kafka or NATS JetStream brokers to which a primary publishes the value of each key that changes.
        /// The address has the same form as for `replication-log`. Give every server of a dataset the same
        /// setting. See docs/operations/cdc.md.
        url: Secret = Secret::default(),
        "cdc-url", Kind::Secret, StartOnly, Live;

        /// Name of the Kafka topic or NATS stream for change data capture. All shards of a cluster share one topic,
        /// but each dataset needs its own.
        topic: Text = Text::from("dovetail-cdc"),
        "cdc-topic", Kind::Checked { shape: "letters, digits, - and _", check: check_name }, StartOnly, Live;

        /// Number of partitions if the server has to create the Kafka topic. An existing topic keeps its partitions.
        partitions: u32 = 12,
        "cdc-partitions", int(1, 10_000), StartOnly, Live;

        /// Whether each record includes its schema, as Kafka Connect needs it for Debezium's transformations. This adds
        /// about 1 KB to each record.
        schema: bool = false,
        "cdc-schema", Kind::Bool, StartOnly, Live;

        /// Minimum time in milliseconds between two batches of changed keys. A key that changes several times
        /// within this time gets one record, with its latest value.
        interval_ms: u32 = 100,
        "cdc-interval-ms", int(0, 5_000), Mutable, Live;

        /// Memory for changes that the broker has not stored yet. When it is full, the server stops tracking
        /// changes and later compares the whole topic with the dataset. It does not count towards `maxmemory`.
        /// With `maxmemory auto`, the default is limited to a sixteenth of maxmemory. Without `maxmemory`, it is limited
        /// to a 32nd of the container's memory.
        buffer_size: u64 = Cdc::DEFAULT_BUFFER_SIZE,
        "cdc-buffer-size", memory(16 << 10), Mutable, Live;

        /// A collection up to this size in bytes is published as a whole after each change. For a larger one, the
        /// records carry only the changed elements.
        max_whole_size: u32 = 16 << 10,
        "cdc-max-whole-size", Kind::Memory { low: 0, high: 64 << 20 }, Mutable, Live;

        /// Maximum size of a record in bytes. Larger values are published in parts. Keep it below the message
        /// size limit of the broker.
        max_record_size: u32 = 512 << 10,
        "cdc-max-record-size", Kind::Memory { low: 64 << 10, high: 64 << 20 }, StartOnly, Live;
    }
}

impl Cdc {
    /// The default of `cdc-buffer-size`, in bytes.
    pub const DEFAULT_BUFFER_SIZE: u64 = 64 << 20;
}
