//! Tests of how text becomes requests. A harmless change of form never changes them.

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::parameters::Choice as _;
use crate::trace::Trace;
use crate::trace::rows::saved_somehow;

/// `given` has values of the parameters `columns`, `separator`, `header`, `time-unit` and `format`.
fn parsed(file: impl AsRef<[u8]>, given: &str) -> Result<Trace> {
    let (mut dialect, mut options) = (Dialect::Any, TextOptions::default());
    for word in given.split_whitespace() {
        match word {
            "yes" | "no" => options.has_header = Some(word == "yes"),
            "twitter" => dialect = Dialect::Twitter,
            _ if let Some(separator) = Separator::named(word) => {
                options.separator = Some(separator)
            }
            _ if let Some(unit) = TimeUnit::named(word) => options.time_unit = Some(unit),
            _ => options.columns = Some(word.parse()?),
        }
    }
    Trace::parsed(|all| read(Text::open(file.as_ref())?, dialect, options, all))
}

#[test]
fn columns_come_from_the_header_or_the_user() {
    for (text, given, sizes) in [
        ("a\nb\n\na", "", [1, 1, 1]),
        ("block\n7\n8\n7", "", [1, 1, 1]),
        ("0\na\nb\na", "", [1, 1, 1]),
        ("0\n7\n0", "", [1, 1, 1]),
        ("\"x\"\n\"p1\"\n\"p2\"\n\"p1\"", "", [1, 1, 1]),
        ("x\ny\nx", "", [1, 1, 1]),
        (
            "\nkey size\n--- ----\na      5\nb      6\na      5\n",
            "",
            [5, 6, 5],
        ),
        (
            "key,size\na,5\n\u{feff}\"key\",size\nb,6\na,5\n",
            "",
            [5, 6, 5],
        ),
        ("#a\n#b\n#a", "no", [1, 1, 1]),
        ("\u{feff}Key\r\na\r\nb\r\na\r\n", "", [1, 1, 1]),
        ("size,key\n5,\"a,b\"\n1,\"a,c\"\n9,\"a,b\"\n", "", [5, 1, 9]),
        (
            "# by me\n# object, size\n7, 5\n8, 6\n\"7\", 5\n",
            "",
            [5, 6, 5],
        ),
        ("# made, today\nkey,size\n7,5\n8,6\n7,5\n", "", [5, 6, 5]),
        ("0\ta\t\t5\n0\tb\t\t6\n1\ta\t\t5\n", "2:4", [5, 6, 5]),
        ("time|key|size\n1|a|5\n2|b|6\n3|a|5\n", "", [5, 6, 5]),
        ("page size\na  5\nb 6 \na 5\n", "1", [1, 1, 1]),
        ("when,block\n1,a\n2,b\n3,a\n", "2", [1, 1, 1]),
        ("verb,page\nget,a\nget,b\nget,a\n", "2 yes", [1, 1, 1]),
        ("get,a\nget,b\nget,a\n", "2 no", [1, 1, 1]),
    ] {
        let expected = Vec::from_iter([0, 1, 0].into_iter().zip(sizes));
        assert_eq!(
            parsed(text, given).unwrap().keys_and_sizes(),
            expected,
            "{text}"
        );
    }
}

#[test]
fn lines_after_the_sample_are_read_and_counted() {
    let lines = (0..100).map(|key| format!("{},{}\n", key % 50, key + 1));
    let text = format!("id,size\n{}", lines.collect::<String>());
    let trace = parsed(text.trim_end(), "").unwrap();
    let expected = Vec::from_iter((0..100).map(|key| (key % 50, key + 1)));
    assert_eq!(trace.keys_and_sizes(), expected);
    assert_eq!(
        trace.stats.read_as,
        "text separated by commas, with keys from column 1 (id) and sizes from column 2 (size), from line 2"
    );

    let error = parsed(format!("{text}1,x\n"), "").unwrap_err();
    assert_eq!(error.to_string(), "line 102");
}

#[test]
fn rounded_key_is_refused_after_the_sample_too() {
    for row in ["KEY\n", "1,KEY,3,5,0,get,0\n"] {
        let text = row.repeat(200) + &row.replace("KEY", "1.23457E+15");
        let error = format!("{:#}", parsed(text, "no").unwrap_err());
        assert!(error.starts_with("line 201: a spreadsheet has"), "{error}");
    }
}

#[test]
fn first_requests_without_a_number_are_never_taken_for_a_title() {
    for (start, rest, columns, header) in [
        ("a\nb\nc\n", "7\n", "1", "no"),
        ("a,NA\nb,NA\nc,NA\n", "d,7\n", "1", "no"),
        ("a,\nb,\nc,\n", "d,7\n", "1", "no"),
        ("page,age\na,NA\nb,NA\nc,NA\n", "d,7\n", "1", "yes"),
        ("Monday,\npage,age\na,NA\nb,NA\nc,NA\n", "d,7\n", "1", "yes"),
    ] {
        let text = start.to_owned() + &rest.repeat(20);
        let error = parsed(&text, columns).unwrap_err().to_string();
        assert!(error.contains("a header or requests"), "{start}: {error}");

        let trace = parsed(&text, &format!("{columns} {header}")).unwrap();
        assert_eq!(trace.stats.requests, 23, "{start}");
    }
}

#[test]
fn first_row_may_be_long() {
    let text = format!("key,size,value\na,5,{}\nb,6,x\n", "x".repeat(100_000));
    assert_eq!(parsed(text, "").unwrap().keys_and_sizes(), [(0, 5), (1, 6)]);
}

#[test]
fn ambiguous_or_damaged_text_is_refused_with_the_line_or_the_remedy() {
    for (text, given, part) in [
        ("1,a,5\n", "", "has 3 columns (no header)"),
        (
            "id,key\n1,a\n",
            "",
            "(1 id, 2 key), and it is not clear which has the keys",
        ),
        (
            "key,io_size\na,5\n",
            "",
            "which has the sizes: pass columns=",
        ),
        ("verb,page\nget,a\n", "2", "pass header=yes or header=no"),
        (
            "size,key\n5,a\n\n6\n",
            "",
            "line 4: the number of columns changes from 2 to 1",
        ),
        ("size,key\n5,\n", "", "line 2: column 2 is empty"),
        (
            "a,-5\n",
            "1:2",
            "line 1: needs a size in bytes below 4 GiB: '-5'",
        ),
        ("a,5\n", "1:3", "has no column 3, only 2"),
        ("key,op,size,op_count\n", "no", "leave out header=no"),
        ("a\n", "0", "from 1"),
        ("# nothing\n", "", "has no requests"),
    ] {
        let error = format!("{:#}", parsed(text, given).unwrap_err());
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn operations_are_ignored_only_on_request_or_in_a_block_trace() {
    let text = "key,op,size,ttl\na,get,5,9\na,delete,5,9\n";
    let error = parsed(text, "").unwrap_err().to_string();
    assert!(
        error.contains("(op, ttl): pass columns=1:3 to treat every line as a read"),
        "{error}"
    );

    for (text, given, ignored) in [
        (text, "1:3", "ignored: op, ttl)"),
        (
            "version,time,op,size,lbn\n1,7,2a,512,9\n",
            "",
            "ignored: version, time, op)",
        ),
        ("1,a,get\n", "2", "ignored: column 1, column 3)"),
    ] {
        let read_as = parsed(text, given).unwrap().stats.read_as;
        assert!(read_as.ends_with(ignored), "{read_as}");
    }
}

#[test]
fn separator_within_values_never_moves_the_columns() {
    for (row, given) in [
        ("0,5;KEY;SIZE", "2:3"),
        ("7\tKEY,1\tSIZE", "2:3"),
        ("2027-01-05 14:30:00,KEY,SIZE", "2:3"),
        ("7, KEY, SIZE", "2:3"),
        ("7,\"x KEY y\",SIZE", "2:3"),
        ("7;KEY,1;SIZE", "2:3 semicolon"),
    ] {
        let row = |(key, size)| row.replace("KEY", key).replace("SIZE", size) + "\n";
        let text = [("a", "5"), ("b", "6"), ("a", "5")].map(row).concat();
        let trace = parsed(&text, given).unwrap();
        assert_eq!(trace.keys_and_sizes(), [(0, 5), (1, 6), (0, 5)], "{text}");
    }
}

#[test]
fn description_has_the_separator_and_the_unit_and_counts_the_skipped_lines() {
    for (text, expected) in [
        (
            "Requests;\n;\nkey;size\na;5\n\nkey;size\nb;0\n;\n",
            "text separated by semicolons, with keys from column 1 (key) and sizes from column 2 (size), from line 4, \
             skipping 5 lines without a request, skipping 1 requests of size 0",
        ),
        (
            "# by me\na\nb\n",
            "text, with one key per line and no sizes, from line 2, skipping 1 line without a request",
        ),
        (
            "1799179200000\ta\t1\t5\t0\tget\t0\n",
            "Twitter's format with operations, separated by tabs, with keys from column 2, sizes from column 3 plus column \
             4 and times in milliseconds, from line 1",
        ),
    ] {
        assert_eq!(parsed(text, "").unwrap().stats.read_as, expected);
    }
}

#[test]
fn unclear_form_is_refused_with_its_cause() {
    let twitter = "1,a,1,1,0,get,0\n2,a,1,1,0,get,0\n";
    let after_twitter = |line: &str| format!("{twitter}{line}\n");
    for (text, given, part) in [
        (
            "7;a,1;5\n8;b,1;6\n",
            "2",
            "separator=comma or separator=semicolon",
        ),
        (
            "time,key\n0,5,a\n1,5,b\n",
            "2",
            "line 1 names 2 columns, but",
        ),
        (
            "My trace\n7 a 5\n7 b 6\n",
            "2",
            "remove it if it is a title",
        ),
        ("Keys of Monday\na\nb\n", "", "line 1 may be a title"),
        ("key,size\na\nb\nc\n", "", "line 1 may be a title"),
        ("0,1,2\n7,8,9\n", "2:3", "line 1 may be a title"),
        ("red hat\nblue hat\ncap\n", "", "format=txt"),
        ("Monday\nkey\na\nb\n", "", "line 2 looks like a header"),
        (
            "key,size\n\"a,5\nb,6\n",
            "",
            "line 2: a quote is not closed",
        ),
        ("key;size\na;100.000\n", "", "thousands separator"),
        (
            "key,size\n1.23457E+15,5\n",
            "",
            "line 2: a spreadsheet has rounded",
        ),
        (
            "0,17,a,1,1,0,get,0\n",
            "",
            "pass format=twitter if they are",
        ),
        (
            &format!("a,b,c,d,e,f,g\n{twitter}"),
            "",
            "pass format=twitter",
        ),
        (
            &after_twitter("3,a,1,1,0,touch,0"),
            "",
            "line 3: 'touch' is not",
        ),
        (
            &after_twitter("3,a,1,-1,0,get,0"),
            "",
            "'-1' is not a whole number",
        ),
        (
            &after_twitter("3,a,get,0"),
            "",
            "columns changes from 7 to 4",
        ),
        (
            &after_twitter("1799179200000,a,1,1,0,get,0"),
            "",
            "not in seconds",
        ),
    ] {
        let error = format!("{:#}", parsed(text, given).unwrap_err());
        assert!(error.contains(part), "{text}: {error}");
    }
}

#[derive(Clone, Debug)]
enum Cell {
    Text(String),
    Number(u64),
    Time(u64),
}

/// The choices that a program or its user makes when saving a table.
#[derive(Debug)]
struct Form {
    separator: &'static str,
    quotes_all_text: bool,
    /// What follows a whole number. `e` stands for scientific notation.
    decimals: &'static str,
    units_per_second: u64,
    has_empty_column: bool,
}

impl Form {
    fn random(rng: &mut SmallRng) -> Self {
        let separator = *[",", "\t", ";", "|", " "].choose(rng).unwrap();
        let decimals = if separator == ";" { ",0" } else { ".0" };
        Self {
            separator,
            quotes_all_text: rng.random(),
            decimals: ["", "e", decimals][rng.random_range(0..3)],
            units_per_second: 1000_u64.pow(rng.random_range(0..3)),
            has_empty_column: separator != " " && rng.random_ratio(1, 4),
        }
    }

    fn cell(&self, cell: &Cell) -> String {
        match cell {
            Cell::Text(text) if self.quotes_all_text || text.contains(self.separator) => {
                format!("\"{text}\"")
            }
            Cell::Text(text) => text.clone(),
            Cell::Number(number) if self.decimals == "e" => format!("{number:e}"),
            Cell::Number(number) => format!("{number}{}", self.decimals),
            Cell::Time(seconds) => self.cell(&Cell::Number(seconds * self.units_per_second)),
        }
    }

    fn line(&self, row: &[Cell]) -> String {
        let cells: Vec<_> = row.iter().map(|cell| self.cell(cell)).collect();
        cells.join(self.separator)
            + if self.has_empty_column {
                self.separator
            } else {
                ""
            }
    }
}

/// A request with the columns that `names` lists.
fn random_row(names: &[&str], index: u64, key_part: &str, rng: &mut SmallRng) -> Vec<Cell> {
    let cell = |name: &&str| match *name {
        "time" | "op_time" => Cell::Time(1_799_179_200 + index / 3),
        "key" => Cell::Text(format!("page{key_part}{}", rng.random_range(0..9))),
        "op" | "operation" if index > 0 && rng.random() => Cell::Text("set".to_owned()),
        "op" | "operation" => Cell::Text("get".to_owned()),
        "op_count" => Cell::Number(rng.random_range(1..3)),
        _ => Cell::Number(*[7, 300, 4096, 100_000].choose(rng).unwrap()),
    };
    names.iter().map(cell).collect()
}

/// Saves random requests in many forms, each of which must give the trace of the plain form.
fn check_forms(columns: &str, needs_header: bool) {
    let plain = Form {
        separator: ",",
        quotes_all_text: false,
        decimals: "",
        units_per_second: 1,
        has_empty_column: false,
    };
    let names: Vec<_> = columns.split(',').collect();

    for seed in 0..100 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let key_part = *[":", ",", ";", " ", "|", "\u{e9}"].choose(rng).unwrap();
        let header = names.iter().map(|&name| Cell::Text(name.to_owned()));
        let mut rows = vec![header.collect::<Vec<_>>()];
        let count = rng.random_range(10..130);
        rows.extend((0..count).map(|index| random_row(&names, index, key_part, rng)));
        let clean: String = rows.iter().map(|row| plain.line(row) + "\n").collect();

        let form = Form::random(rng);
        let has_header = needs_header || rng.random();
        if has_header {
            change_columns(&mut rows, &form, rng);
        } else {
            rows.remove(0);
        }
        let mut lines: Vec<_> = rows.iter().map(|row| form.line(row)).collect();
        for _ in 0..rng.random_range(0..3) {
            let empty = form.separator.repeat(rng.random_range(0..4));
            lines.insert(rng.random_range(0..=lines.len()), empty);
        }
        let titles = [
            "",
            "Requests",
            "Requests of March",
            "# Exported: today, by me",
        ];
        // Where spaces separate, several words directly above the requests could be a header.
        let is_clear = has_header || form.separator != " ";
        let title = titles[..if is_clear { 4 } else { 2 }].choose(rng).unwrap();
        lines.insert(0, (*title).to_owned());

        let found = parsed(saved_somehow(&lines, rng), "");
        let found = found
            .map(|trace| trace.requests())
            .map_err(|error| format!("{error:#}"));
        let expected = parsed(clean, "").unwrap().requests();
        assert_eq!(
            found,
            Ok(expected),
            "seed {seed}, {form:?}: {:?}",
            &lines[..5]
        );
    }
}

/// Puts the columns in another order, and may number the rows as R and pandas do.
fn change_columns(rows: &mut [Vec<Cell>], form: &Form, rng: &mut SmallRng) {
    let mut order: Vec<_> = (0..rows[0].len()).collect();
    order.shuffle(rng);
    let has_row_numbers = rng.random();
    for (row, number) in rows.iter_mut().zip(0..) {
        *row = order.iter().map(|&column| row[column].clone()).collect();
        match (has_row_numbers, number) {
            (false, _) => {}
            (true, 0) if form.separator == " " => {}
            (true, 0) => row.insert(0, Cell::Text(String::new())),
            (true, _) => row.insert(0, Cell::Text(format!("{number}"))),
        }
    }
}

#[test]
fn form_of_a_table_changes_no_request() {
    check_forms("time,key,size", true);
}

#[test]
fn form_of_a_trace_of_twitter_changes_no_request() {
    check_forms("time,key,key size,value size,client,operation,TTL", false);
}

#[test]
fn form_of_a_trace_of_meta_changes_no_request() {
    check_forms("op_time,key,key_size,op,op_count,size,ttl", true);
}

#[test]
fn form_of_a_list_of_keys_changes_no_request() {
    for seed in 0..100 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let keys: Vec<u32> = (0..20).map(|_| rng.random_range(0..9)).collect();
        let form = ["KEY", " KEY ", "\"KEY\""].choose(rng).unwrap();
        let heading = ["", "key", "block", "Blocks, as of Monday", "# by me"];
        let mut lines = vec![(*heading.choose(rng).unwrap()).to_owned()];
        lines.extend(keys.iter().map(|key| form.replace("KEY", &key.to_string())));
        lines.insert(rng.random_range(0..=lines.len()), " ".to_owned());

        let found = parsed(saved_somehow(&lines, rng), "").unwrap().requests();
        let expected = Trace::of_keys("t", &keys).unwrap().requests();
        assert_eq!(found, expected, "seed {seed}");
    }
}

#[test]
fn columns_without_names_are_read_as_r_and_pandas_label_them() {
    let rows = ["5,a,1,9,0,set,7", "6,a,1,9,0,get,0", "8,b,1,4,0,get,0"];
    let expected = parsed(rows.join("\n"), "").unwrap().requests();
    for (header, prefix, given) in [
        ("0,1,2,3,4,5,6", "", ""),
        (",0,1,2,3,4,5,6", "3,", ""),
        ("\"\",V1,V2,V3,V4,V5,V6,V7", "\"3\",", ""),
        ("when,what,a,b,who,verb,life", "", "twitter s"),
    ] {
        let text = format!("{header}\n{prefix}{}", rows.join(&format!("\n{prefix}")));
        assert_eq!(
            parsed(text, given).unwrap().requests(),
            expected,
            "{header}"
        );
    }
}

/// Twitter's lines for these times.
fn log_at(times: impl Iterator<Item = impl std::fmt::Display>) -> String {
    let line = |(number, time)| format!("{time},page:{},10,100,0,get,0\n", number % 7);
    times.enumerate().map(line).collect()
}

#[test]
fn times_that_run_backwards_are_refused_unless_they_only_jitter_or_straggle() {
    let jittering = (0..600).map(|at| at + 2 * (at % 2));
    let straggling = (0..600).map(|at| if at % 150 == 149 { at - 90 } else { at });
    for log in [log_at(jittering), log_at(straggling)] {
        parsed(log, "").unwrap();
    }

    let joined = log_at((0..300).chain(0..300));
    let reversed = log_at((0..600).rev());
    for (log, first) in [(joined, 301), (reversed, 4)] {
        let error = format!("{:#}", parsed(log, "").unwrap_err());
        assert!(
            error.contains(&format!("first in request {first}. Sort")),
            "{error}"
        );
    }
}

#[test]
fn doubt_about_times_is_settled_by_their_unit_and_not_by_the_format() {
    let head = "time_ms,key,key_size,value_size,client,operation,ttl\n";
    let millis = head.to_owned() + &log_at((0..50).map(|at| at * 1000));
    let error = format!("{:#}", parsed(&millis, "twitter").unwrap_err());
    assert!(error.contains("time-unit="), "{error}");
    let operations = parsed(&millis, "twitter ms").unwrap().stats.operations;
    assert_eq!(operations.unwrap().seconds, 49);

    let commas = log_at((0..50).map(|at| format!("{at},250")));
    let error = format!("{:#}", parsed(commas, "twitter").unwrap_err());
    assert!(error.contains("decimal commas"), "{error}");
}
