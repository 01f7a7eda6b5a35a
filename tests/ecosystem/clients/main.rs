//! Tests with unmodified clients: redis-py, ioredis, node-redis, redis-cli and redis-benchmark.

#![forbid(unsafe_code)]

mod applications;
mod encrypted;
mod libraries;
mod tools;
