//! Loads and rewrites the users, and reports where `requirepass` and the default user disagree.

use crate::StartError;
use crate::ctx::ServerCtx;
use dovetail_acl::{Acl, Catalog};
use dovetail_config::{Config, Secret};
use dovetail_seam::host::{Host, HostError};
use dovetail_seam::log_event;

/// A function that computes the new text of the configuration file from the settings, the old text and the ACL
/// users.
pub(crate) type Rewrite = fn(&Config, &[u8], Option<&[Vec<u8>]>) -> Vec<u8>;

/// The users that the configuration or the ACL file defines.
pub(crate) fn load_users(
    catalog: Catalog,
    config: &Config,
    host: &mut dyn Host,
) -> Result<Acl, StartError> {
    let security = &config.security;
    let mut acl = Acl::new(catalog, security).map_err(StartError::Acl)?;
    if !security.aclfile.is_empty() {
        let loaded = acl.load_file(security, |path| {
            let text = host.read_acl_file(path);
            text.map_err(|why| why.to_string())
        });
        loaded.map_err(StartError::AclFile)?;
    }

    acl.apply_requirepass(config)
        .map_err(StartError::Password)?;
    let user = acl.default_user();
    if user.contradicts(security.requirepass.expose()) {
        let line = format!(
            "WARNING: requirepass {} lets no client in, because the default user was saved after that password had been \
             revoked. Remove it, or set the present password there",
            config.password_places.requirepass
        );
        host.log(log_event::PASSWORD_CONFLICT, &line);
    }
    Ok(acl)
}

/// Rewrites the configuration file, so that the next start accepts it together with the ACL file.
pub(crate) fn rewrite_config(ctx: &mut ServerCtx<'_>, rewrite: Rewrite) -> Result<(), HostError> {
    let mut config = ctx.config.clone();
    if !config.security.aclfile.is_empty() {
        return rewrite_beside_acl_file(ctx, config, rewrite);
    }

    let users = ctx.acl.prepare_rewrite(&mut config);
    write(ctx, &config, &users, rewrite)?;
    for (name, place) in ctx.acl.unsaved_users(ctx.config) {
        let name = name.escape_ascii();
        let line = format!(
            "WARNING: CONFIG REWRITE has not saved the password and the rules of the user '{name}', because its line is \
             {place}. Change them there, or a restart will bring back the old ones"
        );
        ctx.host.log(log_event::PASSWORD_CONFLICT, &line);
    }
    Ok(())
}

fn rewrite_beside_acl_file(
    ctx: &mut ServerCtx<'_>,
    mut config: Config,
    rewrite: Rewrite,
) -> Result<(), HostError> {
    let path = config.security.aclfile.clone();
    // A file that cannot be read contradicts nothing.
    let text = ctx.host.peek_acl_file(path.as_bytes()).unwrap_or_default();
    if ctx.acl.file_with_requirepass(&text, &config).is_none() {
        return write(ctx, &config, &[], rewrite);
    }

    // A password from CONFIG SET goes into both files. Otherwise, the one that it has replaced would be back after a restart.
    let password = &config.security.requirepass;
    let is_new = password != ctx.acl.stored_password();
    if is_new && !ctx.acl.default_user().contradicts(password.expose()) {
        write(ctx, &config, &[], rewrite)?;
        let text = ctx.acl.file_with_requirepass(&text, &config);
        let written = text.map(|text| ctx.host.write_acl_file(path.as_bytes(), &text));
        let Some(Err(why)) = written else {
            return Ok(());
        };
        let line = format!(
            "WARNING: CONFIG REWRITE has not saved the password of the default user, because it cannot write {path}: {why}. \
             Change the password there, or a restart will bring back the old one"
        );
        ctx.host.log(log_event::PASSWORD_CONFLICT, &line);
    }

    if !config.password_places.requirepass.outranks_files() {
        config.security.requirepass = Secret::default();
    }
    write(ctx, &config, &[], rewrite)
}

fn write(
    ctx: &mut ServerCtx<'_>,
    config: &Config,
    users: &[Vec<u8>],
    rewrite: Rewrite,
) -> Result<(), HostError> {
    ctx.host
        .rewrite_config(&mut |old| rewrite(config, old, Some(users)))?;
    ctx.acl.note_rewrite(config);
    Ok(())
}
