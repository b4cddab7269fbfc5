//! Lets a Rust test say that it cannot run on this host. Test programs include this file by its path.

use std::io::Write as _;

/// Reports the current test as not run. `cargo xtask` then counts it as skipped, although it returns as if it had passed.
pub(crate) fn skip(reason: &str) {
    let line = format!("\nnot run: {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    // The test runner hides the output of `println!` from a test that passes.
    std::io::stdout().write_all(line.as_bytes()).unwrap();
}
