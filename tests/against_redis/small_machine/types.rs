//! The types of values, each with the commands that fill and read it.
//!
//! `Shape::words` replaces the placeholders in the commands, which begin with `%`.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Type {
    pub(crate) name: &'static str,
    pub(crate) element: Element,
    /// Whether Redis needs a module for it.
    pub(crate) is_of_module: bool,
    /// The least and the most values that a shape has.
    pub(crate) values: (usize, usize),
    /// Makes an empty value, if the first element does not.
    pub(crate) create: Option<&'static str>,
    pub(crate) add: &'static str,
    pub(crate) write: SmallWrite,
    /// Its reply does not depend on the small writes.
    pub(crate) read: &'static str,
}

/// What a value consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Element {
    /// Texts of the size that the shape asks for.
    Text,
    /// One text.
    Whole,
    /// Embeddings of 768 dimensions.
    Vector,
    /// Short items, which only mark the memory of a sketch.
    Item,
    /// The samples of a time series. Millions of them would take long to add, so all series are copies of the first.
    Sample,
}

/// How a client writes to a value during an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SmallWrite {
    /// It adds a short element. The first number in the reply to this command counts the elements.
    Adds(&'static str),
    /// It sends this command, whose effect is not counted.
    Changes(&'static str),
}

use SmallWrite::{Adds, Changes};

const LIST: Type = Type {
    name: "list",
    element: Element::Text,
    is_of_module: false,
    values: (1, 16_000),
    create: None,
    add: "RPUSH %key %text",
    write: Adds("LLEN %key"),
    read: "LINDEX %key %n",
};

/// It becomes longer with each element.
pub(crate) const GROWING_STRING: Type = Type {
    name: "growing-string",
    values: (1, 16),
    add: "SETRANGE %key %offset %text",
    write: Changes("SETRANGE %key %offset !"),
    read: "GETRANGE %key %second-byte %last-byte",
    ..LIST
};

const BLOOM: Type = Type {
    name: "bloom",
    element: Element::Item,
    is_of_module: true,
    values: (1, 1600),
    // At this error rate, an item takes one byte.
    create: Some("BF.RESERVE %key 0.02 %bytes"),
    add: "BF.ADD %key %item",
    write: Changes("BF.ADD %key %new-item"),
    read: "BF.EXISTS %key %item",
};

pub(crate) const TYPES: [Type; 17] = [
    Type {
        name: "string",
        element: Element::Whole,
        values: (160, 160_000),
        add: "SET %key %text",
        ..GROWING_STRING
    },
    Type {
        name: "bitmap",
        create: Some("SETRANGE %key %bytes !"),
        ..GROWING_STRING
    },
    GROWING_STRING,
    LIST,
    Type {
        name: "hash",
        add: "HSET %key %item %text",
        write: Adds("HLEN %key"),
        read: "HGET %key %item",
        ..LIST
    },
    Type {
        name: "set",
        add: "SADD %key %text",
        write: Adds("SCARD %key"),
        read: "SISMEMBER %key %text",
        ..LIST
    },
    Type {
        name: "zset",
        add: "ZADD %key %n %text",
        write: Adds("ZCARD %key"),
        read: "ZSCORE %key %text",
        ..LIST
    },
    Type {
        name: "stream",
        add: "XADD %key %id body %text",
        write: Adds("XLEN %key"),
        read: "XRANGE %key %id %id",
        ..LIST
    },
    Type {
        name: "array",
        add: "ARSET %key %n %text",
        write: Adds("ARCOUNT %key"),
        read: "ARGET %key %n",
        ..LIST
    },
    Type {
        name: "vector-set",
        element: Element::Vector,
        values: (1, 1600),
        // A denser graph would take long to build.
        add: "VADD %key FP32 %vector %item NOQUANT M 4 EF 8",
        write: Changes(r#"VSETATTR %key %item {"seen":true}"#),
        read: "VEMB %key %item",
        ..LIST
    },
    Type {
        name: "json",
        is_of_module: true,
        create: Some("JSON.SET %key $ []"),
        add: "JSON.ARRAPPEND %key $ %document",
        write: Adds("JSON.ARRLEN %key $"),
        read: "JSON.GET %key %path",
        ..LIST
    },
    Type {
        name: "time-series",
        element: Element::Sample,
        is_of_module: true,
        values: (16, 16_000),
        add: "TS.ADD %key %n %reading",
        write: Adds("TS.INFO %key"),
        read: "TS.RANGE %key %n %n",
        ..LIST
    },
    BLOOM,
    Type {
        name: "cuckoo",
        create: Some("CF.RESERVE %key %bytes"),
        add: "CF.ADD %key %item",
        write: Changes("CF.ADD %key %new-item"),
        read: "CF.EXISTS %key %item",
        ..BLOOM
    },
    Type {
        name: "count-min",
        create: Some("CMS.INITBYDIM %key %width 8"),
        add: "CMS.INCRBY %key %item 1",
        write: Changes("CMS.INCRBY %key %item 0"),
        read: "CMS.QUERY %key %item",
        ..BLOOM
    },
    Type {
        name: "top-k",
        create: Some("TOPK.RESERVE %key 10 %width 4 0.9"),
        add: "TOPK.ADD %key %item",
        write: Changes("TOPK.ADD %key %new-item"),
        read: "TOPK.INFO %key",
        ..BLOOM
    },
    Type {
        name: "t-digest",
        // One digest never takes more than a few kilobytes.
        values: (1600, 16_000),
        create: Some("TDIGEST.CREATE %key"),
        add: "TDIGEST.ADD %key %n",
        write: Changes("TDIGEST.ADD %key %n"),
        read: "TDIGEST.MAX %key",
        ..BLOOM
    },
];
