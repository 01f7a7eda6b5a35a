//! Tests with unmodified clients: redis-py, ioredis, node-redis, redis-cli, redis-benchmark
//! and an emulated DOM.

#![forbid(unsafe_code)]

mod applications;
mod encrypted;
mod libraries;
mod page;
mod tools;
