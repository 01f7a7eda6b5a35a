//! The script debugger answers each command as redis-server does.

use anyhow::{Result, ensure};
use dovetail_tests::oracle::redis7;
use dovetail_tests::value::escape;
use dovetail_tests::{Client, Server, Setup, one_poller};

/// A debugging session. The last command ends the script.
struct Session {
    /// EVAL's arguments after the script.
    args: &'static [&'static str],
    script: &'static str,
    /// The commands, one in a line.
    commands: &'static str,
}

const SESSIONS: &[Session] = &[
    Session {
        args: &["0"],
        script: "local a = 1\nlocal t = {1,2,{x=3,y={4}}}\nredis.call('SET','k',a)\n\
                 local s = redis.call('GET','k')\nfor i=1,3 do\n  a = a + i\nend\nreturn a\n\n",
        commands: "list\nl 3\nl 3 1\nl 0 2\nl x\nl -1 1\nl 5 -1\nl 99\nwhole\nw\nprint\np a\ns\nn\nSTEP\nnext\n\
                   p\nprint a\np t\np zz\nt\ntrace\nb\nb 6\nbreak 6 7\nb 99\nb\nb -1\nb x\nb 1x\nc\np i\nb 0\nb\nc",
    },
    Session {
        args: &["2", "key1", "key2", "arg"],
        script: "local function f(x, ...)\n  local y = x * 2\n  redis.breakpoint()\n  local z = y\n  return z\n\
                 end\nlocal u = 3\nlocal r = f(4, 5, 6)\nlocal q = f(1)\n\
                 redis.debug('hi', 1, 2.5, nil, true, {1,2})\nredis.debug()\nreturn {r, q}",
        commands: "p KEYS\np ARGV\nc\nt\np\np y\np u\np r\nb 5\nc\nt\nc\nc\ns\ns\ns",
    },
    Session {
        args: &["0"],
        script: "pcall(function() local z = 1\n  z = 2 end)\nlocal t = {m = function(self) local q = 1\n  return 5 end}\n\
                 t:m()\nlocal co = coroutine.wrap(function() local w = 1\n  coroutine.yield(1)\n  return w end)\n\
                 co()\nco()\ntable.sort({2,1}, function(a,b)\n   return a<b end)\nreturn 1",
        commands: "t\ns\nt\ns\nt\ns\nt\ns\nt\ns\nt\ns\nt\ns\nt\ns\nt\ns\nt\ns\nt\ns\nt\ns\nt\ns\nt\ns\nt\ns\nt\ns\nt\ns\n\
                   t\ns\nt\ns\nt\nc",
    },
    Session {
        args: &["0"],
        script: "local e = {err='x'}\nlocal b = true\nlocal n = nil\nlocal fl = 1.5\nlocal big = 1e20\n\
                 local i = 12345678901234567\nlocal s = \"a\\0b\\r\\n\\\"q\\\"\\255\"\n\
                 local m = {a=1,[2]=3,[1.5]='x',[true]=false}\nlocal arr = {1,nil,3}\nlocal empty = {}\n\
                 local t = {}\nt[1] = t\nlocal long = string.rep('x', 300)\nreturn 1",
        commands: "b 14\nc\np\np t\np long\nm 60\np long\nmaxlen 5\nmaxlen\nm 0\np long\nm -1\nm 70\nc",
    },
    Session {
        args: &["0"],
        script: "redis.call('RPUSH','l',1,2,3)\nredis.call('LRANGE','l',0,-1)\nredis.call('GET','nokey')\n\
                 redis.pcall('INCR','l')\nredis.pcall('nocmd')\nredis.pcall('GET')\nredis.pcall('GET', {})\n\
                 redis.pcall()\nredis.setresp(3)\nredis.call('HSET','h','f','v')\nredis.call('HGETALL','h')\n\
                 redis.call('ZADD','z',1.5,'m')\nredis.call('ZSCORE','z','m')\nredis.call('SMEMBERS','nos')\n\
                 redis.call('GET','nokey')\nredis.call('nocmd')\nreturn 5",
        commands: "s\ns\ns\ns\ns\ns\ns\ns\ns\ns\ns\ns\ns\ns\ns\ns",
    },
    Session {
        args: &["1", "k", "v"],
        script: "local a = 1\ng1 = 3\nreturn a",
        commands: "e\ne 1\ne return 1\ne a\ne x y z\ne 1,2,3\ne {1,2}\neval return 1 + 2\ne ARGV[1]\n\
                   e redis.call('SET','kk','1')\ne redis.call('GET','kk')\ne redis.error_reply('xx')\ne error('x')\n\
                   e a=5\ne \"\\a\\b\\t\\v\"\ne 0/0\ne 1e15\ne redis.breakpoint()\ne redis.debug(1,2)\n\
                   r get kk\nredis lpush kk 1\nr\nfoo\nrestart\nr foo\ns\ns",
    },
    Session {
        args: &["0"],
        script: "#!lua flags=no-writes\nlocal a = 1\nreturn redis.call('SET','x',1)",
        commands: "list\ns\ns",
    },
    Session {
        args: &["0"],
        script: "local a = 1\nlocal b = a + nil",
        commands: "s\ns",
    },
    Session {
        args: &["0"],
        script: "local ok = pcall(function()\n  local a = 1\nend)\nreturn 1",
        commands: "s\ns\na",
    },
    Session {
        args: &["0"],
        script: "",
        commands: "list\ns",
    },
    Session {
        args: &["0"],
        script: "return syntax error",
        commands: "",
    },
    Session {
        args: &["x"],
        script: "return 1",
        commands: "",
    },
];

/// Plays a session, and returns everything that the client gets.
fn play(server: &Server, mode: &str, session: &Session) -> Result<String> {
    let mut client = server.client()?;
    client.expect(&format!("SCRIPT DEBUG {mode}"), "+OK\r\n")?;
    let mut eval = vec!["EVAL", session.script];
    eval.extend(session.args);
    client.send(&eval)?;
    let mut text = String::new();
    let mut commands = session.commands.lines();
    loop {
        let reply = client.read()?;
        text.push_str(&escape(&reply.encode()).replace("  \\r\\n", "\\r\\n"));
        let lines = reply.items().unwrap_or_default();
        if lines
            .last()
            .is_some_and(|line| line.text() == "<endsession>")
        {
            text.push_str(&escape(&client.read_to_close()?));
            ensure!(
                commands.next().is_none(),
                "the session ends too soon:\n{text}"
            );
            return Ok(text);
        }
        ensure!(text.len() < 1 << 20, "the session does not end:\n{text}");
        let command = commands.next().unwrap_or("c");
        text.push_str(&format!("\n> {command}\n"));
        client.send(&command.split(' ').collect::<Vec<_>>())?;
    }
}

fn all_keys(client: &mut Client) -> Result<String> {
    let mut keys: Vec<String> = client
        .say("KEYS *")?
        .items()
        .unwrap_or_default()
        .iter()
        .map(|key| key.text())
        .collect();
    keys.sort_unstable();
    Ok(keys.join(" "))
}

fn the_debugger_answers_like_redis(setup: &Setup) -> Result<()> {
    let ours = setup.start()?;
    let theirs = redis7()?;
    for session in SESSIONS {
        for mode in ["YES", "SYNC"] {
            let got = play(&ours, mode, session)?;
            let want = play(&theirs, mode, session)?;
            ensure!(
                got == want,
                "{mode} {:?}\ngot:\n{got}\nwant:\n{want}",
                session.script
            );
            let mut ours = ours.client()?;
            let mut theirs = theirs.client()?;
            let got = all_keys(&mut ours)?;
            let want = all_keys(&mut theirs)?;
            ensure!(
                got == want,
                "{mode} {:?}: keys {got}, want {want}",
                session.script
            );
            for client in [&mut ours, &mut theirs] {
                client.expect("FLUSHALL", "+OK\r\n")?;
            }
        }
    }
    Ok(())
}

one_poller!(the_debugger_answers_like_redis);
