//! `cargo xtask package`: installable packages from this tree, without tools of a distribution and without a container
//! engine. All of them have the same program: statically linked, so that it runs on every Linux that is new enough.

mod archive;
mod check;
mod deb;
mod files;
mod helm;
mod image;
mod licences;
mod notices;
mod release;
mod wheel;

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::Compression;

pub(crate) use check::{REQUIREMENTS, check, check_image};

use crate::flags::value;
use crate::steps::{Build, Steps, cargo, host, root, say, target};

/// Files beside the manual.
const DEPLOY: [&str; 2] = ["grafana.json", "alerts.yml"];

/// The parts that several packages have.
struct Parts {
    version: String,
    /// The CPU architecture as the kernel names it, and as Debian names it. OCI uses Debian's name.
    machine: &'static str,
    debian: &'static str,
    binary: Vec<u8>,
    /// Whether the program needs no C library of the host.
    is_static: bool,
    /// Paths of the shared libraries that the program needs, including the dynamic loader.
    libraries: Vec<PathBuf>,
    /// The content of [`notices::FILE`].
    notices: String,
    /// Completion scripts by shell.
    completions: Vec<(&'static str, Vec<u8>)>,
    out: PathBuf,
    level: Compression,
}

/// Writes a package, and returns its path.
type Make = dyn Fn(&Parts) -> Result<PathBuf, String>;

/// Makes one part of a release. `arguments` follow the word `package`.
pub(crate) fn run(steps: &mut Steps, arguments: &[String]) {
    let out = value(arguments, "--out").map_or_else(|| target().join("package"), PathBuf::from);
    let kind = arguments.first().map(String::as_str).unwrap_or_default();
    let is_trial = arguments.iter().any(|argument| argument == "--fast");
    let errors = match kind {
        "tag" => Vec::from_iter(release::check_tag(value(arguments, "tag").unwrap_or_default()).err()),
        "notes" => report(release::notes(value(arguments, "--tree"), &out)),
        "checksums" => report(release::checksums(&out)),
        "helm" => report(version().and_then(|version| helm::make(&version, &out))),
        "wheel" => return wheel::make(steps, &std::path::absolute(&out).unwrap_or(out), is_trial),
        _ => return pack_program(steps, kind, arguments, out, is_trial),
    };
    steps.function(kind, || errors);
}

/// Makes a package that has the `weir` binary.
fn pack_program(steps: &mut Steps, kind: &str, arguments: &[String], out: PathBuf, is_trial: bool) {
    let make: Box<Make> = match kind {
        "archive" => Box::new(archive::make),
        "deb" => Box::new(deb::make),
        "image" => {
            // A trial uses the program that was built for the tests.
            let built = Some(Build::Debug.binary(image::VOLUME)).filter(|path| is_trial && path.exists());
            let Some(volume) = built.or_else(|| build(steps, image::VOLUME)) else { return };
            Box::new(move |parts: &Parts| image::make(parts, &volume))
        }
        _ => {
            let what =
                format!("{kind:?}: expected archive, deb, image, helm, wheel, tag, notes or checksums");
            steps.function("package", || report(Err(what)));
            return;
        }
    };
    let Some(binary) = binary(steps, arguments) else { return };
    let level = if is_trial { Compression::fast() } else { Compression::best() };
    steps.function(kind, || report(parts(&binary, out, level).and_then(|parts| make(&parts))));
}

/// The `weir` binary that goes into the packages. It is built unless `--binary` names one.
pub(crate) fn binary(steps: &mut Steps, arguments: &[String]) -> Option<PathBuf> {
    value(arguments, "--binary").map(PathBuf::from).or_else(|| build(steps, "weir"))
}

fn report(made: Result<PathBuf, String>) -> Vec<String> {
    match made {
        Ok(path) => {
            say(&format!("{}", path.display()));
            Vec::new()
        }
        Err(error) => vec![error],
    }
}

/// Builds a program for release. With a `--target`, cargo links only the program statically, and not the macros that
/// run while it compiles.
fn build(steps: &mut Steps, name: &str) -> Option<PathBuf> {
    let host = host();
    let mut command =
        cargo(&["build", "--profile=dist", "--locked", "--package", name, "--bin", name, "--target", &host]);
    let variable = format!("CARGO_TARGET_{}_RUSTFLAGS", host.to_uppercase().replace('-', "_"));
    command.env(variable, "-Ctarget-feature=+crt-static").env("CARGO_PROFILE_DIST_STRIP", "debuginfo");
    steps.command(&format!("static {name}"), command).then(|| target().join(host).join("dist").join(name))
}

fn version() -> Result<String, String> {
    let manifest = text("Cargo.toml")?.parse::<toml::Table>().map_err(|e| format!("Cargo.toml: {e}"))?;
    let package = manifest.get("workspace").and_then(|workspace| workspace.get("package"));
    let version = package.and_then(|package| package.get("version")?.as_str());
    version.map(str::to_owned).ok_or_else(|| "Cargo.toml: expected workspace.package.version".into())
}

fn parts(binary: &Path, out: PathBuf, level: Compression) -> Result<Parts, String> {
    let bytes = std::fs::read(binary).map_err(|e| format!("{}: {e}", binary.display()))?;
    // The field `e_machine` of the ELF header.
    let (machine, debian) = match bytes.get(18..20) {
        Some([62, 0]) => ("x86_64", "amd64"),
        Some([183, 0]) => ("aarch64", "arm64"),
        _ => return Err(format!("{}: expected a program for x86_64 or aarch64", binary.display())),
    };
    let is_static = is_static(&bytes);
    let libraries = if is_static { Vec::new() } else { libraries(binary)? };
    if !is_static {
        say(&format!(
            "{} is linked to the C library of this machine: the package needs one that is as new",
            binary.display()
        ));
    }
    let mut completions = Vec::new();
    for shell in ["bash", "zsh", "fish"] {
        completions.push((shell, completion(binary, machine, shell)?));
    }
    Ok(Parts {
        version: version()?,
        machine,
        debian,
        binary: bytes,
        is_static,
        libraries,
        notices: notices::of("weir", is_static)?,
        completions,
        out,
        level,
    })
}

/// A completion script runs the program under its `argv[0]`, so this sets that to `weir`.
fn completion(binary: &Path, machine: &str, shell: &str) -> Result<Vec<u8>, String> {
    let mut command = Command::new(binary);
    if machine != std::env::consts::ARCH {
        command = Command::new(format!("qemu-{machine}"));
        command.args(["-0", "weir"]).arg(binary);
    }
    match command.arg0("weir").args(["completion", shell]).output() {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => {
            Err(format!("{command:?}: {}: {}", output.status, String::from_utf8_lossy(&output.stderr)))
        }
        Err(error) => Err(format!("{command:?}: {error}")),
    }
}

/// Whether an ELF program needs no loader: it has no segment of type PT_INTERP.
fn is_static(elf: &[u8]) -> bool {
    const INTERPRETER: u64 = 3;
    let number = |at: usize, bytes: usize| -> Option<u64> {
        let field = elf.get(at..at.checked_add(bytes)?)?;
        Some(field.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    };
    // These offsets are for 64-bit little-endian ELF. Packages are made only for such machines.
    let (Some(table), Some(size), Some(count)) = (number(32, 8), number(54, 2), number(56, 2)) else {
        return false;
    };
    let kind = |i: u64| number(usize::try_from(table + i * size).ok()?, 4);
    elf.starts_with(b"\x7fELF\x02\x01") && (0..count).all(|i| kind(i).is_some_and(|kind| kind != INTERPRETER))
}

/// The libraries of a program, as `ldd` prints them: `libc.so.6 => /lib/libc.so.6 (0x7f...)`, or a path alone.
fn libraries(binary: &Path) -> Result<Vec<PathBuf>, String> {
    let output = Command::new("ldd").arg(binary).output().map_err(|e| format!("ldd: {e}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let paths = text.lines().filter_map(|line| line.split_whitespace().find(|word| word.starts_with('/')));
    let paths: Vec<PathBuf> = paths.map(PathBuf::from).collect();
    if paths.is_empty() {
        Err(format!("{}: ldd names no library: {text}", binary.display()))
    } else {
        Ok(paths)
    }
}

/// The pages and examples of the manual, with their paths below `docs/`.
fn manual() -> Result<Vec<(String, Vec<u8>)>, String> {
    let pages = files::below("docs")?.into_iter().filter(|path| {
        path.ends_with(".md") || path.starts_with("examples/") && !path.contains("__pycache__")
    });
    pages.map(|path| bytes(&format!("docs/{path}")).map(|content| (path, content))).collect()
}

/// The file in which Debian looks for a package's licences.
fn copyright() -> Result<Vec<u8>, String> {
    Ok(format!(
        "{}\nThe licences of the libraries in the program are in {}.\n",
        text("LICENSE")?,
        notices::FILE
    )
    .into())
}

fn bytes(path: &str) -> Result<Vec<u8>, String> {
    std::fs::read(root().join(path)).map_err(|e| format!("{path}: {e}"))
}

fn text(path: &str) -> Result<String, String> {
    String::from_utf8(bytes(path)?).map_err(|e| format!("{path}: {e}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_with_a_loader_are_recognised() {
        let elf = |kinds: &[u8]| {
            let mut elf = b"\x7fELF\x02\x01".to_vec();
            elf.resize(64, 0);
            (elf[32], elf[54], elf[56]) = (64, 56, kinds.len() as u8);
            for kind in kinds {
                elf.push(*kind);
                elf.resize(elf.len() + 55, 0);
            }
            elf
        };
        assert!(is_static(&elf(&[1, 1, 2])));
        assert!(!is_static(&elf(&[1, 3])));
        assert!(!is_static(&elf(&[1])[..66]) && !is_static(b"#!/bin/sh"));
        // This test needs a loader.
        assert!(!is_static(&std::fs::read(std::env::current_exe().unwrap()).unwrap()));
    }
}
