//! Reads the configuration file of a simulated server.

use dovetail_config::{Config, ConfigSource, LoadError};

/// The configuration that a file with this text gives.
///
/// # Errors
/// When the text is invalid, or includes another file.
pub fn parse_config(text: &[u8]) -> Result<Config, LoadError> {
    let mut config = Config::default();
    config.load(text, &mut Source)?;
    Ok(config)
}

/// The configuration has no further files to include.
struct Source;

impl ConfigSource for Source {
    fn read(&mut self, _path: &[u8]) -> Result<Vec<u8>, String> {
        Err("No such file or directory".to_owned())
    }

    fn expand(&mut self, _pattern: &[u8]) -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn change_directory(&mut self, _path: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn has_command(&self, _name: &[u8]) -> bool {
        true
    }

    /// The engine checks the rules, too.
    fn check_user(&self, _words: &[&[u8]]) -> Result<(), String> {
        Ok(())
    }
}
