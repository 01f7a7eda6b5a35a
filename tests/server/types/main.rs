//! Tests of the types that Redis 7.0 lacks: JSON, sketches, time series, vector sets and arrays. Generated commands of all these types
//! meet the other features of the server, and the Redis that has them.

#![forbid(unsafe_code)]

mod arrays;
mod changes;
mod copies;
mod json;
mod json_replay;
mod real_modules;
mod replayed;
mod representations;
mod rights;
mod series;
mod vectors;
mod workload;
