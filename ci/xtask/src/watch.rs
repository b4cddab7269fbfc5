//! Reads the output of a program, and ends the wait for one that hangs.

use std::io::{self, BufRead, BufReader};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use procfs::process::{Process, Stat, Task};

/// The reader checks this often whether the program has ended.
const PERIOD: Duration = Duration::from_secs(2);
/// The most lines that are shown after that. A process that is left behind may never stop printing.
const LINES_LEFT_MAX: usize = 100_000;

/// How a program is watched.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Watch {
    /// After this time the program is killed. Its waits for a processor do not count.
    pub(crate) limit: Option<Duration>,
    /// Whether the lines of its standard error are read too.
    pub(crate) reads_errors: bool,
}

impl Watch {
    /// Gives each line of a program's output to `show`, until the program ends. Returns its status and processor time.
    pub(crate) fn lines(
        self,
        mut command: Command,
        show: &mut dyn FnMut(&str),
    ) -> io::Result<(ExitStatus, Duration)> {
        let (begin, (read, lines), (output, input)) = (Instant::now(), mpsc::channel(), io::pipe()?);
        if self.reads_errors {
            command.stderr(input.try_clone()?);
        }
        let mut child = command.stdout(input).stdin(Stdio::null()).spawn()?;
        // The command has the writing end of the pipe, so the output would never end.
        drop(command);
        // Not a scoped thread: a process that the program leaves behind keeps the pipe open.
        std::thread::spawn(move || BufReader::new(output).split(b'\n').try_for_each(|line| read.send(line)));
        let (mut looked, mut has_ended) = (begin, false);
        let (mut cpu, mut starved) = (Duration::ZERO, Duration::ZERO);
        // The time of a process is lost if nobody in the tree waits for its end, as with the helpers of a browser.
        let mut cpu_of_tree = Duration::ZERO;
        loop {
            match lines.recv_timeout(PERIOD) {
                Ok(line) => show(&String::from_utf8_lossy(&line?)),
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => {}
            }
            if looked.elapsed() >= PERIOD {
                if has_ended {
                    lines
                        .try_iter()
                        .flatten()
                        .take(LINES_LEFT_MAX)
                        .for_each(|line| show(&String::from_utf8_lossy(&line)));
                    show("the program has ended, but has left a process behind");
                    break;
                }
                cpu_of_tree = cpu_of_tree.max(processor_time_with_descendants(child.id()));
                let before = std::mem::replace(&mut cpu, processor_time(child.id()));
                if is_runnable(child.id()) {
                    starved += looked.elapsed().saturating_sub(cpu.saturating_sub(before));
                }
                (looked, has_ended) =
                    (Instant::now(), stat(child.id()).is_some_and(|stat| stat.state == 'Z'));
            }
            if let Some(limit) = self.limit.filter(|limit| !has_ended && begin.elapsed() > *limit + starved) {
                show(&format!("FAILED to end within {} s, so it was killed", limit.as_secs()));
                kill_with_descendants(child.id());
                break;
            }
        }
        let cpu = processor_time(child.id()).max(cpu_of_tree);
        Ok((child.wait()?, cpu))
    }
}

fn threads(process: u32) -> impl Iterator<Item = Task> {
    Process::new(process.cast_signed()).and_then(|process| process.tasks()).into_iter().flatten().flatten()
}

/// Whether a thread of the process runs, or waits only for a processor.
fn is_runnable(process: u32) -> bool {
    threads(process).any(|thread| thread.stat().is_ok_and(|stat| stat.state == 'R'))
}

fn children(process: u32) -> Vec<u32> {
    threads(process).flat_map(|thread| thread.children().unwrap_or_default()).collect()
}

/// Kills the nodes of a test too. The test has no process group of its own, because Ctrl-C would not reach that.
fn kill_with_descendants(process: u32) {
    let children = children(process);
    // The process may have ended meanwhile.
    let _ = kill(Pid::from_raw(process.cast_signed()), Signal::SIGKILL);
    children.into_iter().for_each(kill_with_descendants);
}

/// The figures of a process. They exist until the process has been waited for.
fn stat(process: u32) -> Option<Stat> {
    Process::new(process.cast_signed()).ok()?.stat().ok()
}

/// The time of a process, and of those for which it has waited.
fn processor_time(process: u32) -> Duration {
    let ticks = |stat: Stat| (stat.utime + stat.stime).saturating_add_signed(stat.cutime + stat.cstime);
    Duration::from_millis(stat(process).map_or(0, ticks) * 1000 / procfs::ticks_per_second())
}

/// The parent is read first, so a child that ends meanwhile does not count twice.
fn processor_time_with_descendants(process: u32) -> Duration {
    processor_time(process)
        + children(process).into_iter().map(processor_time_with_descendants).sum::<Duration>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(script: &str, limit: Option<Duration>) -> (bool, Vec<String>) {
        let (mut command, mut shown) = (Command::new("sh"), Vec::new());
        command.args(["-c", script]);
        let ended =
            Watch { limit, reads_errors: true }.lines(command, &mut |line| shown.push(line.to_owned()));
        (ended.unwrap().0.success(), shown)
    }

    #[test]
    fn errors_stand_between_the_other_lines() {
        assert_eq!(run("echo a; echo b >&2; echo c", None), (true, ["a", "b", "c"].map(String::from).into()));
    }

    #[test]
    fn a_program_that_hangs_is_killed() {
        let (good, shown) = run("exec sleep 600", Some(Duration::ZERO));
        assert_eq!((good, shown), (false, vec!["FAILED to end within 0 s, so it was killed".to_owned()]));
    }

    #[test]
    fn a_program_that_computes_forever_is_killed() {
        let (good, shown) = run("while :; do :; done", Some(Duration::from_millis(50)));
        assert_eq!((good, shown), (false, vec!["FAILED to end within 0 s, so it was killed".to_owned()]));
    }

    #[test]
    fn the_time_of_a_descendant_counts_although_the_program_does_not_wait_for_it() {
        // The kernel ends the loop after one second of processor time. Only a child in the background waits for that.
        let script = "(sh -c 'ulimit -t 1; while :; do :; done'; echo; exec sleep 600) & exec sleep 600";
        let mut shell = Command::new("sh");
        let mut child =
            shell.args(["-c", script]).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
        let times = [processor_time(child.id()), processor_time_with_descendants(child.id())];
        kill_with_descendants(child.id());
        child.wait().unwrap();
        assert_eq!(times.map(|time| time > Duration::from_millis(500)), [false, true], "{times:?}");
    }

    #[test]
    fn a_process_that_is_left_behind_does_not_hold_up_the_run() {
        let (good, shown) = run("sleep 600 2>&1 & echo $!", None);
        assert!(Command::new("sh").args(["-c", "kill $0", &shown[0]]).status().unwrap().success());
        assert!(good && shown[1].contains("left a process behind"), "{shown:?}");
    }
}
