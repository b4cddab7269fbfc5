//! The Python package as one wheel for all versions of Python. Zig links it against glibc 2.17, whichever the host has.

use std::path::Path;

use super::files::time;
use super::notices;
use crate::python;
use crate::steps::{Steps, builder, program, root};

const SUITE: &str = "ci/xtask/wheel";
const MATURIN: &str = ". \"$0\" && maturin build --zig --compatibility manylinux2014 --auditwheel check \
                       --profile wheel --manifest-path tools/python/Cargo.toml --out \"$1\" 2>&1";

/// Builds the wheel, and installs it into an empty environment. A trial is not optimised.
pub(super) fn make(steps: &mut Steps, out: &Path, is_trial: bool) {
    let Some(pytest) = python::pytest(steps, "wheel", format!("{SUITE}/requirements.txt")) else {
        return steps.fail("wheel", "expected Python 3.11 or newer, with venv and a package index".into());
    };
    // maturin packs every file of the Python package's directory.
    let path = root().join("tools/python/weir").join(notices::FILE);
    let written = notices::of("weir-python", false)
        .and_then(|text| std::fs::write(&path, text).map_err(|e| e.to_string()));
    if let Err(why) = written {
        return steps.fail("wheel", why);
    }
    let mut maturin = builder("sh", &["-c", MATURIN]);
    maturin.arg(pytest.with_file_name("activate")).arg(out).env("SOURCE_DATE_EPOCH", time().to_string());
    // In a shared profile, the other linker would invalidate the macros and build scripts of all other builds.
    maturin.env("CARGO_PROFILE_WHEEL_INHERITS", if is_trial { "dev" } else { "dist" });
    let is_built = steps.command("wheel", maturin);
    drop(std::fs::remove_file(path));
    if is_built {
        let mut test = program(pytest, &["-q", "-p", "no:cacheprovider", SUITE]);
        test.env("WEIR_PACKAGES", out);
        steps.command(SUITE, test);
    }
}
