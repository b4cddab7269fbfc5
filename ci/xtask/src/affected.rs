//! Chooses the tests of `cargo xtask quick` from the files that have changed.
//!
//! The tests of a changed crate, suite or tool all run. The change can also affect the tests of everything that uses
//! it, and those are most tests of the tree. The shortest of them run, as many as fit into a budget.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crate::steps::{program, root};
use crate::tidy;
use crate::weights::Weights;

/// The processor time, by the recorded weights, for tests of code that uses the changed code.
const BUDGET: Duration = Duration::from_secs(200);
/// These affected tests come before the shorter ones: the simulation, and a real client with every S3 call.
const FIRST: [&str; 2] = ["ci/sim:", "ci/clients/test_boto3.py"];
/// The crate of the program that all suites outside the crates run.
const PROGRAM: &str = "tools/weir";
/// The beginnings of the suites that import the Python package.
const PACKAGE_USERS: [&str; 3] =
    ["ci/clients/test_reverse_proxy", "ci/clients/test_python_", "ci/clients/test_training_guide"];

/// The changed files, and the crates that they can affect.
#[derive(Debug)]
pub(crate) struct Change {
    since: String,
    files: Vec<String>,
    /// The directories of all crates.
    crates: BTreeSet<String>,
    affected: BTreeSet<String>,
}

impl Change {
    /// The change of the work tree since a commit. By default that is the last commit that the upstream branch has
    /// too, or else the last commit.
    pub(crate) fn since(commit: Option<&str>) -> Result<Self, String> {
        let upstream =
            || git(&["merge-base", "HEAD", "@{upstream}"]).ok()?.pop().map(|id| id.trim().to_owned());
        let since = commit.map(str::to_owned).or_else(upstream).unwrap_or_else(|| "HEAD".into());
        let mut files = git(&["diff", "--name-only", "--no-renames", "-z", &since, "--"])?;
        files.extend(git(&["ls-files", "--others", "--exclude-standard", "-z"])?);
        Ok(Self::of(since, files, &uses()?))
    }

    /// `uses` has the directory of each crate, with those of the crates that it uses.
    fn of(since: String, files: Vec<String>, uses: &BTreeMap<String, Vec<String>>) -> Self {
        let crates: BTreeSet<String> = uses.keys().cloned().collect();
        let mut affected = BTreeSet::new();
        for file in files.iter().filter(|file| !file.ends_with(".md")) {
            match crates.iter().find(|dir| is_below(file, dir)) {
                Some(dir) => affected.extend([dir.clone()]),
                None if is_below(file, "ci/clients") && file.contains("/test_") => {}
                None if is_below(file, "ci/clients") || is_below(file, "docs") => {
                    affected.extend([PROGRAM.into()])
                }
                // The manifest of the workspace, the toolchain, and whatever else all crates share.
                None => affected.extend(crates.iter().cloned()),
            }
        }
        let is_new_user = |affected: &BTreeSet<String>, dir: &String| {
            !affected.contains(dir) && uses[dir].iter().any(|used| affected.contains(used))
        };
        while let Some(user) = crates.iter().find(|dir| is_new_user(&affected, dir)) {
            affected.insert(user.clone());
        }
        Self { since, files, crates, affected }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Divides the affected tests into those to run, and those for which the budget is too small.
    pub(crate) fn choose<T>(
        &self,
        tests: Vec<T>,
        name: fn(&T) -> &String,
        weights: &Weights,
    ) -> (Vec<T>, Vec<T>) {
        let (mut chosen, mut others): (Vec<T>, Vec<T>) =
            tests.into_iter().partition(|test| self.is_own(name(test)));
        others.retain(|test| self.can_affect(name(test)));
        let cost = |test: &T| weights.of(name(test)).reserved();
        let is_first = |test: &T| FIRST.iter().any(|first| name(test).starts_with(first));
        others.sort_by_key(|test| (!is_first(test), cost(test)));
        let mut spent = Duration::ZERO;
        let fitting = others.iter().take_while(|test| {
            spent += cost(test);
            is_first(test) || spent <= BUDGET
        });
        let long = others.split_off(fitting.count());
        chosen.extend(others);
        (chosen, long)
    }

    /// Whether the test belongs to a changed file.
    fn is_own(&self, test: &str) -> bool {
        let place = place_of(test);
        self.files.iter().any(|file| {
            match file.strip_prefix(place).and_then(|rest| rest.strip_prefix("/tests/")) {
                _ if file.ends_with(".md") => reads_the_manual(test),
                // A changed test file or directory selects its own module, and a changed rig selects none.
                Some(below) if place == PROGRAM => {
                    below.split(['/', '.']).next().is_some_and(|name| test.contains(&format!(" {name}::")))
                }
                _ => is_below(file, place),
            }
        })
    }

    fn can_affect(&self, test: &str) -> bool {
        let place = place_of(test);
        let runs_program = !self.crates.contains(place) || place == "tools/chaos";
        let imports_package = PACKAGE_USERS.iter().any(|start| place.starts_with(start));
        self.affected.contains(place)
            || imports_package && self.affected.contains("tools/python")
            || runs_program && self.affected.contains(PROGRAM)
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (since, count) = (&self.since, self.files.len());
        let crates = Vec::from_iter(self.affected.iter().map(String::as_str)).join(", ");
        match count {
            0 => write!(f, "no file has changed since {since:.8}: name an earlier commit with --since"),
            _ => {
                write!(f, "changed files since {since:.8}: {count}. Crates that they can affect: [{crates}]")
            }
        }
    }
}

/// The file or directory with which the name of a test begins.
fn place_of(test: &str) -> &str {
    test.split([':', ' ']).next().unwrap_or(test)
}

fn reads_the_manual(test: &str) -> bool {
    let suite = crate::links::read(place_of(test));
    let is_documented =
        test.contains("documented") || test.starts_with("net/ais:") || test.starts_with("engine/cluster:");
    is_documented || ["guide", "docs/", "README"].iter().any(|text| suite.contains(text))
}

fn is_below(file: &str, place: &str) -> bool {
    std::path::Path::new(file).starts_with(place)
}

/// The parts of git's output between zero bytes.
fn git(arguments: &[&str]) -> Result<Vec<String>, String> {
    let output = program("git", arguments).output().map_err(|e| format!("cannot run git: {e}"))?;
    if !output.status.success() {
        return Err(format!(
            "git {}: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr).trim()
        ));
    }
    Ok(String::from_utf8_lossy(&output.stdout).split_terminator('\0').map(str::to_owned).collect())
}

/// The directory of each crate, with those of the crates that it or its tests use.
fn uses() -> Result<BTreeMap<String, Vec<String>>, String> {
    let members = tidy::Members::read(&root())?;
    let used = |manifest: &toml::Table| {
        let tables = ["dependencies", "dev-dependencies"].map(|kind| manifest.get(kind)?.as_table());
        let names = tables.into_iter().flatten().flat_map(toml::Table::keys);
        names.filter_map(|name| members.dirs.get(name).cloned()).collect()
    };
    Ok(members.manifests.iter().map(|(dir, manifest)| (dir.clone(), used(manifest))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TESTS: [&str; 8] = [
        "engine/store: all",
        "datapath/shard: weir_shard a",
        "tools/weir: all relay::short",
        "tools/weir: all rebalance::long",
        "tools/weir: all documented::keys",
        "ci/sim: weir_sim",
        "ci/clients/test_boto3.py in one environment",
        "ci/clients/test_sync.py in one environment",
    ];

    #[track_caller]
    fn check(file: &str, chosen: &[usize], left_out: &[usize]) {
        let weights = Weights::parse(&format!("900 900 {}\n50 50 {}\n", TESTS[3], TESTS[6]));
        let change = Change::of(String::new(), vec![file.into()], &uses().unwrap());
        let (first, second) = change.choose(TESTS.map(String::from).into(), |name| name, &weights);
        let numbers = |names: Vec<String>| {
            (0..TESTS.len()).filter(|n| names.iter().any(|name| name == TESTS[*n])).collect::<Vec<_>>()
        };
        assert_eq!((numbers(first), numbers(second)), (chosen.to_vec(), left_out.to_vec()), "{file}");
    }

    #[test]
    fn a_change_reaches_the_crates_that_use_it() {
        check("datapath/shard/src/lib.rs", &[1, 2, 4, 6, 7], &[3]);
        check("engine/store/src/lib.rs", &[0, 1, 2, 4, 5, 6, 7], &[3]);
        check("Cargo.lock", &[0, 1, 2, 4, 5, 6, 7], &[3]);
        check("ci/sim/src/lib.rs", &[5], &[]);
    }

    #[test]
    fn a_changed_test_runs_however_long_it_is() {
        check("tools/weir/tests/rebalance/lost.rs", &[2, 3, 4, 6, 7], &[]);
        check("tools/weir/tests/nodes/mod.rs", &[2, 4, 6, 7], &[3]);
        check("ci/clients/test_sync.py", &[7], &[]);
        check("docs/reference/api.md", &[4], &[]);
    }
}
