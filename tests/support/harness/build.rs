//! Tells the harness where the folder `tests` really is.
//!
//! `CARGO_MANIFEST_DIR` would not do. A crate from `cargo x lab` shares this build, but reaches the folder through a link, which
//! may be gone by the time the checkout runs its own tests.

fn main() -> std::io::Result<()> {
    let folder = std::fs::canonicalize(".")?;
    println!(
        "cargo::rustc-env=DOVETAIL_TEST_SOURCES={}",
        folder.display()
    );
    println!("cargo::rerun-if-changed=support/harness/build.rs");
    Ok(())
}
