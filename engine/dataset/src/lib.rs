//! The dataset: the data types, the databases, and the RDB format.

#![forbid(unsafe_code)]

pub mod keyspace;
pub mod rdb;
pub mod value;
