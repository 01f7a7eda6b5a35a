//! Tests of the table of all commands. In `commands` itself, they would make the compiler build that package twice.

mod documents;
mod features;
mod table;
