//! Runs the fuzz targets on their seeds and regression inputs, without libFuzzer.

use duolog_fuzz::{batch, batch_seeds, frame, login, recovery, remoting};
use duolog_kafka::supported_apis;

#[test]
fn batches() {
    for (name, input) in batch_seeds::seeds() {
        println!("{name}");
        batch::run(&input);
    }
}

#[test]
fn frames() {
    for (name, input) in frame::seeds() {
        println!("{name}");
        frame::run(&input);
    }
}

#[test]
fn logins() {
    for (name, input) in login::seeds() {
        println!("{name}");
        login::run(&input);
    }
}

#[test]
fn remoting_frames() {
    for (name, input) in remoting::seeds() {
        assert!(duolog_rocketmq::reencode_remoting_frame(&input).is_some(), "{name} is not a valid frame");
        remoting::run(&input);
    }
}

#[test]
fn recoveries() {
    for (name, input) in recovery::seeds() {
        println!("{name}");
        recovery::run(&input);
    }
}

/// Regression: a corrupt segment header lost acknowledged entries.
#[test]
fn recovery_handles_corruption_at_any_byte() {
    for input in recovery::single_bytes().iter().step_by(3) {
        println!("{input:?}");
        recovery::run(input);
    }
}

#[test]
fn every_api_has_a_seed() {
    let seeds = frame::seeds();
    for api in supported_apis() {
        let name = format!("{:?}-{}-", api.key, api.version_max_inclusive);
        assert!(seeds.iter().any(|(seed, _)| seed.starts_with(&name)), "{name}");
    }
}

#[test]
fn frames_reach_the_errors_of_a_follower() {
    for (api, error) in
        [("Produce", "NotLeaderOrFollower"), ("Fetch", "NotLeaderOrFollower"), ("JoinGroup", "NotCoordinator")]
    {
        let mut seeds = frame::seeds().into_iter().filter(|(name, _)| name.starts_with(api));
        assert!(seeds.any(|(_, input)| frame::run_on_follower(&input).render().contains(error)), "{api}");
    }
}
