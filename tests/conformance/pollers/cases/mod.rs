//! The test cases for pollers, by topic.

pub mod closing;
pub mod frames;
pub mod listeners;
pub mod reading;
pub mod scheduling;
pub mod soak;
pub mod streams;
pub mod switches;
