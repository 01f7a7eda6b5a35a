//! The ACL command: the users, their permissions, and ACL LOG.
//!
//! Not here: the rules themselves and what the replies say about them (`dovetail_acl`), and whether a request is allowed
//! (`dovetail_command::acl`).

use super::users::update_users;
use crate::ctx::{ServerCtx, ServerHandler, ServerSpec, container, help, server_spec};
use dovetail_acl::{DEFAULT_USER, replies};
use dovetail_command::acl::Request;
use dovetail_command::options::{integer, is};
use dovetail_command::rows::{ADMIN, ALL_NODES, CLIENTS_ONLY};
use dovetail_command::{CmdError, Group, Outcome, refuse};
use dovetail_resp::{Args, OwnedArgs};
use dovetail_seam::log_event;
use std::rc::Rc;

const PER_RULE: &str = "O(N) where N is the number of rules";

const fn sub(name: &'static str, arity: i16, cost: &'static str, run: ServerHandler) -> ServerSpec {
    server_spec(name, arity, run)
        .of(Group::Server, "6.0.0", cost)
        .flags(ADMIN)
}

const RULES_HISTORY: &[(&str, &str)] = &[
    ("6.2.0", "Channels."),
    (
        "7.0.0",
        "Selectors, and permissions to only read or write keys.",
    ),
];
const PER_USER: &str = "O(N) where N is the number of users";

pub(crate) const SPECS: &[ServerSpec] = &[container("acl", Group::Server, "6.0.0")
    .doc("", "Manages users and what they may do.")
    .subcommands(&[
        sub("cat", -2, "O(N) where N is the number of commands", cat)
            .flags(CLIENTS_ONLY)
            .doc(
                "[category]",
                "Lists the categories, or the commands of a category.",
            ),
        sub(
            "deluser",
            -3,
            "O(N) where N is the number of connections",
            deluser,
        )
        .tips(ALL_NODES)
        .doc(
            "username [username ...]",
            "Removes users, and closes their connections.",
        ),
        sub("dryrun", -4, "O(1)", dryrun).since("7.0.0").doc(
            "username command [arg [arg ...]]",
            "Checks whether a user may run a command, without running it.",
        ),
        sub("genpass", -2, "O(1)", genpass)
            .flags(CLIENTS_ONLY)
            .doc("[bits]", "Makes a password that nobody can guess."),
        sub("getuser", 3, PER_RULE, getuser)
            .doc("username", "Returns the rules of a user.")
            .history(RULES_HISTORY),
        help(Group::Server, "6.0.0"),
        sub("list", 2, PER_USER, list).doc("", "Returns all users with their rules."),
        sub("load", 2, PER_USER, load).doc("", "Replaces all users by those in the ACL file."),
        sub("log", -2, "O(N) where N is the number of entries", log)
            .doc(
                "[count|RESET]",
                "Shows the commands and logins that were denied lately.",
            )
            .history(&[("7.2.0", "The id and the times of an entry.")]),
        sub("save", 2, PER_USER, save)
            .tips(ALL_NODES)
            .doc("", "Writes all users to the ACL file."),
        sub("setuser", -3, PER_RULE, setuser)
            .tips(ALL_NODES)
            .doc(
                "username [rule [rule ...]]",
                "Adds a user, or changes its rules.",
            )
            .history(RULES_HISTORY),
        sub("users", 2, PER_USER, users).doc("", "Returns the names of all users."),
        sub("whoami", 2, "O(1)", whoami)
            .flags(CLIENTS_ONLY)
            .doc("", "Returns the connection's user."),
    ])];

fn cat(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(ctx.usage_error(args));
    }
    let Some(arg) = args.try_get(2) else {
        replies::write_categories(&mut ctx.reply);
        return Ok(());
    };
    let category = replies::category(arg)
        .ok_or_else(|| CmdError::quoting("ERR Unknown category '", arg, "'"))?;
    let rows = ctx.commands.rows();
    let members = rows.filter(|(_, row)| row.spec.all_categories().intersects(category));
    let names: Vec<&str> = members.map(|(_, row)| &*row.full_name).collect();
    ctx.reply.bulks(names);
    Ok(())
}

/// Replies: how many of the users existed and were deleted.
fn deluser(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if args.iter_from(2).any(|name| name == DEFAULT_USER) {
        return refuse(replies::DEFAULT_USER_STAYS);
    }
    let removed = args.iter_from(2).filter(|name| ctx.acl.remove(name));
    let removed = removed.count();
    update_users(ctx);
    ctx.reply.count(removed);
    Ok(())
}

/// `ACL DRYRUN username command [arg ...]`: replies with OK, or with the reason why the user may not
/// run the command.
fn dryrun(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let name = args.get(2);
    let missing = || CmdError::quoting("ERR User '", name, "' not found");
    let user = Rc::clone(ctx.acl.find(name).ok_or_else(missing)?);

    let argv: Vec<&[u8]> = args.iter_from(3).collect();
    let request = OwnedArgs::from_argv(&argv);
    let request = request.args();
    let unknown = |_| CmdError::quoting("ERR Command '", request.get(0), "' not found");
    let command = ctx.commands.resolve(&request).map_err(unknown)?;
    let row = ctx.commands.row(command);
    if !row.spec.accepts(&request) {
        return Err(CmdError::Arity(row.full_name.clone()));
    }

    let request = Request {
        command,
        row,
        args: &request,
        db: ctx.db,
    };
    match request.denial(&user) {
        None => ctx.reply.ok(),
        Some(denial) => ctx.reply.bulk(&request.explain(denial, &user)),
    }
    Ok(())
}

/// Replies: the password in hexadecimal digits. It does not come from the engine's random generator, because other
/// replies reveal that generator's numbers, so a client could predict the password.
fn genpass(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let bits = match args.len() {
        2 => None,
        3 => Some(integer(args.get(2))?),
        _ => return Err(ctx.usage_error(args)),
    };
    let password = replies::password(bits, |secret| ctx.host.secure_random(secret));
    let password = password.map_err(|why| CmdError::text(format!("ERR {why}")))?;
    let password = password.ok_or(replies::WRONG_PASSWORD_BITS)?;
    ctx.reply.bulk(password.as_bytes());
    Ok(())
}

/// Replies: a map; null if there is no such user.
fn getuser(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    match ctx.acl.find(args.get(2)) {
        Some(user) => replies::write_user(&mut ctx.reply, user),
        None => ctx.reply.null(),
    }
    Ok(())
}

fn list(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let users = ctx.acl.users();
    let lines = users.map(|user| [b"user ".as_slice(), &user.line()].concat());
    ctx.reply.bulks(lines);
    Ok(())
}

fn load(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let security = &ctx.config.security;
    if security.aclfile.is_empty() {
        return refuse(replies::NO_ACL_FILE);
    }
    let loaded = ctx.acl.load_file(security, |path| {
        let text = ctx.host.read_acl_file(path);
        text.map_err(|why| why.to_string())
    });
    loaded.map_err(|why| CmdError::text(format!("ERR {why}")))?;
    if let Err(conflict) = ctx.acl.apply_requirepass(ctx.config) {
        let line = format!("WARNING: the next start will fail: {conflict}");
        ctx.host.log(log_event::PASSWORD_CONFLICT, &line);
    }
    update_users(ctx);
    ctx.reply.ok();
    Ok(())
}

/// Replies: an array of maps, the newest entry first.
fn log(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let count = match (args.len(), args.try_get(2)) {
        (2, _) => None,
        (3, Some(word)) if is(word, "reset") => {
            ctx.acl.log.clear();
            ctx.reply.ok();
            return Ok(());
        }
        (3, Some(word)) => Some(integer(word)?),
        _ => return Err(ctx.usage_error(args)),
    };
    ctx.acl.log.write(&mut ctx.reply, ctx.now, count);
    Ok(())
}

fn save(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let path = &ctx.config.security.aclfile;
    if path.is_empty() {
        return refuse(replies::NO_ACL_FILE);
    }
    let text = ctx.acl.file_text();
    let written = ctx.host.write_acl_file(path.as_bytes(), &text);
    written.map_err(|why| {
        let text = format!("ERR There was an error trying to save the ACLs to '{path}': {why}");
        CmdError::text(text)
    })?;
    ctx.reply.ok();
    Ok(())
}

fn setuser(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let rules: Vec<&[u8]> = args.iter_from(3).collect();
    let channels = ctx.config.security.acl_pubsub_default;
    let done = ctx.acl.set_user(args.get(2), &rules, channels);
    done.map_err(|error| CmdError::Bytes(error.line().into()))?;
    update_users(ctx);
    ctx.reply.ok();
    Ok(())
}

fn users(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.reply.bulks(ctx.acl.users().map(|user| user.name()));
    Ok(())
}

fn whoami(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let user = ctx.user().cloned();
    ctx.reply
        .bulk(user.as_ref().map_or(b"", |user| user.name()));
    Ok(())
}
