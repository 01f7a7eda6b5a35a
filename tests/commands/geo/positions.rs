//! Cases for single places. The replies are those of Redis 8.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# geoadd geopos geodist geohash
> GEOADD k 13.361389 38.115556 Palermo 15.087269 37.502669 Catania
:2
> GEOADD k 13.361389 38.115556 Palermo
:0
> ZRANGE k 0 -1 WITHSCORES
2| ["Palermo", "3479099956230698", "Catania", "3479447370796909"]
3| [["Palermo", double"3479099956230698"], ["Catania", double"3479447370796909"]]
> GEOPOS k Palermo missing
[[double"13.361389338970184", double"38.1155563954963"], nil-array]
> GEOPOS k
[]
> GEODIST k Palermo Catania
"166274.1516"
> GEODIST k Palermo Catania m
"166274.1516"
> GEODIST k Palermo Catania KM
"166.2742"
> GEODIST k Palermo Catania mi
"103.3182"
> GEODIST k Palermo Catania ft
"545518.8700"
> GEODIST k Palermo Palermo
"0.0000"
> GEODIST k Palermo missing
nil
> GEOHASH k Palermo Catania missing
["sqc8b49rny0", "sqdtr74hyu0", nil]
> GEOHASH k
[]
> GEOPOS missing a b
[nil-array, nil-array]
> GEOHASH missing a b
[nil, nil]
> GEODIST missing a b
nil

# geoadd options
> GEOADD k 1 2 a
:1
> GEOADD k NX 3 4 a 5 6 b
:1
> GEOADD k XX 3 4 a 5 6 c
:0
> GEOADD k xx ch 4 4 a 5 6 c
:1
> GEOADD k CH 4 4 a 5 7 b 6 7 d
:2
> GEOADD k CH XX XX 4 4 a
:0
> GEOADD k NX XX 1 2 a
-ERR syntax error
> GEOADD missing XX 1 2 a
:0
> EXISTS missing
:0

# geoadd: a wrong pair adds nothing
> GEOADD k 1 2 a 181 0 b
-ERR invalid longitude,latitude pair 181.000000,0.000000
> GEOADD k 1 85.06 a
-ERR invalid longitude,latitude pair 1.000000,85.060000
> GEOADD k -180.5 -86 a
-ERR invalid longitude,latitude pair -180.500000,-86.000000
> GEOADD k inf -inf a
-ERR invalid longitude,latitude pair inf,-inf
> GEOADD k nan 1 a
-ERR value is not a valid float
> GEOADD k x 1 a
-ERR value is not a valid float
> GEOADD k 1 "" a
-ERR value is not a valid float
> GEOADD k 1 2 a 3
-ERR syntax error
> GEOADD k 1 2 a 3 4
-ERR syntax error
> GEOADD k INCR 1 2 a
-ERR syntax error
> GEOADD k CH 1 2
-ERR syntax error
> GEOADD k 1 2
-ERR wrong number of arguments for 'geoadd' command
> EXISTS k
:0
> SET s x
+OK
> GEOADD s 1 2 a
-WRONGTYPE Operation against a key holding the wrong kind of value
> GEOADD s 1 200 a
-ERR invalid longitude,latitude pair 1.000000,200.000000
> GEOPOS s a
-WRONGTYPE Operation against a key holding the wrong kind of value
> GEOHASH s
-WRONGTYPE Operation against a key holding the wrong kind of value
> GEODIST s a b
-WRONGTYPE Operation against a key holding the wrong kind of value
> GEODIST s a b xx
-ERR unsupported unit provided. please use M, KM, FT, MI
> GEODIST s a b m m
-ERR syntax error
> GEODIST s a
-ERR wrong number of arguments for 'geodist' command
> GEOPOS
-ERR wrong number of arguments for 'geopos' command
> GEOHASH
-ERR wrong number of arguments for 'geohash' command

# places at the edges of the map and near 0
> GEOADD k 180 0 east 180 85.05112878 corner -180 -85.05112878 west 0 0 middle
:4
> ZRANGE k 0 -1 WITHSCORES
2| ["west", "0", "middle", "3377699720527872", "east", "10133099161583616", "corner", "13510798882111488"]
3| [["west", double"0"], ["middle", double"3377699720527872"], ["east", double"10133099161583616"],
  ["corner", double"13510798882111488"]]
> GEOPOS k east corner west middle
[[double"180", double"1.2673605809254695e-6"], [double"180", double"85.05112878"],
  [double"-179.99999731779099", double"-85.05112751263943"],
  [double"2.682209014892578e-6", double"1.2673605809254695e-6"]]
> GEOHASH k east corner west middle
["80000000000", "bp05b5048p0", "00bh0hbj200", "s0000000000"]
> ZADD k 5 low -5 negative 1e300 huge
:3
> GEOPOS k low negative huge
[[double"-179.99999731779099", double"-85.05111990847595"], [double"180", double"85.05112878"],
  [double"-179.99999731779099", double"-85.05112751263943"]]
"##;
