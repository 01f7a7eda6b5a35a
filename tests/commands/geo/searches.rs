//! Cases for searches. The replies are those of Redis 8, except for polygons, which Valkey 9 has, and for places at
//! the edges of the map.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# geosearch
> GEOADD k 13.361389 38.115556 Palermo 15.087269 37.502669 Catania 12.5 41.9 Rome
:3
> GEOSEARCH k FROMLONLAT 15 37 BYRADIUS 200 km ASC
["Catania", "Palermo"]
> GEOSEARCH k FROMLONLAT 15 37 BYRADIUS 200 km DESC
["Palermo", "Catania"]
> GEOSEARCH k FROMMEMBER Palermo BYRADIUS 200 km WITHCOORD WITHDIST WITHHASH ASC
[["Palermo", "0.0000", :3479099956230698, [double"13.361389338970184", double"38.1155563954963"]],
  ["Catania", "166.2742", :3479447370796909, [double"15.087267458438873", double"37.50266842333162"]]]
> GEOSEARCH k FROMMEMBER Palermo BYRADIUS 0 m WITHDIST
[["Palermo", "0.0000"]]
> GEOSEARCH k FROMLONLAT 15 37 BYBOX 400 400 km WITHDIST ASC
[["Catania", "56.4413"], ["Palermo", "190.4424"]]
> GEOSEARCH k FROMLONLAT 15 37 BYBOX 10 400 km WITHDIST ASC
[]
> GEOSEARCH k FROMLONLAT 15 37 BYBOX 400 10 km WITHDIST ASC
[]
> GEOSEARCH k FROMLONLAT 15 37 BYRADIUS 300 mi COUNT 1
["Catania"]
> GEOSEARCH k FROMLONLAT 15 37 BYRADIUS 600 km COUNT 2 DESC
["Rome", "Palermo"]
> GEOSEARCH k FROMLONLAT 15 37 BYRADIUS 600 km COUNT 5 ANY ASC
["Catania", "Palermo", "Rome"]
> GEOSEARCH k FROMLONLAT 15 37 BYRADIUS inf km ASC
["Catania", "Palermo", "Rome"]
> GEOSEARCH k FROMLONLAT 100 37 BYRADIUS 200 km ASC
[]
> GEOSEARCH k FROMLONLAT 1 2 FROMLONLAT 15 37 BYRADIUS 1 km BYRADIUS 200 km DESC ASC
["Catania", "Palermo"]
> GEOSEARCH missing FROMMEMBER a BYRADIUS 1 km
[]

# geosearch refuses
> GEOADD k 1 2 a
:1
> SET s x
+OK
> GEOSEARCH s x x x x x
-WRONGTYPE Operation against a key holding the wrong kind of value
> GEOSEARCH k FROMMEMBER b BYRADIUS 1 xx
-ERR could not decode requested zset member
> GEOSEARCH k FROMMEMBER a BYRADIUS 1 xx
-ERR unsupported unit provided. please use M, KM, FT, MI
> GEOSEARCH k FROMMEMBER a BYRADIUS x xx
-ERR need numeric radius
> GEOSEARCH k FROMMEMBER a BYRADIUS -1 km
-ERR radius cannot be negative
> GEOSEARCH k FROMMEMBER a BYBOX x 1 km
-ERR need numeric width
> GEOSEARCH k FROMMEMBER a BYBOX -1 x km
-ERR need numeric height
> GEOSEARCH k FROMMEMBER a BYBOX -1 1 km
-ERR height or width cannot be negative
> GEOSEARCH k FROMMEMBER a BYBOX 1 1 xx
-ERR unsupported unit provided. please use M, KM, FT, MI
> GEOSEARCH k FROMLONLAT 1 x BYBOX 1 1 km
-ERR value is not a valid float
> GEOSEARCH k FROMLONLAT 1 100 BYBOX 1 1 km
-ERR invalid longitude,latitude pair 1.000000,100.000000
> GEOSEARCH k FROMLONLAT 1 1 FROMMEMBER a BYBOX 1 1 km
-ERR syntax error
> GEOSEARCH k FROMMEMBER a BYBOX 1 1 km BYRADIUS 1 km
-ERR syntax error
> GEOSEARCH k FROMMEMBER a BYRADIUS 1 km COUNT 0
-ERR COUNT must be > 0
> GEOSEARCH k FROMMEMBER a BYRADIUS 1 km COUNT x
-ERR value is not an integer or out of range
> GEOSEARCH k FROMMEMBER a BYRADIUS 1 km COUNT
-ERR syntax error
> GEOSEARCH k FROMMEMBER a BYRADIUS 1 km ANY
-ERR the ANY argument requires COUNT argument
> GEOSEARCH k FROMMEMBER a BYRADIUS 1 km STOREDIST
-ERR syntax error
> GEOSEARCH k FROMMEMBER a BYRADIUS 1 km STORE d
-ERR syntax error
> GEOSEARCH k FROMMEMBER a BYRADIUS 1
-ERR wrong number of arguments for 'geosearch' command
> GEOSEARCH k BYRADIUS 1 km ASC ASC
-ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for GEOSEARCH
> geosearch k FROMMEMBER a ASC ASC ASC
-ERR exactly one of BYRADIUS and BYBOX can be specified for geosearch
> GEOSEARCH k FROMMEMBER a BYRADIUS
-ERR wrong number of arguments for 'geosearch' command

# geosearchstore
> GEOADD k 13.361389 38.115556 Palermo 15.087269 37.502669 Catania 12.5 41.9 Rome
:3
> SET d x
+OK
> GEOSEARCHSTORE d k FROMLONLAT 15 37 BYRADIUS 200 km
:2
> ZRANGE d 0 -1 WITHSCORES
2| ["Palermo", "3479099956230698", "Catania", "3479447370796909"]
3| [["Palermo", double"3479099956230698"], ["Catania", double"3479447370796909"]]
> GEOSEARCHSTORE d k FROMLONLAT 15 37 BYBOX 1000 2000 km STOREDIST
:3
> ZRANGE d 0 -1 WITHSCORES
2| ["Catania", "56.4412578701582", "Palermo", "190.44242984775784", "Rome", "585.7044377570833"]
3| [["Catania", double"56.4412578701582"], ["Palermo", double"190.44242984775784"], ["Rome", double"585.7044377570833"]]
> GEOSEARCHSTORE d k FROMLONLAT 15 37 BYRADIUS 600 mi STOREDIST COUNT 1
:1
> ZRANGE d 0 -1 WITHSCORES
2| ["Catania", "35.071058862737644"]
3| [["Catania", double"35.071058862737644"]]
> GEOSEARCHSTORE k k FROMLONLAT 15 37 BYRADIUS 200 km
:2
> ZCARD k
:2
> GEOSEARCHSTORE d k FROMLONLAT 100 37 BYRADIUS 200 km
:0
> EXISTS d
:0
> SET d x
+OK
> GEOSEARCHSTORE d missing FROMMEMBER a BYRADIUS 200 km
:0
> EXISTS d
:0
> GEOSEARCHSTORE d k FROMMEMBER Palermo BYRADIUS 200 km WITHDIST
-ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options
> GEOSEARCHSTORE d k ASC ASC ASC ASC ASC ASC
-ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for GEOSEARCHSTORE
> SET s x
+OK
> GEOSEARCHSTORE d s FROMMEMBER a BYRADIUS 200 km
-WRONGTYPE Operation against a key holding the wrong kind of value

# georadius georadiusbymember
> GEOADD k 13.361389 38.115556 Palermo 15.087269 37.502669 Catania 12.5 41.9 Rome
:3
> GEORADIUS k 15 37 200 km ASC
["Catania", "Palermo"]
> GEORADIUS k 15 37 200 km WITHDIST WITHCOORD WITHHASH COUNT 1
[["Catania", "56.4413", :3479447370796909, [double"15.087267458438873", double"37.50266842333162"]]]
> GEORADIUS_RO k 15 37 200 km DESC
["Palermo", "Catania"]
> GEORADIUSBYMEMBER k Palermo 200 km WITHDIST ASC
[["Palermo", "0.0000"], ["Catania", "166.2742"]]
> GEORADIUSBYMEMBER_RO k Palermo 200 km ASC
["Palermo", "Catania"]
> GEORADIUS k 15 37 200 km STORE d
:2
> ZRANGE d 0 -1 WITHSCORES
2| ["Palermo", "3479099956230698", "Catania", "3479447370796909"]
3| [["Palermo", double"3479099956230698"], ["Catania", double"3479447370796909"]]
> GEORADIUSBYMEMBER k Rome 500 km STORE x STOREDIST d
:2
> ZRANGE d 0 -1 WITHSCORES
2| ["Rome", "0", "Palermo", "427.27161624222447"]
3| [["Rome", double"0"], ["Palermo", double"427.27161624222447"]]
> EXISTS x
:0
> GEORADIUS k 100 37 200 km STORE d
:0
> EXISTS d
:0
> GEORADIUS missing 15 37 200 km
[]
> GEORADIUSBYMEMBER missing a 200 km
[]
> GEORADIUS_RO k 15 37 200 km STORE d
-ERR syntax error
> GEORADIUSBYMEMBER_RO k Palermo 200 km STOREDIST d
-ERR syntax error
> GEORADIUS k 15 37 200 km STORE d WITHDIST
-ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options
> GEORADIUS k 15 37 200 km STORE
-ERR syntax error
> GEORADIUS k 15 99 x xx
-ERR invalid longitude,latitude pair 15.000000,99.000000
> GEORADIUS k 15 37 x xx
-ERR need numeric radius
> GEORADIUS k 15 37 1 xx
-ERR unsupported unit provided. please use M, KM, FT, MI
> GEORADIUS k 15 37 1 km BYRADIUS 1 km
-ERR syntax error
> GEORADIUSBYMEMBER k nobody x xx
-ERR could not decode requested zset member
> GEORADIUSBYMEMBER k Palermo -1 km
-ERR radius cannot be negative
> GEORADIUS k 15 37 1
-ERR wrong number of arguments for 'georadius' command
> GEORADIUSBYMEMBER k Palermo 1
-ERR wrong number of arguments for 'georadiusbymember' command

# geosearch bypolygon
> GEOADD k 1 1 a 2 2 b 3 1 c 1 3 d 5 5 e
:5
> GEOSEARCH k BYPOLYGON 3 0 0 4 0 2 4 WITHDIST ASC
[["b", "74117.4003"], ["c", "117231.3812"], ["a", "117231.4063"]]
> GEOSEARCH k BYPOLYGON 4 0 0 4 0 4 1 0 4 WITHDIST DESC
[["d", "224153.9415"], ["a", "114766.6546"], ["c", "114520.0340"], ["b", "83358.9663"]]
> GEOSEARCH k BYPOLYGON 3 0 0 4 0 2 4 COUNT 1
["b"]
> GEOSEARCHSTORE near k BYPOLYGON 3 0 0 4 0 2 4
:3
> GEOSEARCH missing BYPOLYGON 3 0 0 4 0 2 4
[]
> GEOSEARCH k BYPOLYGON 2 0 0 4 0
-ERR GEOSEARCH BYPOLYGON must have at least 3 vertices
> GEOSEARCH k BYPOLYGON 4 0 0 4 0 2 4
-ERR GEOSEARCH BYPOLYGON must have at least 3 vertices
> GEOSEARCH k BYPOLYGON -3 0 0 4 0 2 4
-ERR GEOSEARCH BYPOLYGON must have at least 3 vertices
> GEOSEARCH k BYPOLYGON x 0 0 4 0 2 4
-ERR invalid number of vertices
> GEOSEARCH k BYPOLYGON 3 0 0 4 0 2 x
-ERR value is not a valid float
> GEOSEARCH k BYPOLYGON 3 0 0 4 0 2 99
-ERR invalid longitude,latitude pair 2.000000,99.000000
> GEOSEARCH k BYPOLYGON 3 0 0 4 0 2 4 km
-ERR syntax error
> GEOSEARCH k BYPOLYGON 3 0 0 4 0 2 4 FROMMEMBER a
-ERR syntax error
> GEOSEARCH k FROMMEMBER a BYPOLYGON 3 0 0 4 0 2 4
-ERR syntax error
> GEOSEARCH k BYPOLYGON 3 0 0 4 0 2 4 BYRADIUS 1 km
-ERR syntax error

# searches go on beyond the date line and the edge of the map
> GEOADD k 179.9 1 a 180 1 b -180 1 c -179.8 1 d 10 85.05112878 e -170 85 f
:6
> GEOSEARCH k FROMLONLAT 179.94 1 BYRADIUS 30 km ASC COUNT 9
["a", "b", "c", "d"]
> GEOSEARCH k FROMMEMBER b BYBOX 50 2 km ASC
["b", "c", "a", "d"]
> GEOSEARCH k FROMLONLAT -180 1 BYRADIUS 1 km ASC
["b", "c"]
> GEOSEARCH k BYPOLYGON 4 179 0 -179 0 -179 2 179 2 ASC
["b", "c", "a", "d"]
> GEOSEARCH k FROMMEMBER e BYRADIUS 1200 km ASC
["e", "f"]
> GEOSEARCH k FROMLONLAT 0 0 BYRADIUS 30000 km COUNT 1 DESC
["b"]

# keyspace events of places
> CONFIG SET notify-keyspace-events E$znmg
+OK
2> PSUBSCRIBE __keyevent*
>["psubscribe", "__keyevent*", :1]
> GEOADD k 1 1 a
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:new", "k"]
>["pmessage", "__keyevent*", "__keyevent@0__:zadd", "k"]
> GEOSEARCHSTORE k missing FROMLONLAT 1 1 BYRADIUS 1 km
:0
2<
>["pmessage", "__keyevent*", "__keyevent@0__:keymiss", "missing"]
>["pmessage", "__keyevent*", "__keyevent@0__:del", "k"]
> GEOADD k 1 1 a
:1
> GEOSEARCHSTORE k k FROMLONLAT 1 1 BYRADIUS 1 km
:1
> GEORADIUS k 1 1 1 km STORE k
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:new", "k"]
>["pmessage", "__keyevent*", "__keyevent@0__:zadd", "k"]
>["pmessage", "__keyevent*", "__keyevent@0__:geosearchstore", "k"]
>["pmessage", "__keyevent*", "__keyevent@0__:georadiusstore", "k"]
> CONFIG SET notify-keyspace-events ""
+OK
"##;
