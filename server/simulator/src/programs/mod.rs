//! The programs that simulated machines run: the server and the sentinel, without any checks or faults of their own.

mod sentinel;
mod server;
mod unsupported;

pub(crate) use sentinel::SentinelProgram;
pub(crate) use server::ServerProgram;

use crate::parts::{Program, StartInfo, unmeasured};
use dovetail_base::{ConnId, Micros, Now};
use dovetail_config::LogLevel;
use dovetail_resp::ReplyBuf;
use dovetail_seam::log_event::LogEvent;
use dovetail_seam::machine::{Machine, Outbox};
use dovetail_seam::poller::Event;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// Something that a program tells the simulation.
#[derive(Debug)]
pub(crate) enum Report {
    /// A line of its log.
    Line(LogEvent, String),
    /// It cannot start, or cannot go on, for this reason.
    Failed(String),
    /// Its process has ended.
    Ended,
}

/// The reports that the simulation has not read yet, each with the name of its machine.
pub(crate) type Reports = Rc<RefCell<Vec<(Rc<str>, Report)>>>;

/// Where the program of one machine sends its reports.
#[derive(Clone, Debug)]
pub(crate) struct Reporter {
    pub(crate) name: Rc<str>,
    reports: Reports,
    /// The program's `loglevel`.
    level: Rc<Cell<LogLevel>>,
}

impl Reporter {
    pub(crate) fn new(name: &str, reports: Reports) -> Self {
        Self {
            name: name.into(),
            reports,
            level: Rc::new(Cell::new(LogLevel::Notice)),
        }
    }

    fn send(&self, report: Report) {
        self.reports
            .borrow_mut()
            .push((Rc::clone(&self.name), report));
    }

    fn log(&self, event: LogEvent, line: &str) {
        if event.level.is_logged_at(self.level.get()) {
            let _unmeasured = unmeasured();
            self.send(Report::Line(event, line.to_owned()));
        }
    }

    /// Returns the machine if it has started. Otherwise reports why not, and returns one that exits at once.
    fn started(&self, result: Result<impl Machine + 'static, String>) -> Box<dyn Machine> {
        match result {
            Ok(machine) => Box::new(machine),
            Err(why) => {
                self.send(Report::Failed(why));
                Box::new(Idle)
            }
        }
    }
}

/// A program that exits at once. Client machines run it, because the test itself acts for them.
#[derive(Debug)]
pub(crate) struct Idle;

impl Program for Idle {
    fn start(&mut self, _start: StartInfo) -> Box<dyn Machine> {
        Box::new(Self)
    }
}

impl Machine for Idle {
    fn start(&mut self, _now: Now, _poller: &'static str, _out: &mut Outbox) {}

    fn on_event(&mut self, _now: Now, _event: Event<'_>, _out: &mut Outbox) {}

    fn end_iteration(&mut self, _now: Now, _out: &mut Outbox) {}

    fn drain_replies(&mut self, _send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize) {}

    fn wait_timeout(&mut self, _now: Now) -> Option<Micros> {
        Some(Micros(0))
    }

    fn is_finished(&self) -> bool {
        true
    }
}
