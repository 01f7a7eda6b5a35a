//! Builds Lua 5.1 from the sources in the crate `lua-src`, with the changes in [`patch`] (decision 0049).

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::print_stdout,
    reason = "a build script is not part of the engine, and talks to Cargo"
)]

mod locate;
mod patch;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The libraries that scripts do not get, and the file that would open them.
const UNUSED_FILES: [&str; 5] = ["ldblib.c", "linit.c", "liolib.c", "loadlib.c", "loslib.c"];

fn main() -> ExitCode {
    if let Some(exit_code) = locate::run_as_child() {
        return exit_code;
    }
    println!("cargo::rerun-if-changed=build");

    if let Err(error) = build() {
        println!("cargo::error=Cannot build Lua: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn build() -> Result<()> {
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let original = locate::source_folder(&out_dir)?;
    let patched = out_dir.join("patched");
    let c_files = copy_sources(&original, &patched)?;
    patch::apply(&patched)?;

    // In one file, the compiler can inline Lua's functions into the interpreter. `luaall_c` makes them private.
    // `luaconf.h` is read only once, so it must see `LUA_CORE`. Lua's macro `getline` would break a later `stdio.h`.
    let mut all = "#define luaall_c\n#define LUA_CORE\n#include <stdio.h>\n".to_owned();
    all.extend(c_files.iter().map(|name| format!("#include \"{name}\"\n")));
    let one_file = patched.join("all.c");
    fs::write(&one_file, all)?;

    let mut compiler = cc::Build::new();
    // With this definition, Lua raises errors with `_longjmp`, which makes no system call for the signal mask.
    compiler.define("LUA_USE_POSIX", None);
    // Otherwise no exported function is inlined, because a shared library could replace it.
    compiler.flag_if_supported("-fno-semantic-interposition");
    if env::var("OPT_LEVEL").is_ok_and(|level| level == "0") {
        // Tests spend much time in the interpreter.
        compiler.opt_level_str("s");
    }
    compiler.warnings(false).file(one_file);
    Ok(compiler.try_compile("lua5.1")?)
}

/// Copies Lua's sources from the folder `from` to the folder `to`. Returns the names of those that must be compiled, sorted.
fn copy_sources(from: &Path, to: &Path) -> Result<Vec<String>> {
    fs::create_dir_all(to)?;
    let mut c_files = Vec::new();
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let copy = to.join(&name);
        // `fs::copy` would also copy the permissions of a read-only original.
        fs::write(&copy, fs::read(from.join(&name))?)?;

        let is_c = copy.extension().is_some_and(|extension| extension == "c");
        if is_c && !UNUSED_FILES.iter().any(|unused| name == *unused) {
            c_files.push(name.to_string_lossy().into_owned());
        }
    }
    c_files.sort();
    Ok(c_files)
}
