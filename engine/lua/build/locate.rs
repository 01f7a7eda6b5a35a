//! Finds the folder with Lua's sources, wherever Cargo has put the crate `lua-src`.
//!
//! That crate tells the folder only to the C compiler. So a child process starts its build, with this program in place
//! of the compiler. The false compiler writes down the first source file and fails, so nothing is compiled.

use crate::Result;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs};

/// Set only in the child processes: the folder for their files.
const FOLDER_VARIABLE: &str = "DOVETAIL_LUA_PROBE";
/// The file in that folder that gets the path of Lua's sources.
const ANSWER_FILE: &str = "answer";
/// The sources are the same for all targets. For this one, the build asks no other program for an SDK.
const ANY_TARGET: &str = "x86_64-unknown-linux-gnu";

/// Returns the folder with the sources of Lua 5.1.
pub(crate) fn source_folder(out_dir: &Path) -> Result<PathBuf> {
    let folder = out_dir.join("probe");
    fs::create_dir_all(&folder)?;
    let answer = folder.join(ANSWER_FILE);
    fs::write(&answer, "")?;

    // The user's settings for the compiler must not reach the child, because they would win over `CC`.
    let this_program = env::current_exe()?;
    let loader_paths = env::vars_os().filter(|(name, _)| {
        let name = name.to_string_lossy();
        name.ends_with("_LIBRARY_PATH")
    });
    let child = Command::new(&this_program)
        .env_clear()
        .envs(loader_paths)
        .env("CC", &this_program)
        .env(FOLDER_VARIABLE, &folder)
        .output()?;

    let sources = fs::read_to_string(&answer)?;
    if sources.is_empty() {
        let reason = String::from_utf8_lossy(&child.stdout).replace('\n', " ");
        return Err(format!("lua-src has passed no source file to the compiler: {reason}").into());
    }
    Ok(sources.into())
}

/// Does the work of a child process. Returns `None` in the build script itself.
pub(crate) fn run_as_child() -> Option<ExitCode> {
    let folder = PathBuf::from(env::var_os(FOLDER_VARIABLE)?);
    let is_compiler = env::args_os().len() > 1;
    let outcome = if is_compiler {
        note_source(&folder)
    } else {
        start_build(&folder)
    };

    if let Err(error) = outcome {
        println!("{error}");
    }
    Some(ExitCode::FAILURE)
}

fn start_build(folder: &Path) -> Result<()> {
    lua_src::Build::new()
        .target(ANY_TARGET)
        .out_dir(folder)
        .try_build(lua_src::Lua51)?;
    Ok(())
}

/// Writes down the folder of the source file among the compiler's arguments. Calls that only test the compiler have none.
fn note_source(folder: &Path) -> Result<()> {
    for argument in env::args_os().map(PathBuf::from) {
        let is_c = argument
            .extension()
            .is_some_and(|extension| extension == "c");
        if let Some(sources) = argument.parent()
            && is_c
            && sources.join("lua.h").exists()
        {
            let sources = sources.to_str().ok_or("the path of lua-src is not UTF-8")?;
            fs::write(folder.join(ANSWER_FILE), sources)?;
        }
    }
    Ok(())
}
