//! The files of a server: its configuration, and the data that a script loses, backs up and restores.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Result;
use dovetail_tests::Node;
use dovetail_tests::process::{CONFIG_FILE, LOG_FILE};

use crate::layout::Persistence;

/// The file in which a cluster node keeps its identity.
const CLUSTER_CONFIG_FILE: &str = "nodes.conf";

/// The lines of each configuration file. They only save time, and let a server answer while it loads a small file.
const COMMON_CONFIG: &str = "\
bind 127.0.0.1
repl-diskless-sync-delay 0
loading-process-events-interval-bytes 1024
";

pub(crate) fn configure(node: &Node, persistence: Persistence, primary: Option<u16>) -> Result<()> {
    let mut lines = vec![COMMON_CONFIG.to_owned()];
    // No script takes an hour, so the clock starts no save.
    lines.push(if persistence.has_save_points() {
        "save 3600 1\n".to_owned()
    } else {
        "save \"\"\n".to_owned()
    });
    if persistence.has_aof() {
        lines.push("appendonly yes\n".to_owned());
    }
    lines.extend(primary.map(|port| format!("replicaof 127.0.0.1 {port}\n")));
    add_config(node, &lines.concat())
}

pub(crate) fn add_config(node: &Node, lines: &str) -> Result<()> {
    let path = node.dir().join(CONFIG_FILE);
    let mut file = File::options().create(true).append(true).open(path)?;
    Ok(file.write_all(lines.as_bytes())?)
}

pub(crate) fn lose_data(node: &Node) -> Result<()> {
    for path in data_files(node.dir())? {
        if path.is_dir() {
            fs::remove_dir_all(path)?;
        } else {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// The files and folders in `folder`, except the configuration and the log.
fn data_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let others = [CONFIG_FILE, CLUSTER_CONFIG_FILE, LOG_FILE];
        if !others.iter().any(|name| path.ends_with(name)) {
            paths.push(path);
        }
    }
    Ok(paths)
}

pub(crate) fn copy_data(from: &Path, to: &Path) -> Result<()> {
    for path in data_files(from)? {
        let copy = to.join(path.strip_prefix(from)?);
        if path.is_dir() {
            fs::create_dir(&copy)?;
            copy_data(&path, &copy)?;
        } else {
            fs::copy(path, copy)?;
        }
    }
    Ok(())
}
