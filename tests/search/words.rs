//! Suggestions, dictionaries and the check of spelling.

use anyhow::Result;
use dovetail_tests::{Setup, one_poller};

use crate::run_cases;

one_poller! {
    suggestions_reply_as_written,
    spelling_replies_as_written,
}

fn suggestions_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, SUGGESTIONS)
}

fn spelling_replies_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, SPELLING)
}

/// The payload is the reply of Redis 8.2.3 with search 2.10 to DUMP.
const SUGGESTIONS: &str = r#"
# a payload of Redis has suggestions, which are found in any case, the short and exact ones first
> RESTORE k 0 "\x07\x81\xb6\xb8\x9e\xb7*^\xd0\x01\x02\x05\x05\x06hello\x00\x04\x00\x00\x00\x00\x00\x00\xf0?\x05\x03pp\x00\x05\x05help\x00\x04\x00\x00\x00\x00\x00\x00\x0c@\x05\x01\x00\x05\x0cHello World\x00\x04\x00\x00\x00\x00\x00\x00\x00@\x05\x01\x00\x05\x08H\xc3\xa9lium\x00\x04\x00\x00\x00\x00\x00\x00\xf0?\x05\x01\x00\x05\x05HELP\x00\x04\x00\x00\x00\x00\x00\x00\xf0?\x05\x01\x00\x00\x0c\x00\x11!\xc6\xd9\xef\xea\xd2~"
+OK
> TYPE k
+trietype0
> FT.SUGGET k hel WITHSCORES WITHPAYLOADS
["help", double"2.4748737812042236", nil, "HELP", double"0.7071067690849304", nil,
  "Hello World", double"0.6666666865348816", nil, "hello", double"0.5773502588272095", "pp"]
> FT.SUGGET k HELP WITHSCORES
["help", double"2147483648", "HELP", double"1"]
> FT.SUGGET k "H\xc3\x89" WITHSCORES
["H\xc3\xa9lium", double"0.5"]
> FT.SUGGET k hallo FUZZY WITHSCORES
["hello", double"0.1353352814912796", "Hello World", double"0.10230385512113571"]
> FT.SUGGET k hel FUZZY
["help", "HELP", "Hello World", "hello", "H\xc3\xa9lium"]
> FT.SUGGET k "" MAX 2
["help", "Hello World"]
> FT.SUGGET k hallo
[]

# the last byte of a payload that Redis has saved can be any byte
> RESTORE k 0 "\x07\x81\xb6\xb8\x9e\xb7*^\xd0\x01\x02\x01\x05\x04i12\x00\x04\x00\x00\x00\x00\x00\x00\x14@\x05\x12a longer item 400c\x00\x0c\x00\xcf\x12\r\x7f?\n\xf8\xa9"
+OK
> FT.SUGGET k i WITHPAYLOADS
["i12", "a longer item 400"]

# a suggestion keeps its payload when its score changes, and the key stays when it is empty
> FT.SUGADD k hello 1 PAYLOAD pp
:1
> FT.SUGADD k hello 2 INCR
:1
> FT.SUGADD k hell 0
:1
> FT.SUGGET k hell WITHSCORES WITHPAYLOADS
["hello", double"2.1213202476501465", "pp"]
> FT.SUGDEL k Hello
:0
> FT.SUGDEL k hello
:1
> FT.SUGLEN k
:0
> FT.SUGGET k h
[]
> FT.SUGGET missing h
nil

# wrong arguments and other types are refused
> FT.SUGADD k a x
-ERR invalid score
> FT.SUGADD k a 1 FOO
-Unknown argument `FOO`
> FT.SUGADD k a 1 PAYLOAD
-Invalid payload: Expected an argument, but none provided
> FT.SUGGET k a MAX 0
-MAX: Value is outside acceptable bounds
> FT.SUGGET k a FOO
-Unrecognized argument: FOO
> FT.SUGADD k a inf
:1
> FT.SUGADD k a -inf INCR
-ERR invalid score
> SET k text
+OK
> FT.SUGADD k a 1
-WRONGTYPE Operation against a key holding the wrong kind of value
"#;

const SPELLING: &str = r#"
# a dictionary is a set of words, which a snapshot keeps
> FT.DICTADD d b a Hallo a
:3
> FT.DICTDEL d a x
:1
> DEBUG RELOAD
+OK
> FT.DICTDUMP d
~["Hallo", "b"]
> FT.DICTDEL d b Hallo
:2
> FT.DICTDUMP d
~[]

# unknown words get the similar words of the index, the most frequent first
> FT.CREATE i SCHEMA t TEXT u TEXT
+OK
> HSET a t "hello world running"
:1
> HSET b t hello u hells
:2
> FT.SPELLCHECK i "Hellp world -runn"
2| [[+TERM, "hellp", [["1", "hello"], ["0.5", "hells"]]], [+TERM, "runn", []]]
3| {+results => {"hellp" => [{"hello" => double"1"}, {"hells" => double"0.5"}], "runn" => []}}
> FT.SPELLCHECK i @u:hillp DISTANCE 2 FULLSCOREINFO
2| [:2, [+TERM, "hillp", [["1", "hells"]]]]
3| {+total_docs => :2, +results => {"hillp" => [{"hells" => double"1"}]}}
> FT.DICTADD d Hallo
:1
> FT.SPELLCHECK i hullo TERMS INCLUDE d
2| [[+TERM, "hullo", [["1", "hello"], ["0", "Hallo"]]]]
3| {+results => {"hullo" => [{"hello" => double"1"}, {"Hallo" => double"0"}]}}
> FT.SPELLCHECK i hallo TERMS EXCLUDE d
2| []
3| {+results => {}}
> FT.DICTDEL d Hallo
:1
> FT.SPELLCHECK i hallo TERMS INCLUDE d
-Dict does not exist: d
> FT.SPELLCHECK i hallo DISTANCE 5
-bad distance given, distance must be a natural number between 1 to 4
> FT.SPELLCHECK missing hallo
-Unknown Index name
"#;
