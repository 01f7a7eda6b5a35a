//! Tests of the saved forms of documents.

use super::load;
use super::long_text::{self, BATCH_BYTES};
use crate::document::tests::{Random, pack};
use crate::document::{Document, LOADED_DEPTH_MAX};
use crate::text;
use dovetail_seam::value_type::ModuleItem::{Double, Text, Unsigned};
use dovetail_seam::value_type::{
    ItemReader, ItemWriter, ModuleItem, ModuleValue, Position, Rebuilt, ValueType as _,
};

/// Receives the one string of a saved document.
#[derive(Default)]
struct Saved {
    is_sliced: bool,
    announced: Option<usize>,
    text: Vec<u8>,
    longest_part: usize,
}

impl ItemWriter for Saved {
    fn key(&self) -> &[u8] {
        b"k"
    }

    fn any_item(&mut self, item: &ModuleItem) {
        panic!("a document is saved as text, not as {item:?}");
    }

    fn text(&mut self, text: &[u8]) {
        self.begin_text(text.len());
        self.text_part(text);
    }

    fn begin_text(&mut self, len: usize) {
        assert_eq!(self.announced.replace(len), None);
    }

    fn text_part(&mut self, part: &[u8]) {
        self.longest_part = self.longest_part.max(part.len());
        self.text.extend_from_slice(part);
    }

    fn is_sliced(&self) -> bool {
        self.is_sliced
    }

    fn is_full(&self) -> bool {
        false
    }
}

fn saved(value: &dyn ModuleValue, is_sliced: bool) -> Saved {
    let mut out = Saved {
        is_sliced,
        ..Saved::default()
    };
    let mut from = Position::START;
    while let Some(next) = value.save(from, &mut out) {
        from = next;
    }
    assert_eq!(out.announced, Some(out.text.len()));
    out
}

/// Returns the text of the document that `items` are in `version`, or `None` if they are refused.
fn loaded(version: u16, items: &[ModuleItem]) -> Option<String> {
    let mut items = ItemReader::new(items.to_vec());
    let value = load(version, &mut items).ok()?;
    assert_eq!(items.left(), 0);
    String::from_utf8(saved(&*value, false).text).ok()
}

fn string(text: &str) -> ModuleItem {
    Text(text.into())
}

fn cbor(hex: &str) -> Vec<u8> {
    let hex = hex.replace(' ', "");
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

fn document(json: &str) -> Document {
    Document::new(&text::parse(json, LOADED_DEPTH_MAX).unwrap().bytes)
}

#[test]
fn versions_2_and_3_are_text() {
    let json = string("{ \"a\": 1 }");
    let with_extras = [json.clone(), Unsigned(1), string("x"), string("y")];
    assert_eq!(loaded(2, &with_extras).unwrap(), r#"{"a":1}"#);
    assert_eq!(
        loaded(2, &[json.clone(), Unsigned(0)]).unwrap(),
        r#"{"a":1}"#
    );
    assert_eq!(loaded(3, &[json]).unwrap(), r#"{"a":1}"#);
    assert_eq!(loaded(3, &[string("{")]), None);
    assert_eq!(loaded(3, &[Text(b"\"\xff\"".to_vec())]), None);
}

#[test]
fn version_0_is_a_tree_of_items() {
    let numbers = |numbers: &[u64]| numbers.iter().copied().map(Unsigned).collect::<Vec<_>>();
    let items = [
        numbers(&[32, 2, 128]),
        vec![string("a")],
        numbers(&[64, 4, 1, 16]),
        vec![
            string("1"),
            Unsigned(4),
            Double(1.5),
            Unsigned(2),
            string("x"),
        ],
        vec![
            Unsigned(128),
            string("d"),
            Unsigned(8),
            Unsigned(u64::MAX - 1),
        ],
    ];
    let items = items.concat();
    assert_eq!(
        loaded(0, &items).unwrap(),
        r#"{"a":[null,true,1.5,"x"],"d":-2}"#
    );
    for end in 0..items.len() {
        assert_eq!(loaded(0, &items[..end]), None);
    }
    assert_eq!(loaded(0, &numbers(&[64, u64::MAX, 1])), None);
    assert_eq!(loaded(0, &[Unsigned(4), Double(f64::NAN)]), None);
    assert_eq!(loaded(0, &numbers(&[64, 1].repeat(100_000))), None);
}

#[test]
fn version_4_is_cbor_with_typed_arrays() {
    for (hex, json) in [
        (
            "A2 6161 D848 43 0102FF 6162 F93E00",
            r#"{"a":[1,2,-1],"b":1.5}"#,
        ),
        ("84 F4 F5 F6 3863", "[false,true,null,-100]"),
        (
            "82 1BFFFFFFFFFFFFFFFF FB3FB999999999999A",
            "[18446744073709551615,0.1]",
        ),
        ("FA3DCCCCCD", "0.10000000149011612"),
        ("D855 48 CDCCCC3D 0000003F", "[0.1,0.5]"),
        ("D854 44 662E 00C0", "[0.1,-2.0]"),
        ("DA00010000 42 CD3D", "[0.1]"),
        ("82 D845 42 FFFF D84E 44 FEFFFFFF", "[[65535],[-2]]"),
    ] {
        let bytes = cbor(hex);
        for end in 0..bytes.len() {
            assert_eq!(loaded(4, &[Text(bytes[..end].to_vec())]), None);
        }
        assert_eq!(loaded(4, &[Text(bytes)]).unwrap(), json);
    }
    let deep = "81".repeat(100_000);
    let lengths = [
        "9BFFFFFFFFFFFFFFFF",
        "7BFFFFFFFFFFFFFFFF",
        "D845 41 00",
        &deep,
    ];
    let not_json = [
        "F97C00",
        "A1 01 01",
        "61FF",
        "3BFFFFFFFFFFFFFFFF",
        "01 01",
        "F7",
    ];
    for hex in lengths.into_iter().chain(not_json) {
        assert_eq!(loaded(4, &[Text(cbor(hex))]), None);
    }
}

#[test]
fn saving_in_parts_gives_the_same_text_in_bounded_parts() {
    let mut in_parts = 0;
    for seed in 0..16 {
        let document = Document::new(&pack(&Random::new(seed).value(200_000)));
        let sliced = saved(&document, true);
        assert!(sliced.text == saved(&document, false).text, "seed {seed}");
        assert!(sliced.longest_part < 64 << 10);
        in_parts += usize::from(sliced.longest_part < sliced.text.len());
    }
    assert!(in_parts > 8);
}

/// Returns the name and the path of each command that builds `json`, without repetitions.
fn rebuilding(json: &str) -> Vec<String> {
    let document = document(json);
    let mut from = Position::START;
    let mut commands = Vec::new();
    let mut add = |argv: &[&[u8]]| {
        commands.push(String::from_utf8([argv[0], b" ", argv[2]].concat()).unwrap());
    };
    while let Rebuilt::Until(next) = document.commands(b"k", from, &mut add) {
        from = next;
    }
    commands.dedup();
    commands
}

#[test]
fn a_long_document_is_built_by_several_commands_unless_a_path_would_need_escapes() {
    let long = format!(r#"[{}"{}"]"#, "1,".repeat(999), "x".repeat(99_999));
    let expected = [
        "JSON.SET $",
        r#"JSON.SET $["a"]"#,
        r#"JSON.SET $["b"]"#,
        r#"JSON.ARRAPPEND $["b"]"#,
        r#"JSON.STRAPPEND $["b"][999]"#,
    ];
    assert_eq!(rebuilding(&format!(r#"{{"a":1,"b":{long}}}"#)), expected);
    assert_eq!(
        rebuilding(&format!(r#"{{"\"":1,"b":{long}}}"#)),
        ["JSON.SET $"]
    );
}

#[test]
fn a_long_path_is_not_repeated_for_each_member_below_it() {
    let members: Vec<_> = (0..2_000).map(|index| format!(r#""{index}":1"#)).collect();
    let levels = format!(r#"{{"{}":"#, "n".repeat(300)).repeat(20);
    let json = format!("{levels}{{{}}}{}", members.join(","), "}".repeat(20));
    assert_eq!(rebuilding(&json).len(), 3);
}

#[test]
fn the_digest_ignores_the_order_of_members_and_nothing_else() {
    let digest = |json| {
        let mut bytes = Vec::new();
        document(json).digest(&mut |part| bytes.extend_from_slice(part));
        bytes
    };
    let original = digest(r#"[{"a":1,"b":[2,3]}]"#);
    assert_eq!(original, digest(r#"[{"b":[2,3],"a":1}]"#));
    assert_ne!(original, digest(r#"[{"a":1.0,"b":[2,3]}]"#));
    assert_ne!(original, digest(r#"[{"a":1,"b":[3,2]}]"#));
    assert_ne!(original, digest(r#"[{"a":1,"c":[2,3]}]"#));
}

/// A text with long containers in each other, short ones between them, and strings that look like punctuation.
fn long_text(seed: usize) -> String {
    let mut random = Random::new(seed);
    let mut values = || {
        let values = (0..).map(|_| text_of_value(&mut random));
        let mut bytes = 0;
        let values = values.take_while(|value| {
            bytes += value.len();
            bytes < 2 * BATCH_BYTES
        });
        values.collect::<Vec<_>>()
    };

    let array = values().join(r#","],\\\"{\\","#);
    let members = values().into_iter().enumerate();
    let members: Vec<_> = members
        .map(|(n, value)| format!(r#""m,{n}":{value}"#))
        .collect();
    let object = members.join(",");
    format!(r#"{{"a[":[[{array}],1,{{{object}}}],"b":[],"c\"":{{{object}}},"d":null}}"#)
}

fn text_of_value(random: &mut Random) -> String {
    let document = Document::new(&pack(&random.value(200)));
    String::from_utf8(text::text_of(document.root())).unwrap()
}

/// The text of the document that the parser makes of `json` in one piece.
fn parsed_whole(json: &str) -> Option<String> {
    let document = Document::new(&text::parse(json, LOADED_DEPTH_MAX).ok()?.bytes);
    String::from_utf8(text::text_of(document.root())).ok()
}

#[test]
fn a_long_text_loads_in_batches_as_it_does_whole() {
    let json = long_text(1);
    let document = long_text::load(json.clone().into_bytes()).unwrap();
    document.check();
    assert!(parsed_whole(&json).is_some());
    assert!(loaded(3, &[string(&json)]) == parsed_whole(&json));
}

#[test]
fn the_punctuation_between_batches_is_checked() {
    let long = format!("[{}1]", "1234567,".repeat(BATCH_BYTES / 8));
    let spaces = " ".repeat(BATCH_BYTES);
    let deep = |levels| format!("{}L{}", "[".repeat(levels), "]".repeat(levels));
    let forms = r#"[L] [L,L] [L,] [,L] [L,,L] [1,,L] [LL] [1L] [L1] [L} [L L] {L} {"a":L} {"a"L} {"a":1L} {1:L} ["a":L]
        [L_] [_L] _L L_ [S] [S,L] [L,S] [L,[S]] {"a":L,"b":1,"a":2} {"a":1,"b":L,"a":L} [L,"\ ["L]"#;
    let forms = forms.split_whitespace().map(str::to_owned);

    for form in forms.chain([deep(LOADED_DEPTH_MAX - 1), deep(LOADED_DEPTH_MAX)]) {
        let json = form
            .replace('_', " ")
            .replace('S', &spaces)
            .replace('L', &long);
        assert!(loaded(3, &[string(&json)]) == parsed_whole(&json), "{form}");
    }
}

#[test]
fn a_huge_document_is_never_printed_whole() {
    let json = format!("[{}0]", format!("\"{}\",", "x".repeat(1000)).repeat(5000));
    let saved = saved(&document(&json), false);
    assert!(saved.text == json.as_bytes());
    assert!(saved.longest_part < 64 << 10);
}
