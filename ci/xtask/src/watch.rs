//! Reads the output of a program, and ends the wait for one that hangs.

use std::io::{self, BufRead, BufReader};
use std::process::{Child, ExitStatus};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// After this silence, the reader checks whether the program has ended.
const SILENCE: Duration = Duration::from_secs(2);

/// Gives each line of a program's output to `show`, until the program ends. After `limit` it kills the program.
pub(crate) fn lines(
    mut child: Child,
    limit: Option<Duration>,
    show: &mut dyn FnMut(&str),
) -> io::Result<ExitStatus> {
    let (begin, (read, lines)) = (Instant::now(), mpsc::channel());
    let output = child.stdout.take().ok_or_else(|| io::Error::other("its output is not a pipe"))?;
    // Not a scoped thread: a process that the program leaves behind keeps the pipe open.
    std::thread::spawn(move || BufReader::new(output).split(b'\n').try_for_each(|line| read.send(line)));
    let mut ended = None;
    loop {
        match lines.recv_timeout(SILENCE) {
            Ok(line) => show(&String::from_utf8_lossy(&line?)),
            Err(RecvTimeoutError::Disconnected) => return child.wait(),
            Err(RecvTimeoutError::Timeout) => {
                if let Some(status) = ended {
                    show("the program has ended, but has left a process behind");
                    return Ok(status);
                }
                ended = child.try_wait()?;
            }
        }
        if let Some(limit) = limit.filter(|limit| ended.is_none() && begin.elapsed() > *limit) {
            show(&format!("FAILED to end within {} s, so it was killed", limit.as_secs()));
            child.kill()?;
            return child.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    fn run(script: &str, limit: Option<Duration>) -> (bool, Vec<String>) {
        let child = Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).spawn().unwrap();
        let mut shown = Vec::new();
        (lines(child, limit, &mut |line| shown.push(line.to_owned())).unwrap().success(), shown)
    }

    #[test]
    fn a_program_that_hangs_is_killed() {
        let (good, shown) = run("exec sleep 600", Some(Duration::ZERO));
        assert_eq!((good, shown), (false, vec!["FAILED to end within 0 s, so it was killed".to_owned()]));
    }

    #[test]
    fn a_process_that_is_left_behind_does_not_hold_up_the_run() {
        let (good, shown) = run("sleep 600 2>&1 & echo $!", None);
        assert!(Command::new("sh").args(["-c", "kill $0", &shown[0]]).status().unwrap().success());
        assert!(good && shown[1].contains("left a process behind"), "{shown:?}");
    }
}
