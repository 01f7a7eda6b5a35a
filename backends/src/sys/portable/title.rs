//! The process title, which POSIX cannot change.

/// The memory that holds the title. No value of this type exists in a portable build.
#[derive(Debug)]
pub enum ProcessTitle {}

impl ProcessTitle {
    /// `None`: programs such as `ps` keep showing the command line.
    #[must_use]
    pub fn take_over() -> Option<Self> {
        None
    }

    /// Replaces the title.
    pub fn set(&mut self, _title: &str) {
        match *self {}
    }
}
