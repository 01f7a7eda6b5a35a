//! Tests of persistence with real processes: exchange of files with redis-server, damaged and truncated
//! files, kills under load, full disks, and the commands of persistence.

#![forbid(unsafe_code)]

mod backups;
mod checkpoints;
mod commands;
mod compatibility;
mod consumer_times;
mod corrupt;
mod damaged_store;
mod descriptors;
mod direct_disk;
mod disk_errors;
mod erasure;
mod formats;
mod history;
mod idempotent_ids;
mod kill_under_load;
mod payloads;
mod permissions;
mod random_restores;
mod replay;
mod seeding;
mod soak;
mod startup;
mod stored;
mod tiered_kill;
mod tiering;
mod truncated_log;
mod unknown_modules;
