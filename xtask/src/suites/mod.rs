//! `cargo x test`, its table of suites, and the suites that are also tasks of their own.

pub(crate) mod advised_applications;
pub(crate) mod arm64;
pub(crate) mod chart;
pub(crate) mod client_suites;
pub(crate) mod compressed;
pub(crate) mod containers;
pub(crate) mod fakeredis_projects;
pub(crate) mod git_install;
pub(crate) mod linux61;
pub(crate) mod portable;
pub(crate) mod power_cut;
pub(crate) mod python;
pub(crate) mod qemu;
pub(crate) mod simulator_scenarios;
pub(crate) mod table;
pub(crate) mod test;
pub(crate) mod tiered;
pub(crate) mod verdicts;
