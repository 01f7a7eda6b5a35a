//! Cases for SORT.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# sorting
> RPUSH l 3 1 10 2
:4
> SORT l
["1", "2", "3", "10"]
> SORT l DESC
["10", "3", "2", "1"]
> SORT l ALPHA
["1", "10", "2", "3"]
> SORT l LIMIT 1 2
["2", "3"]
> SORT l LIMIT 5 5
[]
> SORT l LIMIT 0 -1
["1", "2", "3", "10"]
> SORT_RO l
["1", "2", "3", "10"]
> SORT missing
[]
> MSET w_1 30 w_2 20 w_3 10
+OK
> SORT l BY w_*
["10", "3", "2", "1"]
> SORT l BY nosort
["3", "1", "10", "2"]
> SORT l BY nosort DESC
["2", "10", "1", "3"]
> SORT l BY w_* GET # GET w_*
["10", nil, "3", "10", "2", "20", "1", "30"]
> HSET h_1 f one
:1
> SORT l GET h_*->f
["one", nil, nil, nil]
> SORT l STORE d
:4
> LRANGE d 0 -1
["1", "2", "3", "10"]
> SORT missing STORE d
:0
> EXISTS d
:0
> RPUSH t a b
:2
> SORT t
-ERR One or more scores can't be converted into double
> RPUSH large 1 1e400
:2
> SORT large
-ERR One or more scores can't be converted into double
> RPUSH small 1 -1e400
:2
> SORT small DESC
-ERR One or more scores can't be converted into double
> RPUSH tiny 1e-400
:1
> SORT tiny
-ERR One or more scores can't be converted into double
> RPUSH hex 0x10 -inf 0x8p1 3 inf
:5
> SORT hex LIMIT 0 3
["-inf", "3", "0x10"]
> SORT t ALPHA DESC
["b", "a"]
> SORT t BY w_*
["a", "b"]
> SADD s 5 4
:2
> SORT s
["4", "5"]
> SET x y
+OK
> SORT x
-WRONGTYPE Operation against a key holding the wrong kind of value
> SORT_RO l STORE d
-ERR syntax error
> SORT l LIMIT x 1
-ERR value is not an integer or out of range
> SORT l LIMIT 1
-ERR syntax error
> SORT l FOO
-ERR syntax error
"##;
