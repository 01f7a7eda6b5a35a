//! Empty on purpose: see `[patch.crates-io]` in the manifest of the workspace.
