//! `cargo x lab`: copies `benches/plugins` to a folder of the user, as a crate that needs no workspace.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

/// Makes the crate, and says what to do next.
pub(crate) fn run(root: &Path, folder: &Path) -> Result<()> {
    let shown = folder.display();
    make(root, folder).with_context(|| format!("making a crate in {shown}"))?;
    println!(
        "{shown}/src has an example for each seam. For a first answer:\n\n    cd {shown}\n    \
         cargo run --release -- compare policy=lru,two-choices trace=web12"
    );
    Ok(())
}

/// Creates the crate in `folder`, which must not exist: its sources, manifest and cargo settings.
fn make(root: &Path, folder: &Path) -> Result<()> {
    ensure!(!folder.exists(), "it exists already: name a new folder");
    fs::create_dir_all(folder.join("src"))?;
    fs::create_dir(folder.join(".cargo"))?;
    for entry in fs::read_dir(root.join("benches/plugins/src"))? {
        let entry = entry?;
        fs::copy(entry.path(), folder.join("src").join(entry.file_name()))?;
    }

    // The same compiler, versions of crates and settings as Dovetail, so that the results are comparable.
    for name in ["rust-toolchain.toml", "Cargo.lock"] {
        fs::copy(root.join(name), folder.join(name))?;
    }

    let manifest = fs::read_to_string(root.join("Cargo.toml"))?;
    let settings = fs::read_to_string(root.join(".cargo/config.toml"))?;
    let quoted = |path: &str| serde_json::to_string(&root.join(path));
    let lab = quoted("benches")?;
    let conformance = quoted("tests/conformance")?;
    let manifest = format!(
        "[package]\nname = \"dovetail-plugins\"\nversion = \"0.1.0\"\nedition = \"2024\"\n\n[workspace]\n\n\
         [dependencies]\ndovetail-bench = {{ path = {lab} }}\n\n\
         [dev-dependencies]\ndovetail-conformance = {{ path = {conformance} }}\n\n{}",
        paragraphs(&manifest, "[profile.")
    );

    fs::write(folder.join("Cargo.toml"), manifest)?;
    let settings = paragraphs(&settings, "[env]");
    fs::write(folder.join(".cargo/config.toml"), settings)?;
    Ok(fs::write(folder.join(".gitignore"), "/target\n")?)
}

/// The paragraphs of a TOML file with `heading`, except those of the profile `ci`: it names packages that the new crate
/// lacks, and Cargo would warn about them.
fn paragraphs(text: &str, heading: &str) -> String {
    let is_wanted = |part: &&str| part.contains(heading) && !part.contains("[profile.ci");
    let wanted: Vec<&str> = text.split("\n\n").filter(is_wanted).collect();
    wanted.join("\n\n")
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::workspace::{cargo, output_of};

    #[test]
    fn new_crate_stands_alone_and_is_never_overwritten() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let folder = std::env::temp_dir().join(format!("dovetail-lab-{}", std::process::id()));
        make(root, &folder).unwrap();
        let again = make(root, &folder).unwrap_err().to_string();
        let mut command = cargo();
        command.args(["metadata", "--no-deps", "--format-version", "1"]);
        let metadata = output_of(command.current_dir(&folder));
        let [manifest, settings, policy, test] = [
            "Cargo.toml",
            ".cargo/config.toml",
            "src/policy.rs",
            "src/conformance.rs",
        ]
        .map(|name| fs::read_to_string(folder.join(name)).unwrap());
        fs::remove_dir_all(&folder).unwrap();
        assert!(metadata.unwrap().contains("src/main.rs"));
        assert!(test.contains("dovetail_conformance::"), "{test}");
        assert!(manifest.contains("dovetail-conformance"), "{manifest}");
        assert!(manifest.contains("dovetail-bench"), "{manifest}");
        assert!(manifest.contains("[profile.release]\npanic = \"abort\""));
        assert!(!manifest.contains("xtask"), "{manifest}");
        assert!(!manifest.contains("dovetail-tests"), "{manifest}");
        assert!(settings.contains("MAKEFLAGS") && !settings.contains("[alias]"));
        assert!(policy.contains("TwoChoices"));
        assert!(again.contains("exists already"), "{again}");
    }
}
