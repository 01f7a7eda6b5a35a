//! Cases for ACL: users, their rules, and what they may do.

/// The cases, in the language of `case_language`. Each removes the users that it has added.
pub(crate) const CASES: &str = r##"
# errors of subcommands
> ACL
-ERR wrong number of arguments for 'acl' command
> ACL nosuch
-ERR unknown subcommand 'nosuch'. Try ACL HELP.
> ACL CAT nosuch
-ERR Unknown category 'nosuch'
> ACL CAT read x
-ERR unknown subcommand or wrong number of arguments for 'CAT'. Try ACL HELP.
> ACL GETUSER
-ERR wrong number of arguments for 'acl|getuser' command
> ACL DELUSER
-ERR wrong number of arguments for 'acl|deluser' command
> ACL DELUSER a default
-ERR The 'default' user cannot be removed
> ACL SETUSER
-ERR wrong number of arguments for 'acl|setuser' command
> ACL LOG x
-ERR value is not an integer or out of range
> ACL LOG 1 2
-ERR unknown subcommand or wrong number of arguments for 'LOG'. Try ACL HELP.
> ACL GENPASS x
-ERR value is not an integer or out of range
> ACL GENPASS 0
-ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096
> ACL GENPASS 4097
-ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096
> ACL GENPASS 5 6
-ERR unknown subcommand or wrong number of arguments for 'GENPASS'. Try ACL HELP.
> ACL SAVE
-ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store users in the Redis configuration.
> ACL LOAD
-ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store users in the Redis configuration.

# help
> ACL HELP
[+"ACL <subcommand> [<arg> [value] [opt] ...]. Subcommands are:", +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*},
  +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}, +{*}]

# passwords have as many digits as asked for
> ACL GENPASS 1
raw $1
raw {*}
> ACL GENPASS 5
raw $2
raw {*}
> ACL GENPASS
raw $64
raw {*}

# the default user
> ACL WHOAMI
"default"
> ACL USERS
["default"]
> ACL LIST
["user default on nopass sanitize-payload ~* &* +@all"]
> ACL GETUSER nosuch
nil
> ACL GETUSER default
{"flags" => ~["on", "nopass", "sanitize-payload"], "passwords" => [], "commands" => "+@all", "keys" => "~*",
  "channels" => "&*", "selectors" => []}

# a user with selectors
> ACL SETUSER bob on >pw %R~a ~b &c db=0 +get (+set ~d)
+OK
> ACL GETUSER bob
{"flags" => ~["on", "sanitize-payload"],
  "passwords" => ["30c952fab122c3f9759f02a6d95c3758b246b4fee239957b2d4fee46e26170c4"], "commands" => "-@all +get",
  "keys" => "%R~a ~b", "channels" => "&c", "databases" => "db=0",
  "selectors" => [{"commands" => "-@all +set", "keys" => "~d", "channels" => ""}]}
> ACL DELUSER bob bob nosuch
:1

# wrong rules
> ACL SETUSER bob foo
-ERR Error in ACL SETUSER modifier 'foo': Syntax error
> ACL SETUSER bob +get +nosuch
-ERR Error in ACL SETUSER modifier '+nosuch': Unknown command or category name in ACL
> ACL SETUSER bob ~* ~a
-ERR Error in ACL SETUSER modifier '~a': Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try 'resetkeys' to start with an empty list of patterns
> ACL SETUSER bob (+get
-ERR Unmatched parenthesis in acl selector starting at '(+get'.
> ACL SETUSER bob "+select|a b"
-ERR Error in ACL SETUSER modifier '+select|a b': Syntax error
> ACL SETUSER "a b"
-ERR Usernames can't contain spaces or null characters
> ACL GETUSER bob
nil

# dryrun
> ACL SETUSER bob +get +config|get ~a &c* +publish +select|0 (+mget ~a ~b)
+OK
> ACL DRYRUN bob get a
+OK
> ACL DRYRUN bob GET b
"User bob has no permissions to access the 'b' key"
> ACL DRYRUN bob config set x y
"User bob has no permissions to run the 'config|set' command"
> ACL DRYRUN bob mget a b c
"User bob has no permissions to access the 'c' key"
> ACL DRYRUN bob publish d x
"User bob has no permissions to access the 'd' channel"
> ACL DRYRUN bob select 1
"User bob has no permissions to run the 'select' command"
> ACL DRYRUN bob auth x
+OK
> ACL DRYRUN nosuch get a
-ERR User 'nosuch' not found
> ACL DRYRUN bob nosuch
-ERR Command 'nosuch' not found
> ACL DRYRUN bob get
-ERR wrong number of arguments for 'get' command
> ACL SETUSER bob +@all resetkeys %W~a
+OK
> ACL DRYRUN bob delex a
+OK
> ACL DRYRUN bob delex a ifeq x
"User bob has no permissions to access the 'a' key"
> ACL DRYRUN bob delifeq a x
"User bob has no permissions to access the 'a' key"
> ACL DELUSER bob
:1

# what a user may do
> ACL SETUSER bob on >pw +@all -@admin ~a* &c
+OK
2> AUTH bob wrong
-WRONGPASS invalid username-password pair or user is disabled.
2> AUTH nosuch pw
-WRONGPASS invalid username-password pair or user is disabled.
2> AUTH bob pw
+OK
2> ACL WHOAMI
"bob"
2> SET abc 1
+OK
2> GET b
-NOPERM No permissions to access a key
2> CONFIG GET port
-NOPERM User bob has no permissions to run the 'config|get' command
2> PUBLISH d x
-NOPERM No permissions to access a channel
2> PSUBSCRIBE c*
-NOPERM No permissions to access a channel
2> SORT abc BY w*
-ERR BY option of SORT denied due to insufficient ACL permissions.
2> GET a b
-ERR wrong number of arguments for 'get' command
2> NOSUCH
-ERR unknown command 'NOSUCH'
> CLIENT KILL USER nosuch
-ERR No such user 'nosuch'
> CLIENT KILL USER bob
:1
2<
<closed>
> ACL DELUSER bob
:1

# the log of denied requests
> ACL LOG RESET
+OK
> ACL LOG
[]
> AUTH nosuch pw
-WRONGPASS invalid username-password pair or user is disabled.
> ACL LOG
[{"count" => :1, "reason" => "auth", "context" => "toplevel", "object" => "AUTH", "username" => "nosuch",
  "age-seconds" => double"{*}", "client-info" => "id={*}", "entry-id" => :{n}, "timestamp-created" => :{n},
  "timestamp-last-updated" => :{n}}]
> ACL LOG 0
[]
> ACL LOG reset
+OK
"##;
