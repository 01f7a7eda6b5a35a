//! Cases for FUNCTION and FCALL.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# a function gets its keys and arguments
> FUNCTION FLUSH
+OK
> FUNCTION LOAD "#!lua name=lib\nredis.register_function('f', function(keys, args) return {keys, args} end)"
"lib"
> FCALL f 1 a b c
[["a"], ["b", "c"]]
> FCALL F 0
[[], []]

# errors of calls
> FUNCTION FLUSH SYNC
+OK
> FCALL f 0
-ERR Function not found
> FCALL f x
-ERR Function not found
> FUNCTION LOAD "#!lua name=lib\nredis.register_function('f', function(keys) return redis.call('INCR', keys[1]) end)"
"lib"
> FCALL f
-ERR wrong number of arguments for 'fcall' command
> FCALL f x
-ERR Bad number of keys provided
> FCALL f -1
-ERR Number of keys can't be negative
> FCALL f 1
-ERR Number of keys can't be greater than number of args
> SET s text
+OK
> FCALL f 1 s
-ERR value is not an integer or out of range script: f, on @user_function:2.
> FCALL_RO f 1 n
-ERR Can not execute a script with write flag using *_ro command.

# libraries that cannot be loaded change nothing
> FUNCTION FLUSH ASYNC
+OK
> FUNCTION LOAD "#!lua name=lib\nlocal n = 0 redis.register_function('f', function() n = n + 1 return n end)"
"lib"
> FCALL f 0
:1
> FUNCTION LOAD "#!lua name=lib\nredis.register_function('g', function() end)"
-ERR Library 'lib' already exists
> FUNCTION LOAD "#!lua name=other\nredis.register_function('F', function() end)"
-ERR Function F already exists
> FUNCTION LOAD REPLACE "#!lua name=lib\nredis.register_function('g', function() end) redis.call('PING')"
-ERR Error registering functions: ERR user_function:2: Script attempted to access nonexistent global variable 'call'
> FUNCTION LOAD REPLACE "#!lua name=lib\nredis.register_function("
-ERR Error compiling function: user_function:2: unexpected symbol near '<eof>'
> FUNCTION LOAD REPLACE "#!lua name=lib\nreturn 1"
-ERR No functions registered
> FUNCTION LOAD REPLACE "#!lua name=lib\nwhile true do end"
-ERR Error registering functions: ERR FUNCTION LOAD timeout
> FUNCTION LOAD "return 1"
-ERR Missing library metadata
> FUNCTION LOAD "#!js name=lib\nreturn 1"
-ERR Engine 'js' not found
> FUNCTION LOAD REPLACED "#!lua name=lib\nreturn 1"
-ERR Unknown option given: REPLACED
> FCALL f 0
:2
> FCALL g 0
-ERR Function not found
> FUNCTION LOAD REPLACE "#!lua name=lib\nredis.register_function('g', function() return 7 end)"
"lib"
> FCALL f 0
-ERR Function not found
> FCALL g 0
:7

# a library sees the commands only when its functions run
> FUNCTION FLUSH
+OK
> FUNCTION LOAD "#!lua name=lib\nlocal early = redis redis.register_function('now', function() return type(redis.call) end) redis.register_function('early', function() return early.call('PING') end)"
"lib"
> FCALL now 0
"function"
> FCALL early 0
-ERR user_function:2: Script attempted to access nonexistent global variable 'call' script: early, on @user_function:2.

# functions keep what they store in variables of their library
> FUNCTION FLUSH
+OK
> FUNCTION LOAD "#!lua name=lib\nlocal kept redis.register_function('f', function(keys, args) local before = kept kept = args return before end) redis.register_function('g', function(keys, args) return args end)"
"lib"
> FCALL f 0 a
nil
> FCALL g 0 b
["b"]
> FCALL f 0 c
["a"]
> FCALL f 0 d
["c"]

# list
> FUNCTION FLUSH
+OK
> FUNCTION LIST
[]
> FUNCTION LOAD "#!lua name=two\nredis.register_function('f', function() end)"
"two"
> FUNCTION LOAD "#!lua name=one\nredis.register_function{function_name='g', callback=function() end, description='text', flags={'allow-stale', 'no-writes'}}"
"one"
> FUNCTION LIST LIBRARYNAME T* WITHCODE
[{"library_name" => "two", "engine" => "LUA", "functions" => [{"name" => "f", "description" => nil, "flags" => ~[]}],
  "library_code" => "#!lua name=two\nredis.register_function('f', function() end)"}]
> FUNCTION LIST LIBRARYNAME one
[{"library_name" => "one", "engine" => "LUA", "functions" => [{"name" => "g", "description" => "text",
  "flags" => ~[+no-writes, +allow-stale]}]}]
> FUNCTION LIST LIBRARYNAME
-ERR library name argument was not given
> FUNCTION LIST WITHCODE WITHCODE
-ERR Unknown argument WITHCODE
> FUNCTION STATS
{"running_script" => nil, "engines" => {"LUA" => {"libraries_count" => :2, "functions_count" => :2}}}

# delete and flush
> FUNCTION FLUSH
+OK
> FUNCTION LOAD "#!lua name=lib\nredis.register_function('f', function() end)"
"lib"
> FUNCTION DELETE LIB
-ERR Library not found
> FUNCTION DELETE lib
+OK
> FCALL f 0
-ERR Function not found
> FUNCTION FLUSH NOW
-ERR FUNCTION FLUSH only supports SYNC|ASYNC option
> FUNCTION FLUSH SYNC ASYNC
-ERR unknown subcommand or wrong number of arguments for 'FLUSH'. Try FUNCTION HELP.
> FUNCTION KILL
-NOTBUSY No scripts in execution right now.

# invalid payloads
> FUNCTION RESTORE payload
-ERR DUMP payload version or checksum are wrong
> FUNCTION RESTORE payload MERGE
-ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.
> FUNCTION RESTORE payload FLUSH now
-ERR unknown subcommand or wrong number of arguments for 'RESTORE'. Try FUNCTION HELP.

# flushall and script flush leave functions alone
> FUNCTION FLUSH
+OK
> FUNCTION LOAD "#!lua name=lib\nredis.register_function('f', function() return 1 end)"
"lib"
> FLUSHALL
+OK
> SCRIPT FLUSH
+OK
> FCALL f 0
:1

# functions in a transaction
> FUNCTION FLUSH
+OK
> MULTI
+OK
> FUNCTION LOAD "#!lua name=lib\nredis.register_function('f', function() return redis.call('INCR', 'n') end)"
+QUEUED
> FCALL f 0
+QUEUED
> FUNCTION DELETE lib
+QUEUED
> EXEC
["lib", :1, +OK]
> FUNCTION FLUSH
+OK
"##;
