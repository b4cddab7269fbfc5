//! Tests power loss on the real store, and tests the tool that simulates it.

use crate::steps::{Build, Steps, program};
use std::process::Command;

/// Above this number of images an optimised build is worth its compile time.
const DEBUG_IMAGES_MAX: u64 = 1000;
/// An injected bug must be found within this number of crash images.
const PLANTED_IMAGES: u64 = 40;
/// That number holds for the histories of this seed.
const PLANTED_SEED: u64 = 1;
/// Syncs that the store can leave out.
const BUGS: [&str; 2] = ["dir-sync", "file-sync"];
/// Images of the short run.
const SHORT_IMAGES: u64 = 60;
/// Images for each case of the tool's self-test.
const SELF_TEST_IMAGES: &str = "20";

fn build(steps: &mut Steps, build: Build) -> bool {
    build.make(steps, &["weir-faultdisk"])
}

/// Runs the tool's self-test: a correct workload must pass, and each injected bug must be found.
pub(crate) fn self_test(steps: &mut Steps) {
    let how = Build::asked();
    if build(steps, how) {
        let faultdisk = program(how.binary("faultdisk"), &["self-test", "--images", SELF_TEST_IMAGES]);
        steps.test("tools/faultdisk: the rig itself", faultdisk);
    }
}

/// Checks `images` crash images of the real store, half of them on each file system. The histories start with
/// `seed`. Then the store runs without its syncs of directories, and without those of files. Both bugs must
/// be found.
pub(crate) fn store(steps: &mut Steps, images: u64, seed: u64) {
    on_both(steps, images, seed, [&BUGS, &BUGS]);
}

/// Checks a few images, and one injected bug, as a part of `cargo xtask test`.
pub(crate) fn short(steps: &mut Steps) {
    on_both(steps, SHORT_IMAGES, 1, [&BUGS[..1], &[]]);
}

fn on_both(steps: &mut Steps, images: u64, seed: u64, bugs: [&[&str]; 2]) {
    let how = if images > DEBUG_IMAGES_MAX { Build::Daily } else { Build::asked() };
    if !build(steps, how) {
        return;
    }
    for (fs, bugs) in ["xfs", "ext4"].into_iter().zip(bugs) {
        let each = images.div_ceil(2);
        let what = format!("tools/faultdisk: power loss on {fs}, {each} images, from seed {seed} on");
        steps.test(&what, run(how, fs, each, seed, &[], &[]));
        for inject in bugs {
            let what = format!("tools/faultdisk: power loss on {fs} without {inject}");
            steps.test(
                &what,
                run(how, fs, PLANTED_IMAGES, PLANTED_SEED, &["--must-find"], &["--inject", inject]),
            );
        }
    }
}

fn run(how: Build, fs: &str, images: u64, seed: u64, flags: &[&str], inject: &[&str]) -> Command {
    let workload = how.binary("weir-crash-workload");
    let workload = workload.to_string_lossy();
    let (images, seed, checker) = (images.to_string(), seed.to_string(), format!("{workload} check"));
    let mut command = program(
        how.binary("faultdisk"),
        &["crash", "--fs", fs, "--images", &images, "--seed", &seed, "--check", &checker],
    );
    command.args(flags).args(["--", &workload, "run"]).args(inject);
    command
}
