//! Lazy expiry, on a primary and on its replica.

use anyhow::Result;

use super::{Console, Demonstration};
use crate::load::Client;
use crate::record::Transcript;
use crate::round::Trial;

pub(crate) static LAZY: Demonstration = Demonstration {
    name: "lazy-expiry",
    title: "Lazy expiry, and the replica that waits",
    text: &[
        "The search for expired keys is called **active expiry**, and it can be late. Yet no client ever reads an \
         expired key, because each command first checks the TTL of its key, and deletes the key if it is due. This is \
         **lazy expiry**. Alone, it would never free the keys that nobody asks for.",
        "A replica uses neither active nor lazy expiry. If it went by its own clock, it could delete a key \
         whose TTL the primary has just extended. So it only hides the key from its clients, and waits for the \
         primary to send a `DEL`.",
        "Below, active expiry is turned off on the primary, and `DBSIZE` counts the keys in memory. Valkey sends \
         `UNLINK`, a `DEL` that frees large values in the background, because it turns on `lazyfree-lazy-expire` by \
         default.",
    ],
    run: lazy,
};

const NIL: &str = "(nil)";
const ONE: &str = "(integer) 1";
const ZERO: &str = "(integer) 0";

fn lazy(trial: Trial<'_>, transcript: &mut Transcript) -> Result<()> {
    let system = &trial
        .system
        .with_options(["--enable-debug-command", "local"]);
    let group = trial.testbed.replicated(system, 1)?;
    let primary = &mut Console::of("primary", &group.primary);
    let replica = &mut Console::of("replica", &group.replicas[0]);

    transcript.ask(primary, "DEBUG SET-ACTIVE-EXPIRE 0")?;
    transcript.ask(primary, "SET session Ada PX 100")?;
    transcript.ask_until(replica, "DBSIZE", |keys| keys == ONE)?;

    transcript.remark("The 100 ms pass.");
    let hidden = transcript.ask_until(replica, "GET session", |reply| reply == NIL)?;
    let on_replica = transcript.ask(replica, "DBSIZE")?;
    transcript.check(
        "the replica hides an expired key, but keeps it",
        hidden == NIL && on_replica == ONE,
    );

    let mut monitor = Client::connect(&group.replicas[0])?;
    monitor.call(&["MONITOR"])?;
    let before = transcript.ask(primary, "DBSIZE")?;
    let read = transcript.ask_until(primary, "GET session", |reply| reply == NIL)?;
    let after = transcript.ask(primary, "DBSIZE")?;
    transcript.check(
        "a read deletes an expired key on the primary",
        before == ONE && read == NIL && after == ZERO,
    );

    // The primary also sends `PING` and `SELECT`. A line of `MONITOR` begins with the time and the sender.
    let received = loop {
        let line = monitor.answer()?.text();
        if let Some((_, command)) = line.split_once("] ")
            && command.contains("session")
        {
            break command.replace('"', "");
        }
    };
    transcript.remark("MONITOR on the replica shows what the primary sends:");
    transcript.lines.push(received.clone());
    let left = transcript.ask(replica, "DBSIZE")?;
    transcript.check(
        "the replica deletes the key when the primary says so",
        ["DEL session", "UNLINK session"].contains(&received.as_str()) && left == ZERO,
    );
    Ok(())
}
