//! The commands that describe a Bloom filter: BF.CARD, BF.INFO and BF.DEBUG.

use super::link::Link;
use super::redis::RedisBloom;
use super::request::acts_as_valkey;
use super::valkey::{Growth, HEADER_BYTES, ValkeyBloom};
use crate::filters::read_existing;
use crate::filters::stored::{Filter, whole};
use crate::filters::tables::{Bounds, TABLES_MAX};
use crate::table::Limit;
use dovetail_command::collections::read;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::module::boxed;
use dovetail_resp::{Args, Reply};

/// The bytes that BF.INFO adds to the field Size: once for the filter, and once for each link. Redis adds the same.
const FILTER_OVERHEAD: u64 = 32;
const LINK_OVERHEAD: u64 = 64;

/// A link, with the size of the table that it describes.
struct Table {
    link: Link,
    bytes: u64,
    bits: u64,
}

struct Facts {
    items: u64,
    /// `None` for a filter that does not grow.
    expansion: Option<u32>,
    hash_width: u32,
    tables: Vec<Table>,
    /// `None` for a filter in the format of Redis.
    growth: Option<Growth>,
}

enum Field {
    Integer(u64),
    Double(f64),
    Null,
}

impl Facts {
    /// Collects the facts about the filter in `entry`, which may have either format.
    fn of(entry: Entry<'_>) -> Result<Self, CmdError> {
        if let Some(filter) = boxed::<ValkeyBloom>(entry) {
            let tables = filter
                .links
                .iter()
                .zip(filter.tables.iter())
                .map(|(link, table)| Table {
                    link: *link,
                    bytes: table.len() as u64,
                    bits: (table.len() - HEADER_BYTES) as u64 * 8,
                });
            let counts = filter.links.iter().map(|link| link.items);
            return Ok(Self {
                items: counts.fold(0, u64::saturating_add),
                expansion: Some(filter.growth.expansion).filter(|factor| *factor > 0),
                hash_width: 64,
                tables: tables.collect(),
                growth: Some(filter.growth),
            });
        }

        let filter = whole::<RedisBloom>(entry)?;
        let links = filter.links.iter().zip(filter.tables().iter());
        let tables = links.map(|(redis_link, table)| Table {
            link: redis_link.link,
            bytes: table.len() as u64,
            bits: redis_link.bits,
        });
        Ok(Self {
            items: filter.items,
            expansion: filter.expansion(),
            hash_width: filter.hash_width(),
            tables: tables.collect(),
            growth: None,
        })
    }

    /// The fields of BF.INFO, each with the keyword that selects it and its name in the reply.
    fn fields(&self, bounds: Bounds) -> Vec<(&'static str, &'static str, Field)> {
        use Field::{Double, Integer, Null};
        let mut capacity = 0_u64;
        let mut size = FILTER_OVERHEAD;
        for table in &self.tables {
            capacity = capacity.saturating_add(table.link.capacity);
            size += LINK_OVERHEAD + table.bytes;
        }

        let expansion = self.expansion.map_or(Null, |factor| Integer(factor.into()));
        let tables = self.tables.len() as u64;
        let mut fields = vec![
            ("capacity", "Capacity", Integer(capacity)),
            ("size", "Size", Integer(size)),
            ("filters", "Number of filters", Integer(tables)),
            ("items", "Number of items inserted", Integer(self.items)),
            ("expansion", "Expansion rate", expansion),
        ];

        if let Some(growth) = self.growth {
            fields.push(("error", "Error rate", Double(growth.error)));
            if self.expansion.is_some() {
                let (capacity_max, _) = growth.capacity_max(self.tables[0].link.capacity, bounds);
                fields.push(("tightening", "Tightening ratio", Double(growth.tightening)));
                fields.push((
                    "maxscaledcapacity",
                    "Max scaled capacity",
                    Integer(capacity_max),
                ));
            }
        }
        fields
    }
}

impl Field {
    fn reply(&self, reply: &mut Reply<'_>) {
        match *self {
            Self::Integer(number) => reply.unsigned(number),
            Self::Double(number) => reply.double(number),
            Self::Null => reply.null(),
        }
    }
}

/// Replies: the number of items; 0 for a missing key.
pub(super) fn card(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let found = |entry: Entry<'_>, reply: &mut Reply<'_>| {
        reply.unsigned(Facts::of(entry)?.items);
        Ok(())
    };
    read(ctx, args, |reply| reply.integer(0), found)
}

/// `BF.INFO key [field]`. Replies: all fields with their names, or one field. Redis and Valkey wrap
/// them differently.
pub(super) fn info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(ctx.arity_error());
    }
    let as_valkey = acts_as_valkey(ctx);
    let bounds = Bounds {
        bytes: Limit(ctx.config.sketches.bf_memory_usage_limit),
        tables: TABLES_MAX,
    };

    read_existing(ctx, args, &mut |entry, reply| {
        let fields = Facts::of(entry)?.fields(bounds);
        let Some(wanted) = args.try_get(2) else {
            if as_valkey {
                reply.array(2 * fields.len())
            } else {
                reply.map(fields.len())
            }
            for (_, name, value) in &fields {
                reply.simple(name);
                value.reply(reply);
            }
            return Ok(());
        };

        let found = fields.iter().find(|(keyword, ..)| is(wanted, keyword));
        let (_, name, value) = found.ok_or(CmdError::fixed("Invalid information value"))?;
        // Valkey replies with the bare value.
        if !as_valkey {
            if reply.is_resp3() {
                reply.map(1);
                reply.simple(name);
            } else {
                reply.array(1);
            }
        }
        value.reply(reply);
        Ok(())
    })
}

/// `BF.DEBUG key`. Replies: a line with the number of items, and a line for each link.
pub(super) fn debug(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_existing(ctx, args, &mut |entry, reply| {
        let facts = Facts::of(entry)?;
        reply.array(1 + facts.tables.len());
        reply.bulk(format!("size:{}", facts.items).as_bytes());

        for Table { link, bytes, bits } in facts.tables {
            let capacity = link.capacity;
            let items = link.items;
            let hashes = link.hashes;
            let hash_width = facts.hash_width;
            let ratio = six_digits(link.error);
            let line = format!(
                "bytes:{bytes} bits:{bits} hashes:{hashes} hashwidth:{hash_width} \
                 capacity:{capacity} size:{items} ratio:{ratio}"
            );
            reply.bulk(line.as_bytes());
        }
        Ok(())
    })
}

/// Formats a rate as `%g` does in C: with six significant digits, and with an exponent below 0.0001.
fn six_digits(rate: f64) -> String {
    let text = format!("{rate:.5e}");
    let (digits, exponent) = text.split_once('e').unwrap_or_default();
    match exponent.parse::<i32>() {
        Ok(exponent @ ..-4) => {
            let digits = digits.trim_end_matches('0').trim_end_matches('.');
            format!("{digits}e{exponent:03}")
        }
        _ => text.parse().unwrap_or(rate).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_printed_as_c_prints_them() {
        let texts = [0.005, 0.000_123_456_78, 0.000_006_172_838, 5e-301].map(six_digits);
        assert_eq!(texts, ["0.005", "0.000123457", "6.17284e-06", "5e-301"]);
    }
}
