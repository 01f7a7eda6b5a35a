//! Words, stems, phrases and synonyms, and how they are marked in replies.

use anyhow::Result;
use dovetail_tests::{Setup, one_poller};

use crate::run_cases;

one_poller! {
    words_are_found_as_written,
    hits_are_marked_as_written,
    #[cfg(feature = "chinese")]
    chinese_is_split_into_words,
    #[cfg(feature = "phonetic")]
    words_that_sound_alike_are_found,
}

fn words_are_found_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, &with_replies(WORDS))
}

fn hits_are_marked_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, &with_replies(MARKS))
}

#[cfg(feature = "phonetic")]
fn words_that_sound_alike_are_found(setup: &Setup) -> Result<()> {
    run_cases(setup, &with_replies(SOUNDS))
}

#[cfg(feature = "chinese")]
fn chinese_is_split_into_words(setup: &Setup) -> Result<()> {
    run_cases(setup, &with_replies(include_str!("chinese.txt")))
}

/// Writes out replies of FT.SEARCH for both protocols: `= KEY...` has only these keys, and `= KEY: NAME => VALUE, ...` has
/// one document.
fn with_replies(cases: &str) -> String {
    let line = |line: &str| {
        let Some(found) = line.strip_prefix('=') else {
            return format!("{line}\n");
        };
        let (keys, fields) = found.split_once(": ").unwrap_or((found, ""));
        let mut flat = String::new();
        let mut maps = Vec::new();
        for key in keys.split_whitespace() {
            let mut map = format!("{{+id => \"{key}\", ");
            flat += &format!(", \"{key}\"");
            if !fields.is_empty() {
                flat += &format!(", {{{fields}}}");
                map += &format!("+extra_attributes => {{{fields}}}, ");
            }
            maps.push(map + "+values => []}");
        }
        let count = maps.len();
        let maps = maps.join(", ");
        format!(
            "2| [:{count}{flat}]\n3| {{+attributes => [], +total_results => :{count}, +format => +STRING, \
             +results => [{maps}], +warning => []}}\n"
        )
    };
    cases.lines().map(line).collect()
}

const WORDS: &str = r#"
# a word finds the words with its stem, unless the query or the field forbids it
> FT.CREATE i SCHEMA t TEXT plain TEXT NOSTEM
+OK
> HSET a t "Running dogs" plain "jumping cats"
:2
> FT.SEARCH i "runs dog" NOCONTENT
= a
> FT.SEARCH i runs NOCONTENT VERBATIM
=
> FT.SEARCH i "\"runs\"" NOCONTENT DIALECT 2
=
> FT.SEARCH i jumps NOCONTENT
=
> FT.SEARCH i @plain:JUMPING NOCONTENT
= a

# a document is stemmed in its own language, and a query in that of the request
> FT.CREATE i LANGUAGE_FIELD language SCHEMA t TEXT
+OK
> HSET a t "H\xc3\x84USER" language german
:2
> FT.SEARCH i hauses NOCONTENT LANGUAGE german
= a
> FT.SEARCH i "h\xc3\xa4user" NOCONTENT VERBATIM
= a
> FT.SEARCH i "h\xc3\xa4usern" NOCONTENT
=

# a document can name its language by a tag, and is refused for an unknown one
> FT.CREATE i LANGUAGE_FIELD language SCHEMA t TEXT
+OK
> HSET a t hauses language de-AT
:2
> HSET b t houses language ""
:2
> HSET c t houses language klingon
:2
> FT.SEARCH i haus NOCONTENT LANGUAGE german
= a
> FT.SEARCH i house NOCONTENT
= b
> HSET c language EN
:0
> HSET b language dex
:0
> FT.SEARCH i house NOCONTENT
= c

# the language of a document does not matter without text
> FT.CREATE i LANGUAGE_FIELD language SCHEMA g TAG
+OK
> HSET a g x language klingon
:2
> FT.SEARCH i @g:{x} NOCONTENT
= a

# punctuation and line breaks separate words, unless they are escaped
> FT.CREATE i SCHEMA t TEXT
+OK
> HSET a t "one,two\nthree x\\-ray snake_case"
:1
> FT.SEARCH i "two three x\\-ray snake_case" NOCONTENT
= a
> FT.SEARCH i "ray|snake|twothree" NOCONTENT
=

# a phrase has its words in order, and stop words of the document take no place
> FT.CREATE i SCHEMA t TEXT
+OK
> HSET a t "running the race"
:1
> HSET b t "race after running"
:1
> FT.SEARCH i "\"running race\"" NOCONTENT DIALECT 2
= a
> FT.SEARCH i "\"race after\"" NOCONTENT
= b
> FT.SEARCH i "race running" NOCONTENT SLOP 0
= a
> FT.SEARCH i "(race running)=>{$slop:1;$inorder:true}" NOCONTENT DIALECT 2
= b

# own stop words replace the default ones
> FT.CREATE i STOPWORDS 1 Race SCHEMA t TEXT
+OK
> HSET a t "the race"
:1
> FT.SEARCH i "the race" NOCONTENT
= a
> FT.SEARCH i race NOCONTENT NOSTOPWORDS
=

# a word finds its synonyms, also in older documents
> FT.CREATE i SCHEMA t TEXT
+OK
> HSET a t "a Kid"
:1
> FT.SYNUPDATE i young Boy kid
+OK
~> FT.SEARCH i boy NOCONTENT
= a
> FT.SEARCH i boy NOCONTENT VERBATIM
=
> FT.EXPLAIN i boy
"UNION \{\n  boy\n  ~young(expanded)\n  +boy(expanded)\n}\n"

# EXPANDER chooses what a word finds besides itself
> FT.CREATE i SCHEMA t TEXT
+OK
> FT.SYNUPDATE i seat sofas couch
+OK
> HSET a t couch
:1
> HSET b t sofa
:1
> FT.SEARCH i sofas NOCONTENT EXPANDER SYNONYM
= a
> FT.SEARCH i sofas NOCONTENT EXPANDER SBSTEM
= b
> FT.SEARCH i sofas NOCONTENT EXPANDER DEFAULT
= a b
> FT.SEARCH i sofas NOCONTENT EXPANDER SBSTEM VERBATIM
=
> FT.SEARCH i sofas EXPANDER other
-No such expander other

# an empty parameter finds nothing in a field without INDEXEMPTY
> FT.CREATE i SCHEMA brand TAG INDEXEMPTY maker TAG t TEXT
+OK
> HSET a brand "" maker "" t ""
:3
> FT.SEARCH i "@maker:{$b} | @brand:{$b}" NOCONTENT PARAMS 2 b "" DIALECT 2
= a
> FT.SEARCH i "@maker:{$b} | @t:$b" NOCONTENT PARAMS 2 b "" DIALECT 2
=

# a pattern with too many terms keeps the word itself, and then the nearest terms
> FT.CREATE i SCHEMA t TEXT NOSTEM
+OK
> HSET a t "bulk hulk milk silk awalk bywalk catwalk"
:1
> HSET b t walk
:1
> HSET c t wall
:1
> CONFIG SET search-max-prefix-expansions 3
+OK
> FT.SEARCH i %%walk%% NOCONTENT INKEYS 2 b c
= b c
> FT.SEARCH i *walk NOCONTENT INKEYS 2 b c
= b
> FT.SEARCH i *walk* NOCONTENT INKEYS 2 b c
= b
> CONFIG SET search-max-prefix-expansions 200
+OK
"#;

#[cfg(feature = "phonetic")]
const SOUNDS: &str = r#"
# a word finds those that sound alike, in fields with PHONETIC
> FT.CREATE i SCHEMA name TEXT PHONETIC dm:en t TEXT
+OK
> HSET a name "Jon Smyth" t Philip
:2
> FT.SEARCH i "john smith" NOCONTENT
= a
> FT.SEARCH i filip NOCONTENT
=
> FT.SEARCH i john NOCONTENT VERBATIM
=
> FT.SEARCH i john NOCONTENT EXPANDER PHONETIC
= a
> FT.SEARCH i john NOCONTENT EXPANDER SBSTEM
=
> FT.SEARCH i john RETURN 1 name HIGHLIGHT
= a: "name" => "<b>Jon</b> Smyth"
> FT.EXPLAIN i smiths
"UNION \{\n  smiths\n  <SM0S(expanded)\n  +smith(expanded)\n  smith(expanded)\n}\n"
> DEBUG RELOAD
+OK
> FT.SEARCH i @name:john NOCONTENT
= a

# $phonetic switches it off for a term or a group
> FT.CREATE i SCHEMA name TEXT PHONETIC dm:en t TEXT
+OK
> HSET a name "Jon Smyth"
:1
> FT.SEARCH i "@name:john=>{$phonetic:true}" NOCONTENT DIALECT 2
= a
> FT.SEARCH i "@name:john=>{$phonetic:false}" NOCONTENT DIALECT 2
=
> FT.SEARCH i "jon=>{$phonetic:false} smith" NOCONTENT DIALECT 2
= a
> FT.SEARCH i "(jon smith)=>{$phonetic:false}" NOCONTENT DIALECT 2
=
> FT.SEARCH i "@t:john=>{$phonetic:true}" DIALECT 2
-field does not support phonetics

# a letter with an accent sounds like the plain one, and a code is no word
> FT.CREATE i SCHEMA t TEXT
+OK
> HSET a name "\xc3\x89mile Gar\xc3\xa7on \xe4\xb8\xadch\xe4\xb8\xad Jon"
:1
> FT.ALTER i SCHEMA ADD name TEXT PHONETIC dm:fr
+OK
> FT.SEARCH i "emil garson" NOCONTENT
= a
> FT.SEARCH i "w'<*'" NOCONTENT DIALECT 2
=
"#;

const MARKS: &str = r#"
# HIGHLIGHT marks words, stems, synonyms and patterns in text fields
> FT.CREATE i SCHEMA t TEXT u TEXT g TAG
+OK
> FT.SYNUPDATE i young boy kid
+OK
> HSET a t "Running dogs, a kid runs. Hello-world" u dogs g dogs
:3
> FT.SEARCH i "run boy ~hel* -(dogs cats)" RETURN 1 t HIGHLIGHT DIALECT 2
= a: "t" => "<b>Running</b> dogs, a <b>kid</b> <b>runs</b>. <b>Hello</b>-world"
> FT.SEARCH i %dgs% RETURN 2 u g HIGHLIGHT TAGS [ ]
= a: "u" => "[dogs]", "g" => "dogs"
> FT.SEARCH i dogs RETURN 2 u t HIGHLIGHT FIELDS 1 u
= a: "u" => "<b>dogs</b>", "t" => "Running dogs, a kid runs. Hello-world"
> FT.SEARCH i dogs HIGHLIGHT FIELDS 1 zz
-No such property `zz`
> FT.SEARCH i dogs HIGHLIGHT TAGS [
-Bad arguments for HIGHLIGHT

# SUMMARIZE keeps the fragments with the most hits, or else the beginning
> FT.CREATE i SCHEMA t TEXT
+OK
> HSET a t "w00 w01  w02 w03 w04 w05 w06 w07 w08 w09 w10 w11 w12 w13 w14 w15 w16 w17 w18 w19 w20"
:1
> FT.SEARCH i "w05 w15" SUMMARIZE LEN 4
= a: "t" => "w03 w04 w05 w06 w07 w08... w13 w14 w15 w16 w17 w18... "
> FT.SEARCH i "w05 w15 w17" SUMMARIZE FRAGS 1 LEN 4 SEPARATOR | HIGHLIGHT
= a: "t" => "w14 <b>w15</b> w16 <b>w17</b> w18|"
> FT.SEARCH i w00 SUMMARIZE LEN 4
= a: "t" => "w00 w01 w02... "
> FT.SEARCH i * SUMMARIZE FRAGS 1 LEN 2
= a: "t" => "w00 w01 w02 w03"
> FT.SEARCH i w00 SUMMARIZE LEN -1
-Bad arguments for SUMMARIZE
"#;
