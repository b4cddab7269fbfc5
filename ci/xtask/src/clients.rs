//! Runs the test suites of real clients against a real node, each in the Python environment that has its libraries.

use crate::python;
use crate::steps::{Build, Steps, program, root, target};
use crate::tiers::Tier;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The Python environments. Their libraries do not fit into one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Environment {
    /// The `aistore` SDK 2.3, boto3, aws and the other usual clients.
    Newer,
    /// The `aistore` SDK 1.26, with its libraries for transformers.
    Older,
    /// PyTorch, TensorFlow, and the readers of datasets.
    Training,
    /// The clients of the Hugging Face hub.
    Hub,
    /// Microsoft's SDK, for the tests against the emulators of clouds.
    Emulators,
    /// Lightning and Orbax, which save checkpoints.
    Savers,
    /// Hugging Face's Trainer, TensorBoard and the other libraries of a job on a mount.
    Jobs,
    /// MLflow and Label Studio.
    Platforms,
    /// `datasets`, litdata, DVC and the other large clients of `weir run`.
    Data,
}

impl Environment {
    /// The environments with tests that are not marked `big`.
    const USUAL: [Self; 5] = [Self::Newer, Self::Older, Self::Training, Self::Hub, Self::Jobs];

    /// Those of them that have a suite in these tiers.
    fn of_tiers(tiers: &[Tier]) -> impl Iterator<Item = Self> {
        let is_needed = |one: &Self| one.suites().iter().any(|suite| tiers.contains(&Tier::of_suite(suite)));
        Self::USUAL.into_iter().filter(is_needed)
    }

    /// The environments in which a suite runs.
    fn of(suite: &str) -> &'static [Self] {
        match suite {
            "test_aistore.py" | "test_aistore_remote.py" => &[Self::Newer, Self::Older],
            "test_etl.py" | "test_etl_guide.py" | "test_etl_long.py" => &[Self::Older],
            "test_training_guide.py"
            | "test_checkpoint_guide.py"
            | "test_range_readers.py"
            | "test_redirect_clients.py"
            | "test_run_programs.py"
            | "test_programs_beside_writers.py" => &[Self::Training],
            "test_hub.py" | "test_hub_programs.py" | "test_serving_guide.py" | "test_mount_programs.py" => {
                &[Self::Hub]
            }
            "test_cloud_emulators.py" => &[Self::Emulators],
            "test_mount_savers.py" | "test_write_back_savers.py" | "test_python_lightning.py" => {
                &[Self::Savers]
            }
            "test_mount_jobs.py"
            | "test_python_torch.py"
            | "test_python_trainer.py"
            | "test_python_libraries.py" => &[Self::Jobs],
            "test_run_clients.py" => &[Self::Training, Self::Data],
            "test_platforms.py" => &[Self::Platforms],
            _ => &[Self::Newer],
        }
    }

    /// The pytest program of this environment.
    fn pytest(self, steps: &mut Steps) -> Option<PathBuf> {
        let torch = target().join("torch/bin/python");
        match self {
            Self::Older => python::pytest(steps, "1.26.0", "ci/clients/requirements-1.26.txt"),
            Self::Emulators => python::pytest(steps, "emulators", "ci/clients/requirements-emulators.txt"),
            Self::Platforms => python::pytest(steps, "platforms", "ci/clients/requirements-platforms.txt"),
            Self::Hub => python::pytest_on(
                steps,
                torch.exists().then_some(&torch),
                "hub",
                "ci/clients/requirements-hub.txt",
            ),
            Self::Savers => python::pytest_on(
                steps,
                torch.exists().then_some(&torch),
                "savers",
                "ci/clients/requirements-savers.txt",
            ),
            Self::Data => python::pytest_on(
                steps,
                torch.exists().then_some(&torch),
                "data",
                "ci/clients/requirements-data.txt",
            ),
            Self::Jobs if torch.exists() => {
                python::pytest_on(steps, Some(&torch), "jobs", "ci/clients/requirements-jobs.txt")
            }
            Self::Training if torch.exists() => {
                python::pytest_on(steps, Some(&torch), "training", "ci/clients/requirements-training.txt")
            }
            // Without the PyTorch of `ci/install.sh`, the tests of training run as far as the usual libraries go.
            Self::Newer | Self::Training | Self::Jobs => {
                python::pytest(steps, "2", "ci/clients/requirements-2.txt")
            }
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

    /// Runs each suite in a process of its own. `form` adds the arguments and variables that `suffix` names.
    fn run_each(self, steps: &mut Steps, shards: &str, suffix: &str, form: fn(&mut Command) -> &mut Command) {
        let Some(pytest) = self.pytest(steps) else { return };
        for suite in self.suites() {
            let mut command = command(&pytest, shards);
            form(command.arg(&suite));
            steps.test(&format!("{suite} in the environment {self:?}, {shards} shards{suffix}"), command);
        }
    }
}

/// The pytest program of the environment with boto3 and `aws`.
pub(crate) fn usual_pytest(steps: &mut Steps) -> Option<PathBuf> {
    Environment::Newer.pytest(steps)
}

fn command(pytest: &Path, shards: &str) -> Command {
    let mut command = program(pytest, &[]);
    command.env("WEIR_BIN", Build::tested_binary()).env("WEIR_SHARDS", shards);
    command.env("PYTHONPATH", python::package());
    command
}

/// Builds the programs that the suites start, and the package that they import.
pub(crate) fn build(steps: &mut Steps) {
    Build::asked().make(steps, &["weir", "weir-faultdisk"]);
    if let Some(pytest) = usual_pytest(steps) {
        python::install_package(steps, &pytest);
    }
}

/// Creates the environments.
pub(crate) fn install(steps: &mut Steps, tiers: &[Tier]) {
    Environment::of_tiers(tiers).for_each(|environment| drop(environment.pytest(steps)));
}

/// Runs all suites against nodes with `shards` shards.
pub(crate) fn run(steps: &mut Steps, shards: &str, arguments: &[String]) {
    for environment in Environment::USUAL {
        let Some(pytest) = environment.pytest(steps) else { continue };
        let mut command = command(&pytest, shards);
        command.args(environment.suites()).args(arguments);
        steps.command(&format!("ci/clients in the environment {environment:?}, {shards} shards"), command);
    }
}

/// Runs the suites in full on one and on four shards, and the tests that take minutes or gigabytes.
pub(crate) fn long(steps: &mut Steps) {
    build(steps);
    for (environment, shards) in Environment::USUAL.into_iter().flat_map(|usual| [(usual, "1"), (usual, "4")])
    {
        environment.run_each(steps, shards, "", |command| command);
    }
    for environment in [
        Environment::Newer,
        Environment::Older,
        Environment::Hub,
        Environment::Emulators,
        Environment::Savers,
        Environment::Jobs,
        Environment::Platforms,
        Environment::Data,
    ] {
        environment.run_each(steps, "1", ", big", |command| command.args(["-m", "big"]));
    }
}

/// Runs each suite once, as a part of `cargo xtask test`. Nodes with several shards have more ways to fail.
pub(crate) fn short(steps: &mut Steps, tiers: &[Tier]) {
    build(steps);
    for environment in Environment::of_tiers(tiers) {
        let shards = if environment == Environment::Older { "1" } else { "2" };
        environment.run_each(steps, shards, "", |command| command.env("WEIR_SHORT", "1"));
    }
}

/// Runs one test of the suites by its name.
pub(crate) fn one(steps: &mut Steps, test: &str, arguments: &[&str]) {
    let Some(pytest) = Environment::Newer.pytest(steps) else { return };
    let mut command = program(&pytest, &[&format!("ci/clients/{test}"), "-s"]);
    command.args(arguments).env("WEIR_BIN", Build::tested_binary());
    steps.command(test, command);
}
