//! Cases for hashes.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# fields
> HSET h a 1 b 2
:2
> HSET h a 3 c 4
:1
> HGET h a
"3"
> HGET h nowhere
nil
> HGET missing a
nil
> HMGET h a nowhere c
["3", nil, "4"]
> HMGET missing a b
[nil, nil]
> HMSET h d 5 e 6
+OK
> HSETNX h a 9
:0
> HSETNX h f 7
:1
> HLEN h
:6
> HLEN missing
:0
> HEXISTS h a
:1
> HEXISTS h nowhere
:0
> HSTRLEN h a
:1
> HSTRLEN h nowhere
:0
> HKEYS h
["a", "b", "c", "d", "e", "f"]
> HVALS h
["3", "2", "4", "5", "6", "7"]
> HGETALL h
{"a" => "3", "b" => "2", "c" => "4", "d" => "5", "e" => "6", "f" => "7"}
> HGETALL missing
{}
> HKEYS missing
[]
> HDEL h a nowhere b
:2
> HDEL missing a
:0
> HDEL h c d e f
:4
> EXISTS h
:0
> HSET h a
-ERR wrong number of arguments for 'hset' command
> HSET h a 1 b
-ERR wrong number of arguments for 'hset' command
> HMSET h a
-ERR wrong number of arguments for 'hmset' command
> SET s x
+OK
> HSET s a 1
-WRONGTYPE Operation against a key holding the wrong kind of value
> HGET s a
-WRONGTYPE Operation against a key holding the wrong kind of value
> HGETALL s
-WRONGTYPE Operation against a key holding the wrong kind of value
> HDEL s a
-WRONGTYPE Operation against a key holding the wrong kind of value

# hincrby hincrbyfloat
> HINCRBY h n 5
:5
> HINCRBY h n -7
:-2
> HINCRBY h n x
-ERR value is not an integer or out of range
> HSET h t text big 9223372036854775807
:2
> HINCRBY h t 1
-ERR hash value is not an integer
> HINCRBY h big 1
-ERR increment or decrement would overflow
> HINCRBYFLOAT h f 10.5
"10.5"
> HINCRBYFLOAT h f 0.1
"10.6"
> HINCRBYFLOAT h f -10.6
"0"
> HINCRBYFLOAT h t 1
-ERR hash value is not a float
> HINCRBYFLOAT h f x
-ERR value is not a valid float
> HINCRBYFLOAT h f nan
-ERR value is not a valid float
> HINCRBYFLOAT h f inf
-ERR value is NaN or Infinity
> HGET h f
"0"

# hscan hrandfield
> HSET h a 1
:1
> HRANDFIELD h
"a"
> HRANDFIELD h 5
["a"]
> HRANDFIELD h -3
["a", "a", "a"]
> HRANDFIELD h 5 WITHVALUES
2| ["a", "1"]
3| [["a", "1"]]
> HRANDFIELD h -2 WITHVALUES
2| ["a", "1", "a", "1"]
3| [["a", "1"], ["a", "1"]]
> HRANDFIELD missing
nil
> HRANDFIELD missing 3
[]
> HRANDFIELD h x
-ERR value is not an integer or out of range
> HRANDFIELD h 1 WITH
-ERR syntax error
> HRANDFIELD h -9223372036854775807 WITHVALUES
-ERR value is out of range
> HSCAN h 0
["0", ["a", "1"]]
> HSCAN h 0 MATCH b*
["0", []]
> HSCAN h 0 COUNT 0
-ERR syntax error
> HSCAN h 0 COUNT x
-ERR value is not an integer or out of range
> HSCAN h x
-ERR invalid cursor
> HSCAN missing 0
["0", []]
> HSCAN h 0 NOVALUES
["0", ["a"]]
> HSCAN h 0 TYPE x
-ERR syntax error
> SET s x
+OK
> HSCAN s 0
-WRONGTYPE Operation against a key holding the wrong kind of value

# encodings of hashes
> HSET h a 1
:1
> OBJECT ENCODING h
"listpack"
> CONFIG SET hash-max-listpack-value 4
+OK
> HSET h b 12345
:1
> OBJECT ENCODING h
"hashtable"
> HDEL h b
:1
> OBJECT ENCODING h
"hashtable"
> CONFIG SET hash-max-listpack-value 64 hash-max-listpack-entries 2
+OK
> HSET g a 1 b 2
:2
> OBJECT ENCODING g
"listpack"
> HSET g c 3
:1
> OBJECT ENCODING g
"hashtable"
> CONFIG SET hash-max-listpack-entries 512
+OK
"##;
