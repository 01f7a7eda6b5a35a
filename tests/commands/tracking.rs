//! Cases for client-side caching: CLIENT TRACKING and its relatives.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# a client is told once that a key has changed which it has read
> CLIENT TRACKING on
+OK
> MGET a b
[nil, nil]
2> SET a 1
+OK
2> SET a 2
+OK
> PING
2| +PONG
3| >["invalidate", ["a"]]
3| +PONG
2> FLUSHALL
+OK
> PING
2| +PONG
3| >["invalidate", nil]
3| +PONG

# messages about own changes follow the reply
> CLIENT TRACKING on
+OK
> EXISTS a
:0
> SET a 1
2| +OK
3| +OK
3| >["invalidate", ["a"]]
> CLIENT TRACKING off
+OK
> SET a 2
+OK

# a broadcast names all changed keys with the prefix
> CLIENT TRACKING on BCAST PREFIX user:
+OK
2> MSET user:2 1 other 1 user:1 1
+OK
> PING
2| +PONG
3| >["invalidate", ["user:1", "user:2"]]
3| +PONG

# the state of a client
> CLIENT GETREDIR
:-1
> CLIENT TRACKINGINFO
{"flags" => ~["off"], "redirect" => :-1, "prefixes" => []}
> CLIENT TRACKING on OPTIN NOLOOP
+OK
> CLIENT GETREDIR
:0
> CLIENT CACHING no
-ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.
> CLIENT CACHING YES
+OK
> CLIENT TRACKINGINFO
{"flags" => ~["on", "optin", "caching-yes", "noloop"], "redirect" => :0, "prefixes" => []}
> CLIENT TRACKING on BCAST
-ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a different mode.
> RESET
+RESET
> CLIENT GETREDIR
:-1

# refused options
> CLIENT TRACKING on PREFIX a
-ERR PREFIX option requires BCAST mode to be enabled
> CLIENT TRACKING on REDIRECT 999999
-ERR The client ID you want redirect to does not exist
> CLIENT TRACKING on BCAST PREFIX a PREFIX ab
-ERR Prefix 'a' overlaps with another provided prefix 'ab'. Prefixes for a single client must not overlap.
> CLIENT CACHING yes
-ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled
> CLIENT TRACKING maybe
-ERR syntax error
"##;
