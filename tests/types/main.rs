//! Tests of the types that modules add: JSON, sketches and time series. Generated commands of all these types meet the
//! other features of the server, and the modules of Redis.

#![forbid(unsafe_code)]

mod changes;
mod copies;
mod real_modules;
mod rights;
mod series;
mod workload;
