//! Runs the test suites of real clients against a real node, each in the Python environment that has its libraries.

use crate::python;
use crate::steps::{Build, Steps, program, root, target};
use std::path::PathBuf;

/// The Python environments. Their libraries do not fit into one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Environment {
    /// The `aistore` SDK 2.0, boto3, aws and the other usual clients.
    Newer,
    /// The `aistore` SDK 1.26, with its libraries for transformers.
    Older,
    /// PyTorch, TensorFlow, and the readers of datasets.
    Training,
    /// The clients of the Hugging Face hub.
    Hub,
    /// Microsoft's SDK, for the tests against the emulators of clouds.
    Emulators,
}

impl Environment {
    /// The environments with tests that are not marked `big`.
    const USUAL: [Self; 4] = [Self::Newer, Self::Older, Self::Training, Self::Hub];

    /// The environments in which a suite runs.
    fn of(suite: &str) -> &'static [Self] {
        match suite {
            "test_aistore.py" | "test_aistore_remote.py" => &[Self::Newer, Self::Older],
            "test_etl.py" | "test_etl_guide.py" | "test_etl_long.py" => &[Self::Older],
            "test_training_guide.py" | "test_range_readers.py" => &[Self::Training],
            "test_hub.py" | "test_serving_guide.py" => &[Self::Hub],
            "test_cloud_emulators.py" => &[Self::Emulators],
            _ => &[Self::Newer],
        }
    }

    /// The pytest program of this environment.
    fn pytest(self, steps: &mut Steps) -> Option<PathBuf> {
        let torch = target().join("torch/bin/python");
        match self {
            Self::Older => python::pytest(steps, "1.26.0", "ci/clients/requirements-1.26.txt"),
            Self::Emulators => python::pytest(steps, "emulators", "ci/clients/requirements-emulators.txt"),
            Self::Hub => python::pytest_on(
                steps,
                torch.exists().then_some(&torch),
                "hub",
                "ci/clients/requirements-hub.txt",
            ),
            Self::Training if torch.exists() => {
                python::pytest_on(steps, Some(&torch), "training", "ci/clients/requirements-training.txt")
            }
            // Without the PyTorch of `.ci/run`, the tests of training run as far as the usual libraries go.
            Self::Newer | Self::Training => python::pytest(steps, "2.0.0", "ci/clients/requirements-2.0.txt"),
        }
    }

    /// The paths of the suites that run in this environment.
    fn suites(self) -> Vec<String> {
        let files = std::fs::read_dir(root().join("ci/clients")).expect("the tree has the suites");
        let names = files.flatten().map(|file| file.file_name().to_string_lossy().into_owned());
        let mut suites: Vec<_> = names
            .filter(|name| {
                name.starts_with("test_") && name.ends_with(".py") && Self::of(name).contains(&self)
            })
            .map(|name| format!("ci/clients/{name}"))
            .collect();
        suites.sort();
        suites
    }

    fn run(self, steps: &mut Steps, shards: &str, suites: &[String], arguments: &[String]) {
        let Some(pytest) = self.pytest(steps) else { return };
        let mut command = program(&pytest, &[]);
        command.args(suites).args(arguments);
        command.env("WEIR_BIN", Build::asked().binary("weir")).env("WEIR_SHARDS", shards);
        command.envs(steps.collected.is_some().then_some(("WEIR_SHORT", "1")));
        let what = if let [suite] = suites { suite } else { "ci/clients" };
        steps.test(&format!("{what} in the environment {self:?}, {shards} shards"), command);
    }
}

/// Builds the programs that the suites start.
pub(crate) fn build(steps: &mut Steps) {
    Build::asked().make(steps, &["weir", "weir-faultdisk"]);
}

/// Creates the environments.
pub(crate) fn install(steps: &mut Steps) {
    Environment::USUAL.into_iter().for_each(|environment| drop(environment.pytest(steps)));
}

/// Runs all suites against nodes with `shards` shards.
pub(crate) fn run(steps: &mut Steps, shards: &str, arguments: &[String]) {
    for environment in Environment::USUAL {
        environment.run(steps, shards, &environment.suites(), arguments);
    }
}

/// Runs the tests that take minutes or gigabytes.
pub(crate) fn big(steps: &mut Steps) {
    for environment in [Environment::Newer, Environment::Older, Environment::Hub, Environment::Emulators] {
        environment.run(steps, "1", &environment.suites(), &["-m".into(), "big".into()]);
    }
}

/// Runs each suite once, as a part of `cargo xtask test`. Nodes with several shards have more ways to fail.
pub(crate) fn short(steps: &mut Steps) {
    for environment in Environment::USUAL {
        let shards = if environment == Environment::Older { "1" } else { "4" };
        environment.suites().into_iter().for_each(|suite| environment.run(steps, shards, &[suite], &[]));
    }
}

/// Runs one test of the suites by its name.
pub(crate) fn one(steps: &mut Steps, test: &str, arguments: &[&str]) {
    let Some(pytest) = Environment::Newer.pytest(steps) else { return };
    let mut command = program(&pytest, &[&format!("ci/clients/{test}"), "-s"]);
    command.args(arguments).env("WEIR_BIN", Build::asked().binary("weir"));
    steps.command(test, command);
}
