//! Parses the arguments of the server into an `Invocation`: a configuration file, directives as
//! options, `--version` and `--help`.

use anyhow::{Result, bail};
use dovetail_config::Secret;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;

/// The task that the command line gives the program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Invocation {
    Version,
    Help,
    /// Describe the directive with this name.
    HelpOn(String),
    Server(Sources),
    Sentinel(Sources),
    /// Run a health check against the server that these arguments would start.
    Check(Question, Box<Self>),
    /// Print the files of the server that these arguments would start.
    ListFiles(Box<Self>),
}

/// The kind of health check: `--check-ready` or `--check-alive`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    /// `--check-ready`: whether the server is ready to serve its data.
    IsReady,
    /// `--check-alive`: whether the server answers at all.
    IsAlive,
}

/// Where the configuration comes from. Later sources override earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sources {
    /// Whether the arguments have `--test-server`.
    pub(crate) is_test_server: bool,
    pub(crate) file: Option<PathBuf>,
    /// Whether to read more configuration lines from standard input, after the file.
    pub(crate) reads_stdin: bool,
    /// The arguments `--directive value...`, unparsed.
    pub(crate) options: Vec<Vec<u8>>,
    /// The directives among the options that stand for environment variables, with their values.
    pub(crate) secrets: Vec<(&'static str, Secret)>,
}

/// Parses the arguments; the first one is the name of the program.
///
/// `--version` works only as the single argument, as in Redis. `--help` works anywhere, and may be followed by a
/// directive. The program is a sentinel with the argument `--sentinel`, or if its name ends in `sentinel`.
///
/// # Errors
/// When the first argument starts with a single dash, such as `-p`: it is neither a file nor a directive.
pub(crate) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Invocation> {
    let mut arguments = arguments.into_iter();
    let program = arguments.next().unwrap_or_default();
    parse_args(&program, arguments.collect())
}

/// Parses the arguments after the name of the `program`, by the rules of `redis-server`: a file or
/// `-` for standard input, then directives as options, then perhaps `-`.
fn parse_args(program: &OsStr, mut args: Vec<OsString>) -> Result<Invocation> {
    if let Some(help) = parse_help(&args) {
        return Ok(help);
    }

    let question = match args.first().map(|arg| arg.as_bytes()) {
        Some(b"--check-ready") => Some(Question::IsReady),
        Some(b"--check-alive") => Some(Question::IsAlive),
        _ => None,
    };
    if let Some(question) = question {
        args.remove(0);
        let server = parse_args(program, args)?;
        return Ok(Invocation::Check(question, Box::new(server)));
    }

    if args.first().is_some_and(|arg| arg == "--list-files") {
        args.remove(0);
        let server = parse_args(program, args)?;
        return Ok(Invocation::ListFiles(Box::new(server)));
    }

    if matches!(args.as_slice(), [only] if only == "-v" || only == "--version") {
        return Ok(Invocation::Version);
    }

    let has_sentinel_flag = args.iter().any(|arg| arg == "--sentinel");
    remove_sentinel_flags(&mut args);
    let is_sentinel = has_sentinel_flag || program.as_bytes().ends_with(b"sentinel");
    let is_test_server = args.extract_if(.., |arg| arg == "--test-server").count() > 0;
    let mut sources = Sources {
        is_test_server,
        ..Sources::default()
    };
    match args.first().map(|arg| arg.as_bytes()) {
        None => {}
        Some(b"-") => {
            sources.reads_stdin = true;
            args.remove(0);
        }
        Some([b'-', b'-', ..]) => {}
        Some([b'-', ..]) => bail!(
            "'{}' is not an option. Options are directives with two dashes, such as --port 7777; see --help",
            dovetail_config::text::first_words(&args[0].to_string_lossy(), 1)
        ),
        Some(_) => sources.file = Some(PathBuf::from(args.remove(0))),
    }

    if args.last().is_some_and(|arg| arg == "-") {
        sources.reads_stdin = true;
        args.pop();
    }
    sources.options = args.into_iter().map(OsStringExt::into_vec).collect();

    Ok(if is_sentinel {
        Invocation::Sentinel(sources)
    } else {
        Invocation::Server(sources)
    })
}

/// Removes each `--sentinel` that only selects the mode. With two or more values, it is also the directive `sentinel`. A single
/// word after it is the configuration file.
fn remove_sentinel_flags(args: &mut Vec<OsString>) {
    let is_value = |arg: &&OsString| *arg != "-" && !arg.as_bytes().starts_with(b"--");
    for index in (0..args.len()).rev() {
        let values = args[index + 1..].iter().take_while(is_value);
        if args[index] == "--sentinel" && values.count() < 2 {
            args.remove(index);
        }
    }
}

/// The help that `args` ask for, if any.
fn parse_help(args: &[OsString]) -> Option<Invocation> {
    // In a later position, `-h` could be the value of a directive.
    let position = if args.first()? == "-h" {
        0
    } else {
        args.iter().position(|arg| arg == "--help")?
    };

    let Some(name) = args.get(position + 1) else {
        return Some(Invocation::Help);
    };
    let name = name.to_string_lossy();
    Some(Invocation::HelpOn(name.trim_start_matches('-').to_owned()))
}

/// The output of `--version`, in the format of Redis, because tools take the third word and compare it with Redis versions.
pub(crate) fn version_line() -> String {
    format!(
        "Dovetail server v={} sha=00000000:0 malloc={} bits={} dovetail={}",
        dovetail_config::Config::default().process.redis_version,
        dovetail_backends::sys::alloc::name(),
        usize::BITS,
        env!("CARGO_PKG_VERSION")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(args: &[&str]) -> Invocation {
        let program = ["dovetail-server"].iter();
        parse(program.chain(args).map(OsString::from)).unwrap()
    }

    fn serve(file: Option<&str>, options: &[&str]) -> Invocation {
        Invocation::Server(sources(file, options))
    }

    fn sources(file: Option<&str>, options: &[&str]) -> Sources {
        Sources {
            file: file.map(PathBuf::from),
            options: options
                .iter()
                .map(|option| option.as_bytes().to_vec())
                .collect(),
            ..Sources::default()
        }
    }

    #[test]
    fn help_works_anywhere_and_takes_a_directive() {
        assert_eq!(parsed(&["-h"]), Invocation::Help);
        assert_eq!(parsed(&["--port", "1", "--help"]), Invocation::Help);
        assert_eq!(parsed(&["--check-ready", "--help"]), Invocation::Help);
        for args in [["--help", "port"], ["-h", "--port"]] {
            assert_eq!(parsed(&args), Invocation::HelpOn("port".to_owned()));
        }

        let password = ["--requirepass", "-h"];
        assert_eq!(parsed(&password), serve(None, &password));
    }

    #[test]
    fn version_works_only_as_the_single_argument() {
        assert_eq!(parsed(&["--version"]), Invocation::Version);
        assert_eq!(parsed(&["-v"]), Invocation::Version);
        let options = serve(None, &["--port", "1", "--version"]);
        assert_eq!(parsed(&["--port", "1", "--version"]), options);
    }

    #[test]
    fn first_argument_without_dashes_is_the_file() {
        assert_eq!(parsed(&[]), serve(None, &[]));
        assert_eq!(parsed(&["a.conf"]), serve(Some("a.conf"), &[]));
        assert_eq!(
            parsed(&["a.conf", "--port", "1"]),
            serve(Some("a.conf"), &["--port", "1"])
        );
        assert_eq!(parsed(&["--port", "1"]), serve(None, &["--port", "1"]));
    }

    #[test]
    fn lone_dash_reads_standard_input_as_first_or_last_argument() {
        let with = |file, options| {
            Invocation::Server(Sources {
                reads_stdin: true,
                ..sources(file, options)
            })
        };
        assert_eq!(parsed(&["-"]), with(None, &[]));
        assert_eq!(parsed(&["-", "--port", "1"]), with(None, &["--port", "1"]));
        assert_eq!(
            parsed(&["a", "--port", "1", "-"]),
            with(Some("a"), &["--port", "1"])
        );
    }

    #[test]
    fn other_arguments_with_one_dash_are_refused() {
        let args = ["dovetail-server", "-p", "1"];
        assert!(parse(args.map(OsString::from)).is_err());
    }

    #[test]
    fn sentinel_mode_is_selected_by_argument_or_program_name() {
        let sources = sources(Some("a.conf"), &["--port", "1"]);
        for args in [
            &["dovetail-server", "a.conf", "--sentinel", "--port", "1"][..],
            &["dovetail-server", "--sentinel", "a.conf", "--port", "1"],
            &["/usr/bin/dovetail-sentinel", "a.conf", "--port", "1"],
        ] {
            let parsed = parse(args.iter().map(OsString::from)).unwrap();
            assert_eq!(parsed, Invocation::Sentinel(sources.clone()));
        }
    }

    #[test]
    fn health_check_asks_the_server_that_the_other_arguments_start() {
        for (flag, question) in [
            ("--check-ready", Question::IsReady),
            ("--check-alive", Question::IsAlive),
        ] {
            let server = serve(Some("a.conf"), &["--port", "1"]);
            let check = Invocation::Check(question, Box::new(server));
            assert_eq!(parsed(&[flag, "a.conf", "--port", "1"]), check);
        }
    }

    #[test]
    fn version_line_has_the_fields_that_tools_parse() {
        let line = version_line();
        assert!(line.starts_with("Dovetail server v=8.8.0 sha="), "{line}");
        let allocator = dovetail_backends::sys::alloc::name();
        assert!(line.contains(&format!(" malloc={allocator} ")), "{line}");
        assert!(
            line.ends_with(concat!("bits=64 dovetail=", env!("CARGO_PKG_VERSION"))),
            "{line}"
        );
    }
}
