//! `credential_process`: a command that prints a credential (AWS SDKs reference, "Process credential provider").
//!
//! aws-config's provider is not used. It needs a shell, lets the command read the standard input, leaves a command that
//! hangs running, and puts the command's messages into an error that S3 clients would see.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;

use super::limits::ANSWER_BYTES_MAX;
use super::{Keys, answer};

/// Time between two checks whether a process has exited, after it has closed its output.
const END_PAUSE: Duration = Duration::from_millis(5);

/// Runs the command without a shell, and reads its output. Its messages go to the node's own standard error. The
/// caller limits the time; the process is killed if this future is dropped.
pub(super) async fn run(command: &str) -> Result<Keys, String> {
    let words = shlex::split(command).ok_or("a command with an open quote, or a backslash at its end")?;
    let [program, arguments @ ..] = words.as_slice() else { return Err("an empty command".into()) };
    let child = Command::new(program).args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut running = Running(child.map_err(|error| format!("{program}: {error}"))?);
    let output = running.0.stdout.take().ok_or("a process without output")?;
    let output = pipe::Receiver::from_owned_fd(output.into()).map_err(|error| error.to_string())?;
    let mut json = Vec::new();
    let read = output.take(ANSWER_BYTES_MAX as u64).read_to_end(&mut json).await;
    read.map_err(|error| format!("{program}: {error}"))?;
    let status = loop {
        match running.0.try_wait().map_err(|error| error.to_string())? {
            Some(status) => break status,
            None => tokio::time::sleep(END_PAUSE).await,
        }
    };
    if !status.success() {
        return Err(format!("{program} ended with {status}; its own message is in the node's log"));
    }
    answer::read(&json).map_err(|got| format!("{program} printed {got}"))
}

/// A process that does not outlive this value.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // Both fail if the process has ended and was waited for.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
