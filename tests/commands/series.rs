//! Cases for time series.

/// The cases in which Redis with its time series module gives the same replies, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# ts.create and ts.alter set what ts.info shows
> TS.CREATE k RETENTION 100 ENCODING UNCOMPRESSED CHUNK_SIZE 48 DUPLICATE_POLICY MAX IGNORE 5 0.5 LABELS a 1 b 2
+OK
> TYPE k
+TSDB-TYPE
> TS.CREATE k
-ERR TSDB: key already exists
> TS.MADD k 1 1 k 2 1 k 50 1 k 102 1
[:1, :2, :50, :102]
> TS.INFO k DEBUG
2| [+totalSamples, :3, +memoryUsage, :{n}, +firstTimestamp, :2, +lastTimestamp, :102, +retentionTime, :100,
  +chunkCount, :2, +chunkSize, :48, +chunkType, +uncompressed, +duplicatePolicy, +max, +labels, [["a", "1"],
  ["b", "2"]], +sourceKey, nil, +rules, [], +ignoreMaxTimeDiff, :5, +ignoreMaxValDiff, "0.5", +keySelfName, "k",
  +Chunks, [[+startTimestamp, :1, +endTimestamp, :50, +samples, :3, +size, :48, +bytesPerSample, "16"],
  [+startTimestamp, :102, +endTimestamp, :102, +samples, :1, +size, :48, +bytesPerSample, "48"]]]
3| {+totalSamples => :3, +memoryUsage => :{n}, +firstTimestamp => :2, +lastTimestamp => :102,
  +retentionTime => :100, +chunkCount => :2, +chunkSize => :48, +chunkType => +uncompressed,
  +duplicatePolicy => +max, +labels => {"a" => "1", "b" => "2"}, +sourceKey => nil, +rules => {},
  +ignoreMaxTimeDiff => :5, +ignoreMaxValDiff => double"0.5", +keySelfName => "k",
  +Chunks => [{+startTimestamp => :1, +endTimestamp => :50, +samples => :3, +size => :48,
  +bytesPerSample => double"16"}, {+startTimestamp => :102, +endTimestamp => :102, +samples => :1, +size => :48,
  +bytesPerSample => double"48"}]}
> TS.ALTER k RETENTION 0 DUPLICATE_POLICY sum IGNORE 0 0 LABELS
+OK
> TS.INFO k
{+totalSamples => :4, +memoryUsage => :{n}, +firstTimestamp => :1, +lastTimestamp => :102, +retentionTime => :0,
  +chunkCount => :2, +chunkSize => :48, +chunkType => +uncompressed, +duplicatePolicy => +sum, +labels => {},
  +sourceKey => nil, +rules => {}, +ignoreMaxTimeDiff => :0, +ignoreMaxValDiff => double"0"}
> TS.ALTER missing
-ERR TSDB: the key does not exist

# wrong options create nothing
> TS.CREATE k RETENTION x
-ERR TSDB: Couldn't parse RETENTION
> TS.CREATE k RETENTION -1
-TSDB: Couldn't parse RETENTION
> TS.CREATE k CHUNK_SIZE 50
-ERR TSDB: CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]
> TS.CREATE k ENCODING zip
-ERR TSDB: unknown ENCODING parameter
> TS.CREATE k DUPLICATE_POLICY none
-ERR TSDB: Unknown DUPLICATE_POLICY
> TS.CREATE k IGNORE 1 -1
-ERR TSDB: IGNORE arguments cannot be negative
> TS.ADD k 1 1 LABELS a (b)
-ERR TSDB: Couldn't parse LABELS
> TS.ADD k -1 1
-ERR TSDB: invalid timestamp, must be a nonnegative integer
> TS.ADD k 1 .5
-ERR TSDB: invalid value
> EXISTS k
:0
> SET k v
+OK
> TS.ADD k 1 1
-ERR TSDB: the key is not a TSDB key
> TS.GET k
-ERR WRONGTYPE Operation against a key holding the wrong kind of value

# ts.add follows the duplicate policy, the retention and ignore
> TS.ADD k 100 0.1 RETENTION 50 IGNORE 10 1
:100
> TS.ADD k 100 2
-ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode
> TS.ADD k 100 0.2 ON_DUPLICATE SUM
:100
> TS.ADD k 100 9 ON_DUPLICATE FIRST
:100
> TS.ADD k 105 1 ON_DUPLICATE LAST
:100
> TS.MADD k 49 1 k 50 1e20 missing 1 1 k x 1 k 105 -12.5
[-"ERR TSDB: Timestamp is older than retention", :50, -"ERR TSDB: the key is not a TSDB key",
  -"ERR TSDB: invalid timestamp", :105]
> TS.RANGE k - +
2| [[:100, +3.0000000000000004E-1], [:105, +-12.5]]
3| [[:100, double"0.30000000000000004"], [:105, double"-12.5"]]
> TS.DEL k 50 100
:2
> TS.GET k
2| [:105, +-12.5]
3| [:105, double"-12.5"]

# ts.incrby and ts.decrby change the newest value
> TS.INCRBY k 5 TIMESTAMP 10
:10
> TS.INCRBY k 5 TIMESTAMP 10
:10
> TS.DECRBY k 2.5 TIMESTAMP 20
:20
> TS.INCRBY k 1 TIMESTAMP 19
-TSDB: timestamp must be equal to or higher than the maximum existing timestamp
> TS.REVRANGE k - +
2| [[:20, +7.5], [:10, +10]]
3| [[:20, double"7.5"], [:10, double"10"]]

# ts.range filters and aggregates
> TS.CREATE k
+OK
> TS.GET k
[]
> TS.MADD k 10 1 k 20 2 k 55 7 k 100 3
[:10, :20, :55, :100]
> TS.RANGE k 20 + FILTER_BY_TS 10 20 55 100 FILTER_BY_VALUE 0 5
2| [[:20, +2], [:100, +3]]
3| [[:20, double"2"], [:100, double"3"]]
> TS.REVRANGE k - 99 COUNT 2
2| [[:55, +7], [:20, +2]]
3| [[:55, double"7"], [:20, double"2"]]
> TS.RANGE k - + AGGREGATION count 30 COUNT 2
2| [[:0, +2], [:30, +1]]
3| [[:0, double"2"], [:30, double"1"]]
> TS.RANGE k - + AGGREGATION last 30 BUCKETTIMESTAMP mid EMPTY
2| [[:15, +2], [:45, +7], [:75, +7], [:105, +3]]
3| [[:15, double"2"], [:45, double"7"], [:75, double"7"], [:105, double"3"]]
> TS.RANGE k 15 + ALIGN start AGGREGATION avg 30 EMPTY
2| [[:15, +2], [:45, +7], [:75, +3]]
3| [[:15, double"2"], [:45, double"7"], [:75, double"3"]]
> TS.REVRANGE k - + AGGREGATION first 50
2| [[:100, +3], [:50, +7], [:0, +2]]
3| [[:100, double"3"], [:50, double"7"], [:0, double"2"]]
> TS.RANGE k 25 90 AGGREGATION twa 20 EMPTY
2| [[:20, +3.785714285714286], [:40, +6.140873015873016], [:60, +5.666666666666666], [:80, +4.333333333333333]]
3| [[:20, double"3.785714285714286"], [:40, double"6.140873015873016"], [:60, double"5.666666666666666"], [:80,
  double"4.333333333333333"]]
> TS.RANGE k - + ALIGN start AGGREGATION avg 30
-ERR TSDB: start alignment can only be used with explicit start timestamp
> TS.RANGE k - + AGGREGATION avg 0
-ERR TSDB: bucketDuration must be greater than zero
> TS.RANGE k + +
-ERR TSDB: wrong fromTimestamp
> TS.RANGE missing - +
-ERR TSDB: the key does not exist

# queries by label
> TS.ADD a 1 1 LABELS kind heat room hall
:1
> TS.ADD b 1 2 LABELS kind heat room cellar
:1
> TS.ADD c 2 4 LABELS kind heat
:2
> TS.QUERYINDEX room=(hall,cellar,roof) kind=heat
~["a", "b"]
> TS.QUERYINDEX kind=heat room!=hall
~["b", "c"]
> TS.QUERYINDEX kind=heat room=
~["c"]
> TS.QUERYINDEX room!=
-ERR TSDB: please provide at least one matcher
> TS.QUERYINDEX room
-ERR TSDB: failed parsing labels
> TS.MGET SELECTED_LABELS a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a FILTER kind=none
-ERR TSDB: reached max size for SELECT_LABELS
> TS.MGET SELECTED_LABELS a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a a FILTER kind=none
{}
> TS.MGET SELECTED_LABELS room FILTER kind=heat room!=hall
2| [["b", [["room", "cellar"]], [:1, +2]], ["c", [["room", nil]], [:2, +4]]]
3| {"b" => [{"room" => "cellar"}, [:1, double"2"]], "c" => [{"room" => nil}, [:2, double"4"]]}
> TS.MRANGE - + WITHLABELS AGGREGATION max 10 FILTER room=hall
2| [["a", [["kind", "heat"], ["room", "hall"]], [[:0, +1]]]]
3| {"a" => [{"kind" => "heat", "room" => "hall"}, {"aggregators" => ["max"]}, [[:0, double"1"]]]}
> TS.MREVRANGE - + WITHLABELS FILTER kind=heat GROUPBY kind REDUCE sum
2| [["kind=heat", [["kind", "heat"], ["__reducer__", "sum"], ["__source__", "a,b,c"]], [[:2, +4], [:1, +3]]]]
3| {"kind=heat" => [{"kind" => "heat"}, {"reducers" => ["sum"]}, {"sources" => ["a", "b", "c"]}, [[:2, double"4"],
  [:1, double"3"]]]}
> TS.MRANGE - + FILTER kind=heat GROUPBY kind REDUCE last
-ERR TSDB: Invalid reducer type

# the index of labels follows the keys
> TS.CREATE a LABELS x 1
+OK
> TS.CREATE gone LABELS x 1
+OK
> TS.CREATE overwritten LABELS x 1
+OK
> TS.CREATE altered LABELS x 1
+OK
> COPY a copy
:1
> RENAME a b
+OK
> DEL gone
:1
> SET overwritten v
+OK
> TS.ALTER altered LABELS x 2
+OK
> TS.QUERYINDEX x=1
~["b", "copy"]
> TS.QUERYINDEX x=2
~["altered"]

# a rule writes closed buckets, and corrects them
> TS.CREATE s
+OK
> TS.CREATE d
+OK
> TS.CREATERULE s d AGGREGATION sum 10
+OK
> TS.CREATERULE s d AGGREGATION max 10
-ERR TSDB: the destination key already has a src rule
> TS.CREATERULE d s AGGREGATION max 10
-ERR TSDB: the source key already has a source rule
> TS.MADD s 1 1 s 2 2 s 11 4 s 25 8 s 45 16
[:1, :2, :11, :25, :45]
> TS.RANGE d - +
2| [[:0, +3], [:10, +4], [:20, +8]]
3| [[:0, double"3"], [:10, double"4"], [:20, double"8"]]
> TS.GET d LATEST
2| [:40, +16]
3| [:40, double"16"]
> TS.ADD s 3 32
:3
> TS.DEL s 11 11
:1
> RENAME s t
+OK
> RENAME d e
+OK
> TS.ADD t 50 64
:50
> TS.RANGE e - + LATEST
2| [[:0, +35], [:20, +8], [:40, +16], [:50, +64]]
3| [[:0, double"35"], [:20, double"8"], [:40, double"16"], [:50, double"64"]]
> TS.DELETERULE t e
+OK
> TS.DELETERULE t e
-ERR TSDB: compaction rule does not exist

# a rule ends with its destination, and a copy has none
> TS.CREATE s
+OK
> TS.CREATE d
+OK
> TS.CREATERULE s d AGGREGATION sum 10
+OK
> COPY s copy
:1
> TS.MADD copy 1 1 copy 11 1
[:1, :11]
> TS.GET d LATEST
[]
> DEL d
:1
> TS.CREATE d
+OK
> TS.MADD s 1 1 s 11 1
[:1, :11]
> TS.GET d LATEST
[]
> TS.CREATERULE s d AGGREGATION sum 10
+OK
"##;

/// The cases for the features of newer modules, and for intended differences.
pub(crate) const OWN_CASES: &str = r##"
# each database has its own index of labels
> TS.CREATE a LABELS x 1
+OK
> TS.CREATE b LABELS x 1
+OK
> MOVE b 1
:1
> TS.QUERYINDEX x=1
~["a"]
> SWAPDB 0 1
+OK
> TS.QUERYINDEX x=1
~["b"]
> FLUSHDB
+OK
> TS.QUERYINDEX x=1
~[]
> SELECT 1
+OK
> TS.QUERYINDEX x=1
~["a"]

# values may be nan
> TS.ADD k 1 nan
:1
> TS.INCRBY k 1
-ERR TSDB: cannot increment/decrement NaN value
> TS.ADD k 1 5 ON_DUPLICATE MAX
-ERR TSDB: Error at upsert, the policies MIN, MAX and SUM cannot combine NaN with a number
> TS.MADD k 2 4 k 11 NaN
[:2, :11]
> TS.RANGE k - 2
2| [[:1, +NaN], [:2, +4]]
3| [[:1, double"nan"], [:2, double"4"]]
> TS.RANGE k - + AGGREGATION avg 10
2| [[:0, +4]]
3| [[:0, double"4"]]
> TS.RANGE k - + AGGREGATION countNaN 10
2| [[:0, +1], [:10, +1]]
3| [[:0, double"1"], [:10, double"1"]]
> TS.RANGE k - + AGGREGATION countAll 10
2| [[:0, +2], [:10, +1]]
3| [[:0, double"2"], [:10, double"1"]]

# the number of empty buckets in a reply is limited
> TS.ADD k 0 1
:0
> TS.ADD k 2000002 3
:2000002
> TS.RANGE k - + AGGREGATION sum 1 EMPTY
-ERR the command needs more steps than command-max-steps allows; ask for less in one command
> TS.RANGE k - + COUNT 2 AGGREGATION sum 1 EMPTY
2| [[:0, +1], [:1, +0]]
3| [[:0, double"1"], [:1, double"0"]]

# directives give new series their settings and rules
> CONFIG SET ts-compaction-policy max:10m:1h;avg:1s:0m:5m ts-duplicate-policy sum
+OK
> SET k_AVG_1000_5 taken
+OK
> TS.ADD k 1 1 LABELS a b
:1
> TS.MADD k 1 2 k 10 1
[:1, :10]
> CONFIG SET ts-compaction-policy "" ts-duplicate-policy block
+OK
> TS.MGET WITHLABELS FILTER aggregation=(MAX,AVG)
2| [["k_MAX_10", [["a", "b"], ["aggregation", "MAX"], ["time_bucket", "10"]], [:0, +3]]]
3| {"k_MAX_10" => [{"a" => "b", "aggregation" => "MAX", "time_bucket" => "10"}, [:0, double"3"]]}
> GET k_AVG_1000_5
"taken"

# a rule changes its destination for watching and caching clients, and notifies
> TS.ADD s 1 1
:1
> TS.CREATE d LABELS a b
+OK
> TS.CREATERULE s d AGGREGATION sum 10
+OK
> CONFIG SET notify-keyspace-events Ed
+OK
3> PSUBSCRIBE __keyevent*
>["psubscribe", "__keyevent*", :1]
> CLIENT TRACKING on
+OK
> TS.MGET FILTER a=b
2| [["d", [], []]]
3| {"d" => [{}, []]}
> WATCH d
+OK
2> TS.MADD s 2 1 s 11 1
[:2, :11]
3<
>["pmessage", "__keyevent*", "__keyevent@0__:ts.add", "s"]
>["pmessage", "__keyevent*", "__keyevent@0__:ts.add:dest", "d"]
>["pmessage", "__keyevent*", "__keyevent@0__:ts.add", "s"]
> MULTI
3| >["invalidate", ["d"]]
+OK
> EXEC
nil-array
> CONFIG SET notify-keyspace-events ""
+OK

# a variance keeps its digits beside large values, also in a rule whose series is loaded again
> TS.CREATE k
+OK
> TS.CREATE v
+OK
> TS.CREATERULE k v AGGREGATION var.p 10
+OK
> TS.MADD k 1 1000000000 k 2 1000000004
[:1, :2]
> TS.RANGE k - + AGGREGATION std.p 10
2| [[:0, +2]]
3| [[:0, double"2"]]
> DEBUG RELOAD
+OK
> TS.ADD k 10 0
:10
> TS.GET v
2| [:0, +4]
3| [:0, double"4"]

# a query by label tells nothing of the series that the user may not read
> TS.CREATE mine LABELS a b
+OK
> TS.CREATE secret LABELS a c
+OK
> ACL SETUSER reader on nopass +@all ~mine %W~secret
+OK
2> AUTH reader any
+OK
2> TS.QUERYINDEX a=b
~["mine"]
2> TS.QUERYINDEX a=(b,c)
~["mine"]
2> TS.MRANGE - + FILTER a=c
{}
2> TS.MGET FILTER a=c
{}
2> TS.CREATERULE secret mine AGGREGATION last 1
-NOPERM {*}
> ACL DELUSER reader
:1
"##;

/// The cases for what Redis 8.8 and 8.10 have added. The forms of the replies are those that redis-py and node-redis parse.
pub(crate) const NEWER_CASES: &str = r##"
# several aggregators give a value each
> TS.CREATE k LABELS a b
+OK
> TS.MADD k 0 10 k 1 20 k 2 30 k 11 nan k 30 5
[:0, :1, :2, :11, :30]
> TS.RANGE k 0 2 AGGREGATION min,MAX,avg 10
2| [[:0, +10, +30, +20]]
3| [[:0, double"10", double"30", double"20"]]
> TS.REVRANGE k - + COUNT 2 AGGREGATION count,max,countNaN 10 BUCKETTIMESTAMP mid
2| [[:35, +1, +5, +0], [:15, +0, +NaN, +1]]
3| [[:35, double"1", double"5", double"0"], [:15, double"0", double"nan", double"1"]]
> TS.RANGE k 2 + AGGREGATION sum,last 10 EMPTY
2| [[:0, +30, +30], [:10, +0, +30], [:20, +0, +30], [:30, +5, +5]]
3| [[:0, double"30", double"30"], [:10, double"0", double"30"], [:20, double"0", double"30"], [:30, double"5", double"5"]]
> TS.MRANGE 0 2 AGGREGATION min,max 10 FILTER a=b
2| [["k", [], [[:0, +10, +30]]]]
3| {"k" => [{}, {"aggregators" => ["min", "max"]}, [[:0, double"10", double"30"]]]}
> TS.RANGE k - + AGGREGATION min, 10
-ERR TSDB: Unknown aggregation type
> TS.MRANGE - + AGGREGATION min,max 10 FILTER a=b GROUPBY a REDUCE max
-ERR TSDB: GROUPBY is not allowed when multiple aggregators are specified
> TS.CREATERULE k other AGGREGATION min,max 10
-ERR TSDB: Unknown aggregation type

# a group whose series all have NaN has no sum, and the count 0
> TS.CREATE k LABELS a b
+OK
> TS.MADD k 0 1 k 20 2
[:0, :20]
> TS.MRANGE - + COUNT 2 AGGREGATION min 10 EMPTY FILTER a=b GROUPBY a REDUCE sum
2| [["a=b", [], [[:0, +1], [:10, +NaN]]]]
3| {"a=b" => [{}, {"reducers" => ["sum"]}, {"sources" => ["k"]}, [[:0, double"1"], [:10, double"nan"]]]}
> TS.MRANGE - + COUNT 2 AGGREGATION min 10 EMPTY FILTER a=b GROUPBY a REDUCE count
2| [["a=b", [], [[:0, +1], [:10, +0]]]]
3| {"a=b" => [{}, {"reducers" => ["count"]}, {"sources" => ["k"]}, [[:0, double"1"], [:10, double"0"]]]}

# ts.info shows the duplicate policy that is in force
> TS.CREATE k
+OK
> EVAL "return redis.call('TS.INFO', KEYS[1])[18]" 1 k
+block

# excludeempty leaves out the series without rows
> TS.ADD s 1 1 LABELS a b
:1
> TS.ADD u 9 2 LABELS a b
:9
> TS.MRANGE - 5 SELECTED_LABELS a EXCLUDEEMPTY FILTER a=b
2| [["s", [["a", "b"]], [[:1, +1]]]]
3| {"s" => [{"a" => "b"}, {"aggregators" => []}, [[:1, double"1"]]]}
> TS.MREVRANGE - + FILTER_BY_VALUE 2 2 AGGREGATION min 10 EMPTY EXCLUDEEMPTY FILTER a=b
2| [["u", [], [[:0, +2]]]]
3| {"u" => [{}, {"aggregators" => ["min"]}, [[:0, double"2"]]]}
> TS.MRANGE 2 5 EXCLUDEEMPTY FILTER a=b
{}
> TS.MRANGE - + EXCLUDEEMPTY FILTER a=b GROUPBY a REDUCE max
-ERR TSDB: EXCLUDEEMPTY is not allowed with GROUPBY

# ts.nrange joins series by time
> TS.CREATE a
+OK
> TS.CREATE count
+OK
> TS.MADD a 10 1 a 20 2 count 20 3 count 30 4
[:10, :20, :20, :30]
> TS.NRANGE 2 a count - +
2| [[:10, [+1, +NaN]], [:20, [+2, +3]], [:30, [+NaN, +4]]]
3| [[:10, [double"1", double"nan"]], [:20, [double"2", double"3"]], [:30, [double"nan", double"4"]]]
> TS.NREVRANGE 3 a count a - + COUNT 2
2| [[:30, [+NaN, +4, +NaN]], [:20, [+2, +3, +2]]]
3| [[:30, [double"nan", double"4", double"nan"]], [:20, [double"2", double"3", double"2"]]]
> TS.NRANGE 2 a count - + AGGREGATION avg,sum count 25 BUCKETTIMESTAMP end EMPTY
2| [[:25, [+1.5, +3, +1]], [:50, [+NaN, +NaN, +1]]]
3| [[:25, [double"1.5", double"3", double"1"]], [:50, [double"nan", double"nan", double"1"]]]
> TS.NRANGE 1 a 0 5
[]
> TS.NRANGE 2 a count - + AGGREGATION max 10
-ERR TSDB: Couldn't parse AGGREGATION
> TS.NRANGE 2 a missing - +
-ERR TSDB: the key does not exist
> TS.NRANGE 0 a - +
-ERR TSDB: numkeys must be a positive integer
> TS.NRANGE 2 a - +
-ERR wrong number of arguments for 'ts.nrange' command
> COMMAND GETKEYS TS.NREVRANGE 2 a b - +
["a", "b"]

# ts.read goes on from a timestamp
> TS.READ k 0
[]
> TS.CREATE k RETENTION 100
+OK
> TS.MADD k 1 0 k 100 1 k 150 2 k 200 3
[:1, :100, :150, :200]
> TS.READ k - MAX_COUNT 1 BLOCK 0 3
2| [[:100, +1]]
3| [[:100, double"1"]]
> TS.READ k +
2| [[:200, +3]]
3| [[:200, double"3"]]
> TS.READ k $
[]
> TS.READ k 101 BLOCK 1 3
2| [[:150, +2], [:200, +3]]
3| [[:150, double"2"], [:200, double"3"]]
> TS.READ missing $ BLOCK 1 1
[]
> MULTI
+OK
> TS.READ k 200 BLOCK 0 2
+QUEUED
> EXEC
2| [[[:200, +3]]]
3| [[[:200, double"3"]]]
> TS.READ k x
-ERR TSDB: invalid timestamp
> TS.READ k 0 BLOCK 5
-ERR syntax error
> TS.READ k 0 BLOCK 5 0
-ERR TSDB: min_count must be a positive integer
> SET text 1
+OK
> TS.READ text 0 BLOCK 0 1
-ERR WRONGTYPE {*}

# ts.querylabels lists the names and values of the series that the user may read
> TS.CREATE one LABELS type sensor room hall
+OK
> TS.CREATE two LABELS type sensor room attic floor 2
+OK
> TS.CREATE gone LABELS type gauge old 1
+OK
> TS.QUERYLABELS VALUES type
~["gauge", "sensor"]
> TS.QUERYLABELS LABELS FILTER type=gauge
~["old", "type"]
> DEL gone
:1
> TS.QUERYLABELS LABELS
~["floor", "room", "type"]
> TS.QUERYLABELS VALUES room FILTER type=sensor floor!=
~["attic"]
> TS.QUERYLABELS VALUES ROOM
~[]
> TS.QUERYLABELS LABELS FILTER bad
-ERR TSDB: failed parsing labels
> TS.QUERYLABELS VALUES
-ERR syntax error
> ACL SETUSER reader on nopass +@all ~one
+OK
2> AUTH reader any
+OK
2> TS.QUERYLABELS LABELS
~["room", "type"]
2> TS.NRANGE 2 one two - +
-NOPERM {*}
2> TS.READ two 0
-NOPERM {*}
> ACL DELUSER reader
:1
"##;
