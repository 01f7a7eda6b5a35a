//! Tests of the types that modules add: JSON, sketches, time series and vector sets. Generated commands of all these types
//! meet the other features of the server, and the modules of Redis.

#![forbid(unsafe_code)]

mod changes;
mod copies;
mod json;
mod real_modules;
mod rights;
mod series;
mod vectors;
mod workload;
