//! Runs one transformer on this node: starts its sandbox, keeps its log, and starts it again when it dies.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use weir_cluster::{EtlCounts, EtlState};
use weir_threads::Place;
use weir_types::limits::ETL_ERROR_BYTES_MAX;

use crate::EtlError;
use crate::cgroup::Group;
use crate::egress::{self, Egress};
use crate::launch::{Launch, SOCKET};
use crate::log_ring::LogRing;
use crate::process1::{BY_SIGNAL, OVER, READY, USAGE};
use crate::sandbox::{COMMAND, OUTER};

/// A transformer that dies this often in [`CRASH_TIME`], and transforms nothing in between, is given up.
const CRASHES_MAX: usize = 3;
const CRASH_TIME: Duration = Duration::from_secs(60);
/// Base of the backoff before a restart. The pause doubles with each crash.
const AGAIN: Duration = Duration::from_millis(100);

/// Longest path in the address of a Unix socket, in bytes.
const ADDRESS_BYTES_MAX: usize = 107;

/// The processes of one transformer.
pub(crate) struct Runner {
    program: PathBuf,
    launch: Launch,
    state: Mutex<EtlState>,
    changed: Condvar,
    log: Mutex<LogRing>,
    process: Mutex<Process>,
    stopping: AtomicBool,
    /// Whether an object was transformed since the last crash. If so, earlier crashes do not count for [`CRASHES_MAX`].
    is_useful: AtomicBool,
    counts: Mutex<EtlCounts>,
    usage: Mutex<Usage>,
}

/// The sandbox's outer process, and the pipe for commands to its process 1.
#[derive(Default)]
struct Process {
    child: Option<Child>,
    control: Option<ChildStdin>,
}

/// Processor time and memory.
#[derive(Clone, Copy, Default)]
struct Usage {
    at: Option<Instant>,
    cpu_ms: u64,
    /// Cores in use between the last two reports.
    cores: f64,
    bytes: u64,
}

/// How a sandbox ended.
enum End {
    /// The sandbox crashed, and the runner restarts it.
    Crash(String),
    Final(String),
}

impl Runner {
    /// Starts a transformer. `program` is this node's own program, which builds the sandbox.
    pub(crate) fn start(
        name: &str,
        launch: Launch,
        program: &Path,
    ) -> Result<(Arc<Self>, JoinHandle<()>), EtlError> {
        let runner = Arc::new(Self {
            program: program.to_owned(),
            launch,
            state: Mutex::new(EtlState::Starting),
            changed: Condvar::new(),
            log: Mutex::default(),
            process: Mutex::default(),
            stopping: AtomicBool::new(false),
            is_useful: AtomicBool::new(false),
            counts: Mutex::default(),
            usage: Mutex::default(),
        });
        let running = runner.clone();
        // The kernel stops the sandbox when the thread that started it ends. So one thread starts the sandbox and waits
        // for it.
        let thread = weir_threads::spawn("etl", Place::Service, move || running.run());
        let thread = thread.map_err(|error| EtlError::system(format!("a thread for etl {name}"), error))?;
        Ok((runner, thread))
    }

    pub(crate) fn state(&self) -> EtlState {
        self.state.lock().clone()
    }

    fn set(&self, state: EtlState) {
        *self.state.lock() = state;
        self.changed.notify_all();
    }

    /// Waits until the transformer is ready or has failed, but not longer than `most`.
    pub(crate) fn wait_ready(&self, most: Duration) -> EtlState {
        let mut state = self.state.lock();
        let end = Instant::now() + most;
        while *state == EtlState::Starting && !self.changed.wait_until(&mut state, end).timed_out() {}
        state.clone()
    }

    pub(crate) fn log(&self) -> Vec<u8> {
        self.log.lock().bytes()
    }

    /// Counts a transformed object.
    pub(crate) fn count(&self, in_bytes: u64, out_bytes: u64) {
        self.is_useful.store(true, Ordering::Relaxed);
        let mut counts = self.counts.lock();
        counts.objects += 1;
        counts.in_bytes += in_bytes;
        counts.out_bytes += out_bytes;
    }

    pub(crate) fn counts(&self) -> EtlCounts {
        *self.counts.lock()
    }

    /// Cores and bytes of memory in use.
    pub(crate) fn usage(&self) -> (f64, u64) {
        let usage = *self.usage.lock();
        (usage.cores, usage.bytes)
    }

    /// Connects to a worker, which must be free.
    pub(crate) fn connect(&self) -> std::io::Result<UnixStream> {
        // The address of a Unix socket has a short length limit. If the path exceeds it, connect through
        // a descriptor of the directory.
        let path = self.launch.state_dir.join(SOCKET);
        if path.as_os_str().len() <= ADDRESS_BYTES_MAX {
            return UnixStream::connect(path);
        }
        let dir = fs::File::open(&self.launch.state_dir)?;
        UnixStream::connect(format!("/proc/self/fd/{}/{SOCKET}", dir.as_raw_fd()))
    }

    pub(crate) fn result_bytes_max(&self) -> u64 {
        self.launch.result_bytes_max
    }

    /// Stops a worker that does not answer. The transformer starts another one. `worker` is 0 if the node does not know
    /// the worker's ID.
    pub(crate) fn kill(&self, worker: u32) {
        if let Some(control) = &mut self.process.lock().control {
            // If this fails, everything has ended already.
            let _ = writeln!(control, "kill {worker}");
        }
    }

    /// Ends all its processes.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        let mut process = self.process.lock();
        process.control = None;
        if let Some(child) = &mut process.child {
            // It may have ended by itself.
            let _ = child.kill();
        }
        drop(process);
        self.changed.notify_all();
    }

    fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    fn run(self: &Arc<Self>) {
        let Some(container) = &self.launch.container else { return self.supervise(&self.launch) };
        let mut launch = self.launch.clone();
        match container.unpack(&mut launch, |command, read| self.call(command, read)) {
            Ok(()) => self.supervise(&launch),
            Err(error) => {
                let why = format!("image {:?} from {}: {error}", container.image, container.engine.display());
                self.set(EtlState::Failed(self.with_log(&why)));
            }
        }
        let _ = fs::remove_dir_all(&container.files);
    }

    /// Runs a command of the host, which [`Runner::stop`] can end. Its errors go to the log.
    fn call(&self, command: &mut Command, read: crate::container::Reader<'_>) -> std::io::Result<()> {
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let (output, log) = (child.stdout.take(), child.stderr.take());
        self.process.lock().child = Some(child);
        if self.is_stopping() {
            self.stop();
        }
        let was_read = thread::scope(|scope| {
            scope.spawn(|| log.map(|log| self.keep_log(log)));
            output.map_or(Ok(()), |mut output| read(&mut output))
        });
        let child = self.process.lock().child.take();
        match child.map(|mut child| child.wait()).transpose()? {
            Some(status) if was_read.is_ok() && !status.success() => {
                Err(std::io::Error::other(status.to_string()))
            }
            _ => was_read,
        }
    }

    /// Runs the sandbox, and starts it again after a crash.
    fn supervise(self: &Arc<Self>, launch: &Launch) {
        let mut crashes: Vec<Instant> = Vec::new();
        let mut was_ready = false;
        loop {
            let end = self.once(launch, &mut was_ready).unwrap_or_else(|error| End::Final(error.to_string()));
            let _ = fs::remove_dir_all(&self.launch.state_dir);
            if self.is_stopping() {
                return self.set(EtlState::Failed("it was stopped".into()));
            }
            let why = match end {
                End::Final(why) => return self.set(EtlState::Failed(self.with_log(&why))),
                End::Crash(why) => why,
            };
            if self.is_useful.swap(false, Ordering::Relaxed) {
                crashes.clear();
            }
            crashes.retain(|crash| crash.elapsed() < CRASH_TIME);
            crashes.push(Instant::now());
            if crashes.len() >= CRASHES_MAX {
                let why = format!("it died {CRASHES_MAX} times and transformed nothing in between: {why}");
                return self.set(EtlState::Failed(self.with_log(&why)));
            }
            self.log.lock().add(format!("{why}: it is started again\n").as_bytes());
            self.set(EtlState::Starting);
            let mut state = self.state.lock();
            self.changed.wait_for(&mut state, AGAIN * (1 << crashes.len()));
        }
    }

    /// Appends the end of the log to the reason for a failure, because users need the log to find the cause.
    fn with_log(&self, why: &str) -> String {
        let log = self.log.lock().end(ETL_ERROR_BYTES_MAX - 512);
        format!("{}\n{log}", why.get(..500).unwrap_or(why)).trim().to_owned()
    }

    /// Starts the sandbox, and returns when it has ended.
    fn once(self: &Arc<Self>, launch: &Launch, was_ready: &mut bool) -> Result<End, EtlError> {
        let failed = |what: &str| {
            let what = what.to_owned();
            move |error: std::io::Error| EtlError::system(what, error)
        };
        let dir = &self.launch.state_dir;
        let _ = fs::remove_dir_all(dir);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed("its directory"))?;
        let mut command = Command::new(&self.program);
        command.args([COMMAND, OUTER]).env_clear().current_dir("/");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let group = launch.cgroup.as_deref().map(|parent| {
            Group::create(parent, launch).map_err(failed(&format!("etl.cgroup {}", parent.display())))
        });
        let group = group.transpose()?;
        let mut child = command.spawn().map_err(failed("its sandbox"))?;
        // No process can miss the control group: the child starts none before it receives the `Launch` below.
        if let Some(Err(error)) = group.as_ref().map(|group| group.add(child.id())) {
            let _ = child.kill().and_then(|()| child.wait());
            return Err(failed("moving it into its control group")(error));
        }
        let (control, reports, log) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        self.process.lock().child = Some(child);
        if self.is_stopping() {
            self.stop();
        }
        let logging = log.map(|log| {
            let runner = self.clone();
            thread::spawn(move || runner.keep_log(log))
        });
        if let Some(mut control) = control {
            // Each of the sandbox's two stages reads one copy of the description. If sending fails, the log has the
            // reason.
            let _ = launch.send(&mut control).and_then(|()| launch.send(&mut control));
            self.process.lock().control = Some(control);
        }
        if self.is_stopping() {
            self.stop();
        }
        let (mut egress, mut is_first) = (None, true);
        let mut over = String::from("its sandbox ended");
        for line in
            reports.into_iter().flat_map(|reports| BufReader::new(reports).lines()).map_while(Result::ok)
        {
            // The sandbox sends its listeners before any program of the transformer runs.
            if std::mem::take(&mut is_first) && line == egress::LISTENING {
                match self.connect().and_then(|sandbox| Egress::start(&sandbox, &launch.egress)) {
                    Ok(started) => egress = Some(started),
                    Err(error) => self.log.lock().add(format!("etl.egress: {error}\n").as_bytes()),
                }
            }
            match line.split_once(' ') {
                None if line == READY => {
                    *was_ready = true;
                    self.set(EtlState::Ready);
                }
                Some((USAGE, numbers)) => self.note_usage(numbers),
                Some((OVER, why)) => over = why.to_owned(),
                _ => {}
            }
        }
        drop(egress);
        let mut process = std::mem::take(&mut *self.process.lock());
        drop(process.control.take());
        if let Some(child) = &mut process.child {
            let _ = child.kill();
            let _ = child.wait();
        }
        if let Some(logging) = logging {
            let _ = logging.join();
        }
        let is_wanted = over == BY_SIGNAL || over.ends_with("exit status 0");
        Ok(if is_wanted || !*was_ready { End::Final(over) } else { End::Crash(over) })
    }

    fn keep_log(&self, mut log: ChildStderr) {
        let mut piece = [0; 4096];
        while let Ok(n @ 1..) = log.read(&mut piece) {
            self.log.lock().add(&piece[..n]);
        }
    }

    fn note_usage(&self, numbers: &str) {
        let mut numbers = numbers.split(' ').filter_map(|number| number.parse::<u64>().ok());
        let (Some(cpu_ms), Some(bytes)) = (numbers.next(), numbers.next()) else { return };
        let now = Instant::now();
        let mut usage = self.usage.lock();
        if let Some(at) = usage.at {
            let passed_ms = now.duration_since(at).as_secs_f64() * 1000.0;
            usage.cores = cpu_ms.saturating_sub(usage.cpu_ms) as f64 / passed_ms.max(1.0);
        }
        (usage.at, usage.cpu_ms, usage.bytes) = (Some(now), cpu_ms, bytes);
    }
}
