//! `--prefetch`: a process beside the program that does the work of `weir prefetch`, and prints only its failure.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{self, Stdio};

use nix::sys::prctl::set_name;
use nix::sys::signal::Signal;
use weir_client::{Client, Options, Profile, Sources};

use super::{HELPER_NAME, own_process, program, say};
use crate::commands::{Context, prefetch};
use crate::error::ToolError;
use crate::output::Output;
use crate::uri::Uri;

/// A cache that restarts has forgotten its jobs.
const TRIES_MAX: usize = 3;

/// The keeper reaps the process.
pub(super) fn start(endpoint: &str, uri: &str) -> io::Result<()> {
    let mut command = own_process("prefetch")?;
    command.args([&process::id().to_string(), endpoint, uri]).process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().map(drop)
}

pub(super) fn run(keeper: i32, endpoint: &str, uri: Uri) -> Result<(), ToolError> {
    _ = set_name(HELPER_NAME);
    program::follow(keeper, Signal::SIGKILL);
    let profile = Profile::find(Sources { endpoint: Some(endpoint.into()), ..Sources::default() })?;
    let context = Context {
        client: Client::of(profile, Options::command()),
        output: Output { json: false },
        progress: false,
    };
    for tries in 1..=TRIES_MAX {
        match prefetch::all_of(&context, uri.clone()) {
            Err(error) if tries == TRIES_MAX || matches!(error, ToolError::Job { .. }) => {
                say(&format!("warning: cannot prefetch {uri}: {error}"))
            }
            Err(_) => continue,
            Ok(()) => {}
        }
        break;
    }
    Ok(())
}
