//! Python environments of the test suites.

use std::path::{Path, PathBuf};

use crate::steps::{Steps, builder, program, root, runs, target};

/// Installs packages in up to three attempts, because the package index may be unreachable for a moment.
const INSTALL: &str = "for pause in 10 30 0; do \"$0\" install --quiet --no-compile --disable-pip-version-check -r \"$1\" 2>&1 && \
                       exit 0; sleep $pause; done; exit 1";

/// The pytest program of an environment with the packages of a requirements file. Creates the environment if it is
/// missing or its requirements have changed.
pub(crate) fn pytest(steps: &mut Steps, name: &str, requirements: impl AsRef<Path>) -> Option<PathBuf> {
    pytest_on(steps, None, name, requirements)
}

/// The same on top of another Python, whose packages the environment sees too.
pub(crate) fn pytest_on(
    steps: &mut Steps,
    base: Option<&Path>,
    name: &str,
    requirements: impl AsRef<Path>,
) -> Option<PathBuf> {
    let requirements = root().join(requirements);
    let venv = target().join(format!("venv-{name}"));
    let (pytest, made) = (venv.join("bin/pytest"), venv.join("requirements.txt"));
    let mut wanted = std::fs::read(&requirements).unwrap_or_default();
    wanted.extend(base.map(|python| format!("# on {}\n", python.display())).unwrap_or_default().bytes());
    if pytest.exists() && std::fs::read(&made).is_ok_and(|had| had == wanted) {
        return Some(pytest);
    }
    let python = base.unwrap_or(Path::new("python3"));
    // Debian's Python can make an environment only with the package `python3-venv`.
    if !runs(python, &["-c", "import ensurepip"]) {
        steps.skip(&format!("the suites of the environment {name}: Python 3 with venv is not installed"));
        return None;
    }
    let (venv, requirements) =
        (venv.to_string_lossy().into_owned(), requirements.to_string_lossy().into_owned());
    let what = format!("environment {name}");
    let mut create = program(python, &["-m", "venv", "--clear", &venv]);
    create.args(base.map(|_| "--system-site-packages"));
    if !steps.command(&what, create) {
        return None;
    }
    let pip = program("sh", &["-c", INSTALL, &format!("{venv}/bin/pip"), &requirements]);
    // uv takes a tenth of pip's time. But it does not see the packages of a base, and does not read pip's settings.
    let by_uv =
        base.is_none() && runs("uv", &["pip", "install", "--python", &venv, "--requirements", &requirements]);
    if !by_uv && !steps.command(&format!("packages of {what}"), pip) {
        return None;
    }
    // This file is written last, so an environment whose installation was interrupted is created again.
    std::fs::write(&made, wanted).ok().map(|()| pytest)
}

/// The directory with the package `weir`. One build serves all environments, because it uses Python's stable ABI.
pub(crate) fn package() -> PathBuf {
    target().join("python")
}

/// Installs the package with the pip and the maturin beside `pytest`. The profile `dev` reuses crates of the tests' build.
pub(crate) fn install_package(steps: &mut Steps, pytest: &Path) {
    const PIP: &str = ". \"$0\" && rm -rf \"$1\" && pip install --quiet --disable-pip-version-check --no-index \
                       --no-build-isolation --target \"$1\" tools/python/ 2>&1";
    let mut pip = builder("sh", &["-c", PIP]);
    pip.arg(pytest.with_file_name("activate")).arg(package()).env("MATURIN_PEP517_ARGS", "--profile dev");
    steps.command("the Python package", pip);
}
