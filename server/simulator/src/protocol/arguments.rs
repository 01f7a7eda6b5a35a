//! Reads the arguments of a request from left to right.

use crate::error::{Error, Result};
use crate::topology::Mode;
use dovetail_resp::Value;
use std::str::FromStr;
use std::time::Duration;

/// The arguments that have not been read yet.
pub(super) struct Arguments<'a>(&'a [Value]);

impl<'a> Arguments<'a> {
    pub(super) const fn new(values: &'a [Value]) -> Self {
        Self(values)
    }

    pub(super) fn bytes(&mut self) -> Result<&'a [u8]> {
        match self.0.split_off_first() {
            Some(Value::Bulk(bytes)) => Ok(bytes),
            Some(_) => Err(Error::misuse("a request is an array of bulk strings")),
            None => Err(Error::misuse("the request has too few arguments")),
        }
    }

    pub(super) fn text(&mut self) -> Result<&'a str> {
        str::from_utf8(self.bytes()?).map_err(|_| Error::misuse("an argument is not UTF-8"))
    }

    /// An argument of type `T`, which the error calls `what`.
    pub(super) fn parse<T: FromStr>(&mut self, what: &str) -> Result<T> {
        let text = self.text()?;
        text.parse()
            .map_err(|_| Error::misuse(format!("{text:?} is not {what}")))
    }

    pub(super) fn number<T: FromStr>(&mut self) -> Result<T> {
        self.parse("an integer in the allowed range")
    }

    /// A number of microseconds.
    pub(super) fn duration(&mut self) -> Result<Duration> {
        self.number().map(Duration::from_micros)
    }

    /// A number of microseconds, or `none`.
    pub(super) fn timeout(&mut self) -> Result<Option<Duration>> {
        if let [Value::Bulk(word), rest @ ..] = self.0
            && word == b"none"
        {
            self.0 = rest;
            return Ok(None);
        }
        self.duration().map(Some)
    }

    pub(super) fn mode(&mut self) -> Result<Mode> {
        match self.text()? {
            "async" => Ok(Mode::Async),
            "quorum" => Ok(Mode::Quorum),
            other => Err(Error::misuse(format!(
                "{other:?} is neither async nor quorum"
            ))),
        }
    }

    /// Reads all remaining arguments with `read`.
    pub(super) fn rest<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut all = Vec::new();
        while !self.0.is_empty() {
            all.push(read(self)?);
        }
        Ok(all)
    }

    /// Reads the last argument with `read`.
    pub(super) fn last<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let value = read(self)?;
        self.end()?;
        Ok(value)
    }

    /// Reads the last argument with `read`, if there is one left.
    pub(super) fn optional<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<Option<T>> {
        if self.0.is_empty() {
            return Ok(None);
        }
        self.last(read).map(Some)
    }

    pub(super) fn end(&self) -> Result<()> {
        if !self.0.is_empty() {
            return Err(Error::misuse("the request has too many arguments"));
        }
        Ok(())
    }
}
