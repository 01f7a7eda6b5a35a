//! The ACL command: the users of this sentinel and their rules.

use super::rights::rows;
use super::{Call, CommandResult, ErrorReply, resolve, text};
use crate::sentinel::Sentinel;
use dovetail_acl::{DEFAULT_USER, User, replies};
use dovetail_resp::OwnedArgs;
use dovetail_seam::host::HostError;
use std::rc::Rc;

/// The optional argument of a subcommand.
fn argument<'a>(call: &Call<'a>) -> Result<Option<&'a [u8]>, ErrorReply> {
    if call.args.len() > 3 {
        let name = text(call.args.get(1));
        let line =
            format!("unknown subcommand or wrong number of arguments for '{name}'. Try ACL HELP.");
        return Err(ErrorReply::new(line));
    }
    Ok(call.args.try_get(2))
}

/// The optional argument of a subcommand, as a number.
fn number(call: &Call<'_>) -> Result<Option<i64>, ErrorReply> {
    let word = argument(call)?.map(text);
    let number = word.map(|word| word.parse::<i64>()).transpose();
    number.map_err(|_| ErrorReply::new("value is not an integer or out of range"))
}

impl Sentinel {
    /// ACL CAT [category]
    pub(super) fn acl_cat(&mut self, call: &mut Call<'_>) -> CommandResult {
        let Some(word) = argument(call)? else {
            replies::write_categories(&mut call.reply);
            return Ok(());
        };
        let category = replies::category(word)
            .ok_or_else(|| ErrorReply::new(format!("Unknown category '{}'", text(word))))?;
        let mut rows = rows();
        rows.retain(|row| row.command.categories.intersects(category));
        call.reply.array(rows.len());
        for row in rows {
            call.reply.bulk(row.full_name.as_bytes());
        }
        Ok(())
    }

    /// ACL DELUSER username [username ...]
    pub(super) fn acl_deluser(&mut self, call: &mut Call<'_>) -> CommandResult {
        if call.args.iter_from(2).any(|name| name == DEFAULT_USER) {
            return Err(ErrorReply(replies::DEFAULT_USER_STAYS.to_owned()));
        }
        let removed = call.args.iter_from(2).filter(|name| self.acl.remove(name));
        let removed = removed.count();
        self.on_changed_users();
        call.reply.count(removed);
        Ok(())
    }

    /// ACL DRYRUN username command [arg ...]
    pub(super) fn acl_dryrun(&mut self, call: &mut Call<'_>) -> CommandResult {
        let name = call.args.get(2);
        let user = self.acl.find(name);
        let user =
            user.ok_or_else(|| ErrorReply::new(format!("User '{}' not found", text(name))))?;
        let words: Vec<&[u8]> = call.args.iter_from(3).collect();
        let request = OwnedArgs::from_words(&words);
        let request = request.args();
        let unknown = |_| ErrorReply::new(format!("Command '{}' not found", text(words[0])));
        let (command, full_name) = resolve(&request).map_err(unknown)?;
        if !command.takes(request.len()) {
            return Err(ErrorReply::arity(&full_name));
        }
        match self.denial(user, &full_name, &request) {
            None => call.reply.ok(),
            Some((reason, object)) => call.reply.bulk(&reason.explain(user, &object)),
        }
        Ok(())
    }

    /// ACL GENPASS [bits]
    pub(super) fn acl_genpass(&mut self, call: &mut Call<'_>) -> CommandResult {
        let password = replies::password(number(call)?, |secret| {
            self.watcher.world.host.draw_secret(secret)
        });
        let password = password.map_err(|HostError(why)| ErrorReply::new(why))?;
        let wrong_bits = || ErrorReply(replies::WRONG_PASSWORD_BITS.to_owned());
        call.reply.bulk(password.ok_or_else(wrong_bits)?.as_bytes());
        Ok(())
    }

    /// ACL GETUSER username
    pub(super) fn acl_getuser(&mut self, call: &mut Call<'_>) -> CommandResult {
        match self.acl.find(call.args.get(2)) {
            Some(user) => replies::write_user(&mut call.reply, user),
            None => call.reply.null(),
        }
        Ok(())
    }

    /// ACL LIST
    pub(super) fn acl_list(&mut self, call: &mut Call<'_>) -> CommandResult {
        self.show_users(call, |user| [b"user ".as_slice(), &user.line()].concat())
    }

    /// ACL USERS
    pub(super) fn acl_users(&mut self, call: &mut Call<'_>) -> CommandResult {
        self.show_users(call, |user| user.name().to_vec())
    }

    fn show_users(&self, call: &mut Call<'_>, show: impl Fn(&User) -> Vec<u8>) -> CommandResult {
        let users = self.acl.users();
        call.reply.array(users.len());
        for user in users {
            call.reply.bulk(&show(user));
        }
        Ok(())
    }

    /// ACL LOAD
    pub(super) fn acl_load(&mut self, call: &mut Call<'_>) -> CommandResult {
        self.check_acl_file()?;
        let loaded = self.acl.load_file(&self.security, |path| {
            let text = self.watcher.world.host.read_acl_file(path);
            text.map_err(|HostError(why)| why)
        });
        loaded.map_err(ErrorReply::new)?;
        self.update_users();
        call.reply.ok();
        Ok(())
    }

    /// ACL SAVE
    pub(super) fn acl_save(&mut self, call: &mut Call<'_>) -> CommandResult {
        self.check_acl_file()?;
        let (path, text) = (&self.security.aclfile, self.acl.file_text());
        let written = self
            .watcher
            .world
            .host
            .write_acl_file(path.as_bytes(), &text);
        written.map_err(|HostError(why)| {
            ErrorReply::new(format!(
                "There was an error trying to save the ACLs to '{path}': {why}"
            ))
        })?;
        call.reply.ok();
        Ok(())
    }

    fn check_acl_file(&self) -> CommandResult {
        match self.security.aclfile.is_empty() {
            true => Err(ErrorReply(replies::NO_ACL_FILE.to_owned())),
            false => Ok(()),
        }
    }

    /// ACL LOG [count | RESET]
    pub(super) fn acl_log(&mut self, call: &mut Call<'_>) -> CommandResult {
        let word = argument(call)?;
        if word.is_some_and(|word| word.eq_ignore_ascii_case(b"reset")) {
            self.acl.log.clear();
            call.reply.ok();
        } else {
            let count = number(call)?;
            self.acl.log.write(&mut call.reply, self.now, count);
        }
        Ok(())
    }

    /// ACL SETUSER username [rule [rule ...]]
    pub(super) fn acl_setuser(&mut self, call: &mut Call<'_>) -> CommandResult {
        let rules: Vec<&[u8]> = call.args.iter_from(3).collect();
        let channels = self.security.acl_pubsub_default;
        let done = self.acl.set_user(call.args.get(2), &rules, channels);
        done.map_err(|error| ErrorReply(text(&error.line())))?;
        self.on_changed_users();
        call.reply.ok();
        Ok(())
    }

    /// A client has changed the users. Without an ACL file, they are a part of the configuration file.
    fn on_changed_users(&mut self) {
        self.update_users();
        if self.security.aclfile.is_empty() {
            let lines = self.acl.config_lines(&self.security);
            self.watcher.world.file.note_users(lines);
        }
    }

    /// ACL WHOAMI
    pub(super) fn acl_whoami(&mut self, call: &mut Call<'_>) -> CommandResult {
        let user = Rc::clone(&self.caller(call)?.user);
        call.reply.bulk(user.name());
        Ok(())
    }
}
