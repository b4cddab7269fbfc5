//! Runs a program for each object: the object on standard input, the result on standard output. Exit status 0 means
//! that the result is complete. Otherwise the last bytes of standard error become the error message. The program starts
//! in an empty directory of its own, unless a working directory is set for its image.

use std::io::{self, BufWriter, Read, Write};
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};

use nix::sys::signal::{Signal, killpg};
use rustix::io::ioctl_fionbio;
use rustix::process::{PidfdFlags, pidfd_open};

use super::object::Object;
use super::pump::{Output, Pump};
use super::scratch::Scratch;
use super::{Children, READY, accept_forever, command_of, report};
use crate::frames::{Frame, write_failure, write_frame};
use crate::launch::{Launch, Program, TMP_DIR};

/// Results up to this size are held back until the program has ended. The node then learns their length in advance, and
/// gets only the error if the program fails.
const HELD_BYTES_MAX: usize = 64 << 10;

pub(super) fn serve(launch: &Launch, listener: &UnixListener, children: &Children) -> String {
    if let Program::Wasm { compile, .. } = &launch.program
        && let Err(why) = compiled(launch, compile, children)
    {
        return format!("its program cannot be compiled: {why}");
    }
    report(READY);
    accept_forever(listener, launch.workers, |node| object(launch, &node, children));
    "its socket is closed".into()
}

/// Compiles a program before the first object arrives, because compiling may exceed the time limit for one object.
fn compiled(launch: &Launch, words: &[String], children: &Children) -> Result<(), String> {
    let mut command = command_of(launch, words);
    // Discard the compiler's standard output: this process reports to the node there. Standard error goes to the log.
    command.stdin(Stdio::null()).stdout(Stdio::null());
    let (_, id) = children.spawn(&mut command).map_err(|error| format!("{}: {error}", words.join(" ")))?;
    let ended = children.wait(id);
    if ended.is_success() { Ok(()) } else { Err(ended.to_string()) }
}

/// The command line for one object. A WebAssembly runtime gets `variables` as `--env` options.
fn words(program: &Program, variables: &[(&str, &str)]) -> Vec<String> {
    match program {
        Program::Workers(words) | Program::Stdio(words) | Program::Server { command: words, .. } => {
            words.clone()
        }
        Program::Wasm { run, args, .. } => {
            // Some runtimes refuse a variable without a value.
            let told = variables.iter().filter(|(_, value)| !value.is_empty());
            let told = told.flat_map(|(name, value)| ["--env".into(), format!("{name}={value}")]);
            run.iter().cloned().chain(told).chain(args.iter().cloned()).collect()
        }
    }
}

fn object(launch: &Launch, node: &UnixStream, children: &Children) -> io::Result<()> {
    let (order, object) = Object::ordered(node)?;
    let mut output = BufWriter::with_capacity(2 * HELD_BYTES_MAX, node);
    let (bucket, name) = order.names();
    let variables = [("WEIR_BUCKET", bucket), ("WEIR_OBJECT", name), ("WEIR_ETL_ARGS", &order.args)];
    let (words, scratch) = (words(&launch.program, &variables), Scratch::new()?);
    let mut command = command_of(launch, &words);
    command.envs(variables).env("TMPDIR", scratch.path());
    if launch.dir == Path::new(TMP_DIR) {
        command.current_dir(scratch.path());
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let (mut child, id) = match children.spawn(&mut command) {
        Ok(started) => started,
        Err(error) => {
            write_failure(&mut output, &format!("{}: {error}", words.join(" ")))?;
            return output.flush();
        }
    };
    let passed = connect(&mut child, object, node).and_then(|mut program| {
        let held = pass(&mut program, &mut output)?;
        // A program may close its output and keep running, so wait for its end. `pidfd_open` fails if the program has
        // ended already.
        if let Ok(process) = pidfd_open(rustix::process::Pid::from_child(&child), PidfdFlags::empty()) {
            program.pump.until_readable(process.as_fd())?;
        }
        Ok((held, program.pump.complaint()))
    });
    // Its processes may all have ended.
    let _ = killpg(id, Signal::SIGKILL);
    if passed.is_err() {
        children.forget(id);
    }
    let (held, complaint) = passed?;
    match (children.wait(id), held) {
        (ended, _) if !ended.is_success() => write_failure(&mut output, &format!("{complaint}\n{ended}"))?,
        (_, held) => {
            if let Some(held) = held {
                write_frame(&mut output, Frame::Size, &(held.len() as u64).to_le_bytes())?;
                write_frame(&mut output, Frame::Data, &held)?;
            }
            write_frame(&mut output, Frame::End, &[])?;
        }
    }
    output.flush()
}

/// Connects the object to a program's input.
fn connect<'n>(
    child: &mut Child,
    mut object: Object,
    node: &'n UnixStream,
) -> io::Result<Output<'n, ChildStdout>> {
    let (Some(stdin), Some(from), Some(stderr)) =
        (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(io::Error::other("a program without pipes"));
    };
    ioctl_fionbio(&stdin, true).and_then(|()| ioctl_fionbio(&stderr, true))?;
    let mut begun = Vec::new();
    object.take_begun(&mut begun)?;
    Ok(Output { pump: Pump::new(node, stdin.into(), begun, Some(object)).logging(stderr), from })
}

/// Sends the program's output to the node. A short output is returned instead.
fn pass(program: &mut impl Read, node: &mut impl Write) -> io::Result<Option<Vec<u8>>> {
    let mut piece = Vec::with_capacity(HELD_BYTES_MAX + 1);
    let mut n = program.take(HELD_BYTES_MAX as u64 + 1).read_to_end(&mut piece)?;
    if n <= HELD_BYTES_MAX {
        return Ok(Some(piece));
    }
    while n > 0 {
        write_frame(node, Frame::Data, &piece[..n]).and_then(|()| node.flush())?;
        n = program.read(&mut piece)?;
    }
    Ok(None)
}
