//! Tests with real programs that use Redis: each does its ordinary work with the server.
//!
//! `cargo x setup --programs` installs them. A program that is missing is a failure.

#![forbid(unsafe_code)]

mod libraries;
mod tools;
