//! The checker refuses a history when a rule of decision 0038 is taken out of the servers.
//!
//! Random faults would take long to need a rule, so each test has the faults that do. The model in `dovetail-quorum` also has
//! the rules that are missing here.

use super::adversary::{Adversary, create, nominate};
use super::options::{Durability, Mode, Options};
use super::run::{Run, Setting};
use dovetail_base::Micros;
use dovetail_history::Verdict;
use dovetail_quorum::Rule;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

/// In this time, clients find a new primary and write to it.
const WORK: Micros = Micros::from_millis(700);
/// One of so many seeds must show that the rule is needed.
const SEEDS: u64 = 40;

/// A setting with one fault. It gets the primary and its two replicas.
#[derive(Clone, Copy)]
struct Fault(fn(&mut Run<'_>, [NodeId; 3]));

impl Setting for Fault {
    const PACE: Micros = Micros::from_millis(300);
    const RECOVERY: Micros = Adversary::RECOVERY;
    const HAS_COMMON_FAULTS: bool = false;

    fn disturb(&mut self, run: &mut Run<'_>) {
        run.cluster.run_for(WORK);
        let servers = run.servers().try_into().expect("three servers");
        self.0(run, servers);
        run.cluster.run_for(WORK);
    }

    fn on_repair(&mut self, run: &mut Run<'_>) {
        Adversary.on_repair(run);
    }
}

/// Asserts that a history is refused without `rule`, and that the same seed gives a linearizable one with it.
#[track_caller]
fn assert_needed(rule: Rule, mode: Mode, fault: Fault) {
    let judge = |seed| {
        let mut cluster = Cluster::new(seed);
        let mut options = Options::draw(cluster.rng());
        (options.mode, options.durability, options.copies) = (mode, Durability::NoAof, 3);
        create(&mut cluster, options).judge(&mut { fault }, 1)
    };
    let is_refused = |seed: &u64| matches!(rule.without(|| judge(*seed)), Ok(Verdict::Refused(_)));
    let seed = (0..SEEDS).find(is_refused).expect("a history is refused");
    assert_eq!(judge(seed), Ok(Verdict::Linearizable));
}

const DEPOSE: Fault = Fault(|run, [primary, next, other]| {
    run.strand_readers(primary);
    nominate(run, next, &[other]);
});

/// Like [`DEPOSE`], but the old primary also keeps its writers.
const DEPOSE_WITH_WRITERS: Fault = Fault(|run, [primary, next, other]| {
    run.isolate(primary);
    nominate(run, next, &[other]);
});

/// Lets clients write what `behind` does not get.
fn hold_back(run: &mut Run<'_>, primary: NodeId, behind: NodeId) {
    run.cluster.partition(&[primary], &[behind], Traffic::Held);
    run.cluster.run_for(WORK);
}

const NOMINATE_BEHIND: Fault = Fault(|run, [primary, behind, other]| {
    hold_back(run, primary, behind);
    run.cluster.partition(&[primary], &[other], Traffic::Held);
    nominate(run, behind, &[other]);
});

const FORGET: Fault = Fault(|run, [primary, behind, other]| {
    hold_back(run, primary, behind);
    run.cluster.partition(&[primary], &[other], Traffic::Held);
    run.cluster.kill(other, CrashKind::Power);
    run.cluster.start(other);
    nominate(run, behind, &[other]);
});

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn reads_must_wait_for_a_round() {
    assert_needed(Rule::ReadsWaitForRound, Mode::Quorum, DEPOSE);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_round_needs_a_majority() {
    assert_needed(Rule::RoundNeedsMajority, Mode::Quorum, DEPOSE);
}

#[test]
fn a_nominee_must_wait_for_the_end_of_leases() {
    assert_needed(Rule::LeasesEndFirst, Mode::Leases, DEPOSE);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_deposed_primary_must_check_its_lease() {
    assert_needed(Rule::ReadsCheckLease, Mode::Leases, DEPOSE);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn reads_under_a_lease_must_wait_for_their_keys() {
    let rule = Rule::ReadsWaitForTheirKeys;
    assert_needed(rule, Mode::Leases, DEPOSE_WITH_WRITERS);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_nominee_must_catch_up() {
    assert_needed(Rule::NomineeCatchesUp, Mode::Quorum, NOMINATE_BEHIND);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_nominee_needs_a_majority() {
    assert_needed(Rule::NomineeNeedsMajority, Mode::Quorum, FORGET);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_server_that_has_forgotten_writes_must_have_no_vote() {
    assert_needed(Rule::ForgetfulHaveNoVote, Mode::Quorum, FORGET);
}
