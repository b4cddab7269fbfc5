//! Runs the target that `WEIR_FUZZ` names under libFuzzer, and first writes its seeds to the directory
//! `WEIR_FUZZ_CORPUS`. Without `WEIR_FUZZ` it prints the names of the targets.

#![no_main]

use std::path::PathBuf;
use std::sync::LazyLock;

use weir_fuzz::{TARGETS, Target};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("WEIR_FUZZ").unwrap_or_default();
    TARGETS.iter().find(|target| target.name == name).unwrap_or_else(|| print_names())
});

#[expect(clippy::print_stdout, reason = "`cargo xtask fuzz` reads the names")]
fn print_names() -> ! {
    TARGETS.iter().for_each(|target| println!("{}", target.name));
    std::process::exit(0)
}

fn write_seeds() {
    let seeds = (TARGET.seeds)();
    let Some(corpus) = std::env::var_os("WEIR_FUZZ_CORPUS").map(PathBuf::from) else { return };
    for (number, seed) in seeds.iter().enumerate() {
        std::fs::write(corpus.join(format!("seed-{number}")), seed).expect("the corpus is a directory");
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(), |bytes: &[u8]| {
    (TARGET.check)(bytes);
});
