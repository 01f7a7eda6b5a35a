//! Results with several values for each timestamp: those of several aggregators, or of several series.

use crate::aggregate::Aggregator;
use crate::chunk::Sample;
use crate::range::{Query, Room, TooLarge, Visible};
use crate::samples::Order;

/// Columns of samples. Invariant: all columns have the same timestamps, in the order of the query.
#[derive(Debug)]
pub(crate) struct Table(Vec<Vec<Sample>>);

impl Table {
    /// The result of `query` for one series: a column for each of `aggregators`, or one with the samples if there are none.
    pub(crate) fn of_series(
        query: &Query,
        series: Visible<'_>,
        aggregators: &[Aggregator],
        room: &mut Room<'_>,
    ) -> Result<Self, TooLarge> {
        if aggregators.len() < 2 {
            let rows = query.rows(series, aggregators.first().copied(), room)?;
            return Ok(Self(vec![rows]));
        }

        // The first pass over the samples is free, as for a single aggregator.
        room.spend(
            query
                .pass_steps(series)
                .saturating_mul(aggregators.len() as u64 - 1),
        )?;

        let columns = aggregators
            .iter()
            .map(|aggregator| query.rows(series, Some(*aggregator), room));
        let columns = columns.collect::<Result<_, _>>()?;
        // A bucket may have samples for only some aggregators, because most of them skip NaN.
        Self::aligned(
            columns,
            &|column| aggregators[column].of_nothing(),
            query,
            room,
        )
    }

    /// Puts `tables` side by side. A table without a row for some timestamp has NaN there.
    pub(crate) fn joined(
        tables: Vec<Self>,
        query: &Query,
        room: &mut Room<'_>,
    ) -> Result<Self, TooLarge> {
        let columns = tables.into_iter().flat_map(|table| table.0).collect();
        Self::aligned(columns, &|_| f64::NAN, query, room)
    }

    /// Gives each column the timestamps of all others, up to COUNT. `filler` has the missing value for each column.
    fn aligned(
        mut columns: Vec<Vec<Sample>>,
        filler: &dyn Fn(usize) -> f64,
        query: &Query,
        room: &mut Room<'_>,
    ) -> Result<Self, TooLarge> {
        let mut times: Vec<u64> = columns.iter().flatten().map(|row| row.time).collect();
        // The stable sort merges the runs that are sorted already.
        match query.order {
            Order::OldestFirst => times.sort(),
            Order::NewestFirst => times.sort_by_key(|time| !time),
        }
        times.dedup();
        times.truncate(query.count);

        let missing = columns
            .iter()
            .map(|column| times.len().saturating_sub(column.len()));
        room.take_fillers(missing.sum())?;

        for (index, column) in columns.iter_mut().enumerate() {
            let value = filler(index);
            let mut own = std::mem::take(column).into_iter().peekable();
            let cell = |&time| {
                own.next_if(|row| row.time == time)
                    .unwrap_or(Sample { time, value })
            };
            *column = times.iter().map(cell).collect();
        }
        Ok(Self(columns))
    }

    /// The number of rows.
    pub(crate) fn len(&self) -> usize {
        self.0.first().map_or(0, Vec::len)
    }

    /// The samples, if there is only one column.
    pub(crate) fn single_column(&self) -> Option<&[Sample]> {
        match &self.0[..] {
            [column] => Some(column),
            _ => None,
        }
    }

    /// The timestamp and the values of each row.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (u64, impl ExactSizeIterator<Item = f64>)> {
        (0..self.len()).map(move |row| {
            let values = self.0.iter().map(move |column| column[row].value);
            (self.0[0][row].time, values)
        })
    }
}
