//! The one binary: `weir serve` and `weir playground` run a node, every other command is a client of one.
//!
//! Each command is one file in `commands/`: its flags, its calls of `weir_client`, and its output.

mod account;
mod cli;
mod commands;
mod complete;
mod csi;
mod error;
mod help;
mod init;
mod interrupt;
mod kernel;
mod kubernetes;
mod logging;
mod mount;
mod node;
mod output;
mod playground;
mod profile;
mod progress;
mod run;
mod serve;
mod server;
mod systemd;
mod template;
mod uri;
mod usage;

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    weir_node::restrict_name_services();
    let cli = match usage::read(mount::fstab::arguments(std::env::args_os().collect())) {
        Ok(cli) => cli,
        Err(status) => return status,
    };
    let json = cli.common.json;
    match cli::run(cli) {
        Ok(()) => ExitCode::SUCCESS,
        // The reader of our output has seen enough (`weir ls | head`).
        Err(error::ToolError::Output(e)) if e.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            output::failure(&error, json);
            ExitCode::from(error.exit_status())
        }
    }
}
