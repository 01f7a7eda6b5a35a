//! Tests of words, stems and tags.

use super::*;
use dovetail_seam::index::Value;

const FIELD: TextField = TextField {
    number: 0,
    weight: 1.0,
    has_stems: true,
    is_phonetic: false,
    indexes_empty: false,
};

fn add(terms: &mut Terms, language: &str, field: TextField, text: &str) {
    let mut synonyms = Synonyms::default();
    synonyms.add(b"young", b"Boy");
    synonyms.add(b"young", b"kid");
    let analysis = Analysis {
        language: Language::from_name(language.as_bytes()).unwrap(),
        stop_words: &StopWords::default(),
        synonyms: &synonyms,
    };
    terms.add(&analysis, field, text.as_bytes());
}

/// The words with their positions.
fn listed(terms: &Terms) -> String {
    let show = |value| match value {
        Value::Term { term, position, .. } => {
            format!("{}:{position}", String::from_utf8_lossy(term))
        }
        _ => unreachable!(),
    };
    terms.values().map(show).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_text_becomes_words_in_lower_case_with_their_stems() {
    let mut terms = Terms::default();
    for (text, expected) in [
        ("Running the RACE", "running:1 +run:1 race:2"),
        ("don't 3.14 x_y", "don:1 t:2 3:3 14:4 x_y:5"),
        (
            "ab\ncd\r\nef\tgh",
            "\nabcdef:1 ab:1 cd:2 ef:3 \nabcdef:4 gh:4",
        ),
        ("ab.\ncd \nof\nThe\n", "ab:1 cd:2 \nofthe:3 \nofthe:3"),
        ("x\\-y x\\ y f\\g x\\\\ z\\", "x-y:1 x y:2 fg:3 x\\:4 z:5"),
        ("ab\x01c \x02 th\\e d\0e f", "abc:1 d:2 e:3 f:4"),
        ("CAF\u{c9}\u{2014}X", "caf\u{e9}\u{2014}x:1"),
        ("its runs runs", "its:1 runs:2 +run:2 runs:3 +run:3"),
        ("happy happy", "happy:1 +happi:1 happy:2 +happi:2"),
        ("boy", "boy:1 ~young:1"),
        ("", ""),
    ] {
        terms.clear();
        add(&mut terms, "english", FIELD, text);
        assert_eq!(listed(&terms), expected);
    }
}

#[test]
fn a_remembered_stem_is_not_used_for_another_language() {
    let mut terms = Terms::default();
    for language in ["english", "German", "hindi"] {
        add(&mut terms, language, FIELD, "kinder");
        terms.skip_positions(10);
    }
    assert_eq!(listed(&terms), "kinder:1 kinder:12 +kind:12 kinder:23");
}

#[test]
fn chinese_has_more_separators_and_narrow_letters() {
    let chinese = Language::from_name(b"chinese").unwrap();
    let text = "\u{201c}\u{ff32}\u{ff45}\u{ff18}\u{6211}caf\u{e9}\u{ff0c}\u{4ed6}\\?\u{3000}x\\-y"
        .as_bytes();
    let text = [text, b"\xe6\x88\x91\xe6\x88"].concat();
    let words = spans(&text, chinese).map(|span| {
        let mut word = Vec::new();
        normalize(&text[span], chinese, &mut word);
        utf8_lossy(&word).into_owned()
    });
    let expected = "re8 \u{6211} caf\u{e9} \u{4ed6} x-y \u{6211} \u{fffd}";
    assert_eq!(words.collect::<Vec<_>>().join(" "), expected);
}

#[test]
fn each_language_has_the_stems_of_the_real_engine() {
    for line in STEMS.trim().lines() {
        let [language, word, stem] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let language = Language::from_name(language.as_bytes()).unwrap();
        assert_eq!(language.stem(word.as_bytes()).unwrap(), stem, "{line}");
    }
}

const STEMS: &str = include_str!("stems.txt");

#[test]
fn the_length_counts_plain_words_and_the_highest_frequency_counts_all() {
    for (weight, text, expected) in [
        (1.0, "running runs run runner", (4, 2)),
        (0.5, "running running running dog", (4, 3)),
        (2.5, "running running running dog", (8, 6)),
        (2.0, "boy boy kid girls", (8, 6)),
        (1e30, "dog dog", (u32::MAX, u32::MAX)),
        (1.0, "the", (0, 0)),
    ] {
        let mut terms = Terms::default();
        add(&mut terms, "english", TextField { weight, ..FIELD }, text);
        assert_eq!((terms.length(), terms.peaks().highest), expected, "{text}");
    }
}

#[test]
fn only_a_text_without_any_byte_is_the_empty_word() {
    let field = TextField {
        indexes_empty: true,
        ..FIELD
    };
    let mut terms = Terms::default();
    for text in [" ", "the", ""] {
        add(&mut terms, "english", field, text);
    }
    assert_eq!(listed(&terms), ":1");
}

#[test]
fn own_stop_words_replace_the_default_ones() {
    let own = StopWords::own(vec![b"Foo".to_vec(), b"bar".to_vec(), b"foo".to_vec()]);
    assert_eq!(own.own_words().unwrap(), [b"bar", b"foo"]);
    assert!(own.contains(b"foo") && !own.contains(b"the"));
}

#[test]
fn tags_are_trimmed_only_where_they_are_split() {
    let split = |separator, is_case_sensitive, keeps_empty| {
        let mut all = String::new();
        let mut visit = |tag: &[u8]| all += &format!("<{}>", tag.escape_ascii());
        let value = b" A b ,,c\xff ";
        tags(value, separator, is_case_sensitive, keeps_empty, &mut visit);
        all
    };
    assert_eq!(split(Some(b','), false, false), r"<a b><c\xff>");
    assert_eq!(split(Some(b','), true, true), r"<A b><><c\xff>");
    assert_eq!(split(None, false, false), r"< a b ,,c\xff >");
}
