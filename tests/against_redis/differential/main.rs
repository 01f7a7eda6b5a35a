//! Sends the same commands to Dovetail and to a running redis-server: every reply must be the same.

#![forbid(unsafe_code)]

mod acl;
mod arity;
mod command_info;
mod config;
mod debugger;
mod effects;
mod functions;
mod generated;
mod hotkeys;
mod logins;
mod protocol;
mod random_choices;
mod tracking;
