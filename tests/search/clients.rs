//! What some client libraries need: older commands, and the habits of those that were written for Valkey.

use anyhow::Result;
use dovetail_tests::{Setup, one_poller};

use crate::run_cases;

one_poller! {
    documents_and_aliases_by_name,
    clients_of_valkey_work_with_their_defaults,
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
> FT.DEL i other
:0
> FT.DEL i d1 DD
:1
> FT.DEL i d1
:0
> EXISTS d1 other
:1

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

const OF_VALKEY: &str = r#"
# queries for vectors need no DIALECT, and a filter needs no parentheses
> FT.CREATE i SCHEMA g TAG n NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2
+OK
> HSET a g x n 1 v a
:3
> HSET b g x n 2 v c
:3
> FT.INFO none
-Unknown index name
> CLIENT SETINFO LIB-NAME valkey-py
+OK
> FT.INFO none
-Unknown index name: index not found
> CLIENT SETINFO LIB-NAME GlidePy
+OK
> FT.SEARCH i "@g:{x} @n:[2 3] =>[KNN 1 @v $q AS d]" PARAMS 2 q a RETURN 1 d
[:1, "b", ["d", "4"]]
> FT.SEARCH i "*=>[KNN 1 @v $q]" PARAMS 2 q a DIALECT 1
-Syntax error at offset 1 near >[
> FT.AGGREGATE i "@v:[VECTOR_RANGE 1 $q]" LOAD 1 n PARAMS 2 q a
[:1, ["n", "1"]]
> FT.HYBRID i SEARCH none VSIM @v a LOAD 1 n
[:2, ["n", "1"], ["n", "2"]]
> FT.HYBRID i SEARCH none VSIM @v c LOAD 1 n WITHCURSOR
[[:2, ["n", "2"], ["n", "1"]], :0]
> HGETALL a
2| ["g", "x", "n", "1", "v", "a"]
3| {"g" => "x", "n" => "1", "v" => "a"}
"#;

fn clients_of_valkey_work_with_their_defaults(setup: &Setup) -> Result<()> {
    run_cases(setup, OF_VALKEY)
}
