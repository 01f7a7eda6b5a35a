//! Tests of the program as an operator uses it: options, files, signals, many clients, misbehaving clients,
//! and switching pollers under load; also of `dovetail-check`.

#![forbid(unsafe_code)]

mod announced_names;
mod busy_polling;
mod checking;
mod cpus;
mod debugging;
mod devices;
mod directives;
mod drop_in;
mod encrypted;
mod evicting;
mod fairness;
mod files;
mod half_closed;
mod health;
mod hidden_data;
mod image;
mod image_networks;
mod index_metrics;
mod key_patterns;
mod large_pages;
mod library;
mod listening;
mod many_clients;
mod memory;
mod migrating;
mod misbehaving;
mod monitoring;
mod oom_score;
mod options;
mod passwords;
mod rewrite;
mod scripts;
mod secrets;
mod snapshots;
mod stopping;
mod switching;
mod test_server;
mod tiering;
mod users;
#[cfg(not(feature = "tls"))]
mod without_tls;
