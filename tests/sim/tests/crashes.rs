//! Crashes at the steps of the protocol. `accordd-sim exhaustive` runs every pair of crashes.

use sim::exhaustive::{ANSWERS, LIVE, Scenario, Tier, all_at_three, some_at_five};

/// This many of the first scenarios include all those with a single crash.
const SINGLE_CRASHES: usize = 2000;

fn clean(scenarios: impl IntoIterator<Item = Scenario>) -> Tier {
    let mut tier = Tier::default();
    for (index, scenario) in scenarios.into_iter().enumerate() {
        tier.run(index, &scenario);
    }
    assert_eq!(tier.failures, []);
    tier
}

#[test]
fn every_normal_path_message_triggers_a_crash() {
    let seen = clean(all_at_three().into_iter().take(SINGLE_CRASHES)).messages();
    assert!(LIVE.iter().chain(&ANSWERS).chain(&["answering"]).all(|name| seen.contains(name)), "{seen:?}");
}

#[test]
fn a_sample_of_crashes_during_recovery_is_safe() {
    // The step is prime, so that the sample has every path, order and kind of crash.
    let at_three = all_at_three().into_iter().skip(SINGLE_CRASHES).step_by(29);
    let seen = clean(at_three.chain(some_at_five(100, 1))).messages();
    assert!(seen.contains("BeginRecovery") && seen.contains("NotAccept"), "{seen:?}");
}
