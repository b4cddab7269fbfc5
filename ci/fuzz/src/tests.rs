//! Runs the targets without a fuzzer: on their seeds, on seeded changes of them, and on their costly inputs.

use std::process::{Command, Stdio};

use nix::sys::resource::{Resource, setrlimit};
use weir_store::sim::Random;

use super::{TARGETS, Target};

/// Names the target of a child process.
const CHILD: &str = "WEIR_CAPPED_TARGET";
/// Size of the costly inputs outside of `cargo xtask night`, if the limit is larger. Quadratic work on this many bytes
/// takes far more than the cap.
const QUICK_BYTES: usize = 512 << 10;
/// The cap on memory: this much for the test's program and for parsers with a fixed budget, and so much for each byte.
const MEMORY_BYTES: usize = 96 << 20;
const MEMORY_PER_BYTE: usize = 32;
/// The cap on CPU time for all inputs of a target: so many seconds, and one more for this many bytes of an input.
const CPU_SECONDS: usize = 60;
const BYTES_PER_CPU_SECOND: usize = 32 << 10;

fn is_night() -> bool {
    std::env::var_os("WEIR_NIGHT").is_some()
}

/// Each seed must be valid. If the parser refused it at its first byte, the fuzzer would never reach
/// the rest of the parser.
#[test]
fn seeds_are_accepted_and_their_beginnings_are_answered() {
    for Target { name, check, seeds, .. } in TARGETS {
        for seed in seeds() {
            assert!(check(&seed), "{name}: {}", seed.escape_ascii());
            (0..seed.len()).step_by(7).for_each(|end| _ = check(&seed[..end]));
        }
    }
}

#[test]
fn changed_seeds_are_answered() {
    for Target { name, check, seeds, .. } in TARGETS {
        let (seeds, mut random) = (seeds(), Random::new(1));
        for seed in seeds.iter().cycle().take(if is_night() { 10_000 } else { 150 }) {
            let input = changed(seed, &mut random);
            assert!(std::panic::catch_unwind(|| check(&input)).is_ok(), "{name}: {}", input.escape_ascii());
        }
    }
}

/// Replaces, removes or repeats a few short pieces.
fn changed(seed: &[u8], random: &mut Random) -> Vec<u8> {
    let mut input = seed.to_vec();
    for _ in 0..=random.below(3) {
        let start = random.below(input.len() as u64) as usize;
        let piece = start..input.len().min(start + 1 + random.below(8) as usize);
        let other = match random.below(5) {
            0 => Vec::new(),
            1 => input[piece.clone()].repeat(2 + random.below(30) as usize),
            2 => vec![0xff; piece.len()],
            3 => b"18446744073709551615".to_vec(),
            _ => piece.clone().map(|_| random.any() as u8 & 0x7f).collect(),
        };
        input.splice(piece, other);
    }
    input
}

/// Each target runs in a process of its own, which the kernel ends at the caps.
#[test]
fn costly_inputs_stay_within_caps_on_memory_and_cpu_time() {
    if let Ok(name) = std::env::var(CHILD) {
        return run_capped(TARGETS.iter().find(|target| target.name == name).unwrap());
    }
    let failure = |Target { name, .. }: &Target| {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["costly_inputs_stay_within_caps", "--nocapture"]).env(CHILD, name).stdin(Stdio::null());
        let output = child.output().unwrap();
        let told = String::from_utf8_lossy(&output.stderr);
        (!output.status.success() || !told.contains("input 0"))
            .then(|| format!("{name}: {}\n{told:.2000}", output.status))
    };
    let failures: Vec<String> = TARGETS.iter().filter_map(failure).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn run_capped(target: &Target) {
    let size = if is_night() { target.limit } else { target.limit.min(QUICK_BYTES) };
    let inputs = (target.costly)(size);
    let memory = MEMORY_BYTES + (MEMORY_PER_BYTE + inputs.len()) * size;
    let seconds = CPU_SECONDS + size / BYTES_PER_CPU_SECOND;
    for (resource, cap) in
        [(Resource::RLIMIT_DATA, memory), (Resource::RLIMIT_CPU, seconds), (Resource::RLIMIT_CORE, 0)]
    {
        setrlimit(resource, cap as u64, cap as u64).unwrap();
    }
    for (number, input) in inputs.iter().enumerate() {
        eprintln!("input {number}");
        (target.check)(input);
    }
}
