//! Tests of configuration files as editors save them, and as people paste them.

use super::files::{TestSource, load};
use super::*;
use dovetail_base::rng::Rng;

const LINES: [&[&str]; 5] = [
    &["timeout", "300"],
    &["#", "a", "comment"],
    &["save", "900", "1"],
    &["requirepass", "caf\u{e9}\u{a0}\u{feff}"],
    &["maxmemory", "1gb"],
];

/// `LINES` in a random form. Any line may have a byte order mark, as in files that were joined.
fn saved(rng: &mut Rng) -> String {
    let mut pick = |choices: &[&'static str]| {
        choices[usize::try_from(rng.below(choices.len() as u64)).unwrap()]
    };
    let mut text = String::new();
    for words in LINES {
        text += pick(&["", "\u{feff}"]);
        text += pick(&["", "  ", "\t"]);
        text += &words.join(pick(&[" ", "   ", "\t"]));
        text += pick(&["\n", "\r\n", " \n", "\r\n\r\n"]);
    }
    text
}

#[test]
fn the_form_of_a_file_changes_neither_its_settings_nor_its_rewrite() {
    let clean = load(&LINES.map(|words| words.join(" ")).join("\n")).unwrap();
    assert_eq!(value_of(&clean, "requirepass"), LINES[3][1]);
    let mut changed = clean.clone();
    set(&mut changed, "timeout", "5").unwrap();

    for seed in 0..50 {
        let text = saved(&mut Rng::new(seed));
        assert_eq!(load(&text).unwrap().get(&[b"*"]), clean.get(&[b"*"]));

        let rewritten = String::from_utf8(changed.rewrite(text.as_bytes(), None)).unwrap();
        assert!(rewritten.starts_with("timeout 5\n"), "{rewritten}");
    }
}

#[test]
fn an_error_names_the_character_that_nobody_sees() {
    let utf16 = |text: &str, bytes_of: fn(u16) -> [u8; 2]| -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    };
    for (text, cause) in [
        (utf16("\u{feff}# mine\r\n", u16::to_le_bytes), "UTF-16"),
        (utf16("timeout 300\n", u16::to_be_bytes), "UTF-16"),
        ("timeout\u{a0}300".into(), "a no-break space (U+00A0)"),
        (b"timeout\xa0300".into(), "a no-break space (U+00A0)"),
        ("timeout 300\u{200b}".into(), "U+200B"),
        ("hz 5\u{feff}requirepass sesame".into(), "a byte order mark"),
        ("timeout \x1b[31m300".into(), "U+001B"),
        ("requirepass\u{a0}sesame".into(), "a no-break space"),
    ] {
        let error = Config::default().load(&text, &mut TestSource::default());
        let error = error.unwrap_err();
        for shown in [error.to_string(), error.summary()] {
            assert!(shown.contains(cause), "{shown}");
            assert!(!shown.contains("sesame") && !shown.contains('\x1b'));
        }
    }
}
