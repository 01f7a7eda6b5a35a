//! What some client libraries need: older commands, and the habits of those that were written for Valkey.

use anyhow::Result;
use dovetail_tests::{Setup, one_poller};

use crate::run_cases;

one_poller! {
    documents_and_aliases_by_name,
}

const BY_NAME: &str = r#"
# documents by their keys
> FT.CREATE i PREFIX 1 d SCORE_FIELD s SCHEMA n NUMERIC
+OK
> HSET d1 n 1 s 0.5
:2
> HSET d2 n bad
:1
> HSET other n 2
:1
> FT.GET i d1
["n", "1"]
> FT.MGET i d2 d1 other none
[nil, ["n", "1"], nil, nil]
> FT.GET none d1
-Unknown Index name
> FT.DEL i d1 KEEP
-ERR syntax error
> FT.DEL i d1 DD
:1
> FT.DEL i d1
:0
> EXISTS d1
:0

# aliases
> FT.CREATE j SCHEMA n NUMERIC
+OK
> FT.ALIASADD a j
+OK
> FT.ALIASLIST j
2| ["a"]
3| ~["a"]
> FT.ALIASLIST a
-Unknown index name
> FT._ALIASLIST
2| ["a", "j"]
3| {"a" => "j"}
"#;

fn documents_and_aliases_by_name(setup: &Setup) -> Result<()> {
    run_cases(setup, BY_NAME)
}
