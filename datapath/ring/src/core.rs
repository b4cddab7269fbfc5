//! The state of one reactor, and the steps of its turn. One thread owns it. Every borrow in this file ends
//! before it calls other code.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use weir_types::limits::{DISK_CALLS_MAX, DISK_RINGS_MAX, TURN_POLLS_MAX};

use crate::backend::{Event, FileOp, Request, Ring, SocketOp};
use crate::bulk::LargeTransferQueue;
use crate::doorbell::Doorbell;
use crate::memory::Block;
use crate::op::{After, Completion, Held, Kind, Operation, Operations};
use crate::pool::BufPool;
use crate::stall::StallWatch;
use crate::stats::{Counters, count};
use crate::task::{ROOT, Ready, TaskFuture, TaskRef, Tasks};
use crate::timers::Timers;
use crate::{ReactorConfig, ReactorStats, RingError};

/// Index of the ring for sockets and for the bell, the eventfd that wakes this reactor.
pub(crate) const SOCKETS: usize = 0;
/// User data of the read that waits for the bell.
const BELL: u64 = u64::MAX;
/// User data of cancellations. Their completions are ignored, because the cancelled operation has its own.
const CANCEL: u64 = u64::MAX - 1;
/// Longest sleep in the kernel. It limits the delay if a wake-up is missed, and gives monitors a regular sign of life.
const PARK_MAX: Duration = Duration::from_secs(1);

type PanicHook = Rc<dyn Fn(&str)>;

pub(crate) struct Core {
    /// The socket ring first, then the disk rings. Declared before the memory that they use, so they are
    /// closed first.
    pub(crate) rings: RefCell<Vec<Ring>>,
    pub(crate) ops: RefCell<Operations>,
    pub(crate) timers: RefCell<Timers>,
    pub(crate) pool: BufPool,
    /// The kernel writes the bell's counter here.
    bell_word: Block,
    pub(crate) doorbell: Arc<Doorbell>,
    pub(crate) tasks: RefCell<Tasks>,
    ready: RefCell<Ready>,
    pub(crate) root: Arc<TaskRef>,
    root_ready: Cell<bool>,
    events: RefCell<Vec<Event>>,
    now: Cell<Instant>,
    /// When the last poll of this turn ended.
    stepped: Cell<Instant>,
    /// Whether the current turn runs several tasks.
    pub(crate) is_batching: Cell<bool>,
    pub(crate) running: Cell<bool>,
    pub(crate) closed: Cell<bool>,
    pub(crate) panic_hook: RefCell<Option<PanicHook>>,
    pub(crate) counters: Counters,
    pub(crate) stalls: StallWatch,
    pub(crate) bulk: LargeTransferQueue,
    spin: Duration,
    disk_entries: u32,
}

impl Core {
    pub(crate) fn new(config: &ReactorConfig) -> Result<Core, RingError> {
        config.check()?;
        let doorbell = Doorbell::new(config.tasks_max)
            .map_err(|source| RingError::Descriptors { what: "the reactor's bell", source })?;
        let doorbell = Arc::new(doorbell);
        let mut sockets = Ring::for_sockets(config.entries, &doorbell)?;
        // Workers that run elsewhere cost speed only.
        let _ = sockets.uring().map(|uring| uring.keep_workers_near());
        let pool = BufPool::new(config.buffers, config.buffer_bytes)
            .map_err(|source| RingError::Memory { what: "the buffer pool", source })?;
        if config.buffers > 0
            && let Some(uring) = sockets.uring_mut()
        {
            pool.set_registered(uring.register_buffers(&pool.table()).map_err(|error| {
                let bytes = config.buffers * config.buffer_bytes;
                format!("the kernel refused to register {bytes} bytes of buffers ({error}): raise the limit of locked memory (`ulimit -l`, LimitMEMLOCK) or grant CAP_IPC_LOCK; unregistered buffers are used, slower for disk I/O")
            }));
        }
        let has_uring = sockets.uring().is_some();
        let core = Core {
            rings: RefCell::new(vec![sockets]),
            ops: RefCell::default(),
            timers: RefCell::default(),
            pool,
            bell_word: Block::new(size_of::<u64>()),
            root: TaskRef::new(doorbell.clone(), ROOT),
            doorbell,
            tasks: RefCell::new(Tasks::new(config.tasks_max)),
            ready: RefCell::default(),
            root_ready: Cell::new(false),
            events: RefCell::default(),
            now: Cell::new(Instant::now()),
            stepped: Cell::new(Instant::now()),
            is_batching: Cell::new(false),
            running: Cell::new(false),
            closed: Cell::new(false),
            panic_hook: RefCell::new(None),
            counters: Counters::default(),
            stalls: StallWatch::default(),
            bulk: LargeTransferQueue::default(),
            // Polling epoll takes system calls, and would keep the threads for files off the core.
            spin: if has_uring { config.spin } else { Duration::ZERO },
            disk_entries: config.disk_entries,
        };
        if has_uring {
            core.arm_bell();
        }
        Ok(core)
    }

    /// Adds a ring for one disk and returns its index.
    pub(crate) fn add_disk_ring(&self) -> Result<usize, RingError> {
        let mut rings = self.rings.borrow_mut();
        if rings.len() > DISK_RINGS_MAX {
            return Err(RingError::DiskRings { max: DISK_RINGS_MAX });
        }
        let mut ring = Ring::for_disk(self.disk_entries, &self.doorbell)?;
        let disks = rings.len();
        if let Some(uring) = ring.uring_mut() {
            // Kernels before 6.12 cannot share registered buffers between rings, so the pages are registered
            // again. If the limit of locked memory forbids that, this ring uses unregistered buffers.
            if rings[SOCKETS]
                .uring()
                .is_some_and(|sockets| sockets.fixed && uring.share_buffers(sockets).is_err())
            {
                let _ = uring.register_buffers(&self.pool.table());
            }
            // All rings of a thread share the kernel's worker threads, by default four per core. One slow disk
            // could occupy all of them, so the limit grows with the number of disks.
            uring
                .limit_workers(DISK_CALLS_MAX * u32::try_from(disks).unwrap_or(u32::MAX))
                .map_err(|error| RingError::from_setup("IORING_REGISTER_IOWQ_MAX_WORKERS", error))?;
        }
        rings.push(ring);
        Ok(disks)
    }

    /// Starts an operation. `build` makes its request from the memory in the table, where it stays until the
    /// operation ends.
    pub(crate) fn start<O, R: Into<Request>>(
        self: &Rc<Self>,
        ring: usize,
        kind: Kind,
        held: Held,
        build: impl FnOnce(&mut Held) -> R,
        finish: fn(Completion) -> O,
    ) -> Operation<O> {
        let mut ops = self.ops.borrow_mut();
        if self.closed.get() || ops.is_full() {
            count(&self.counters.refused);
            let errno = if self.closed.get() { libc::ECANCELED } else { libc::EAGAIN };
            return Operation::refused(errno, held, finish);
        }
        let (index, user_data) = ops.insert(ring, kind, held);
        let request = build(ops.held(index)).into();
        // SAFETY: every pointer in the request points into memory that the table holds for this operation
        // (buffers, boxes and C strings on the heap). The table releases it only after `complete` has seen
        // the last completion.
        unsafe { self.rings.borrow_mut()[ring].push(request, user_data) };
        Operation::started(self.clone(), index, finish)
    }

    /// Asks the kernel to end an operation early. The operation has a completion in either case.
    pub(crate) fn cancel(&self, ring: usize, target: u64) {
        if self.closed.get() {
            return;
        }
        // SAFETY: a cancellation has no pointers.
        unsafe { self.rings.borrow_mut()[ring].push(SocketOp::Cancel { target }.into(), CANCEL) };
    }

    /// Asks the kernel to end all operations that may wait forever, including the read of the bell.
    pub(crate) fn cancel_all(&self) {
        let mut rings = self.rings.borrow_mut();
        for (ring, target) in self.ops.borrow().endless().chain([(SOCKETS, BELL)]) {
            // SAFETY: a cancellation has no pointers.
            unsafe { rings[ring].push(SocketOp::Cancel { target }.into(), CANCEL) };
        }
    }

    pub(crate) fn note_parked(&self) {
        count(&self.counters.parked_total);
    }

    /// The time at which this turn began, or the current time while the reactor does not run.
    pub(crate) fn now(&self) -> Instant {
        if self.running.get() { self.now.get() } else { Instant::now() }
    }

    /// Adds a task and queues it for its first poll. Returns false and drops the future if there are too many
    /// tasks, or if the reactor is ending.
    pub(crate) fn spawn(&self, future: TaskFuture) -> bool {
        if self.closed.get() {
            return false;
        }
        let Some(task) = self.tasks.borrow_mut().insert(&self.doorbell, future) else { return false };
        task.enqueue();
        self.push_ready(task);
        true
    }

    /// Queues a task that was woken on this thread.
    pub(crate) fn push_ready(&self, task: Arc<TaskRef>) {
        if task.slot == ROOT {
            self.root_ready.set(true);
        } else {
            self.ready.borrow_mut().push_back(task);
        }
    }

    /// Whether the root, the future given to `block_on`, was woken. The call clears the mark.
    pub(crate) fn take_root_ready(&self) -> bool {
        let ready = self.root_ready.replace(false);
        if ready {
            self.root.dequeue();
            count(&self.counters.polls);
        }
        ready
    }

    /// First step of a turn: reads the clock, and queues tasks that other threads or timers have woken.
    pub(crate) fn begin_turn(&self) {
        count(&self.counters.turns);
        self.now.set(Instant::now());
        let has_ready_tasks = !self.ready.borrow().is_empty();
        self.bulk.begin_turn(has_ready_tasks);
        // The thread may have stalled since its last exchange. An operation that has ended meanwhile must not time out.
        let next_deadline = self.timers.borrow().next();
        if next_deadline.is_some_and(|deadline| deadline <= self.now.get()) {
            self.take_in_all(self.completions());
        }
        while let Some(task) = self.doorbell.next() {
            self.push_ready(task);
        }
        loop {
            let due = self.timers.borrow_mut().fire(self.now.get());
            match due {
                Some(waker) => waker.wake(),
                None => return,
            }
        }
    }

    /// Second step: polls the tasks that are in the queue at this moment, up to a limit.
    pub(crate) fn run_ready(&self) {
        let turn = self.ready.borrow().len().min(TURN_POLLS_MAX);
        self.is_batching.set(turn > 1);
        let mut since = self.now.get();
        for _ in 0..turn {
            let next = self.ready.borrow_mut().pop_front();
            let Some(woken) = next else { break };
            self.run(&woken);
            since = self.stalls.step(since, true);
        }
        self.stepped.set(since);
    }

    fn run(&self, woken: &Arc<TaskRef>) {
        let taken = self.tasks.borrow_mut().take(woken);
        let Some((mut future, waker)) = taken else { return };
        woken.dequeue();
        count(&self.counters.polls);
        let polled =
            catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(&mut Context::from_waker(&waker))));
        if let Ok(Poll::Pending) = polled {
            if let Some(task) = self.tasks.borrow_mut().slots.get_mut(woken.slot) {
                task.future = Some(future);
            }
            return;
        }
        woken.retire();
        let task = self.tasks.borrow_mut().slots.try_remove(woken.slot);
        let dropped = catch_unwind(AssertUnwindSafe(|| drop((future, task))));
        for panic in [polled.map(drop), dropped].into_iter().filter_map(Result::err) {
            self.report_panic(panic.as_ref());
        }
    }

    pub(crate) fn report_panic(&self, panic: &(dyn std::any::Any + Send)) {
        count(&self.counters.task_panics);
        let text = panic
            .downcast_ref::<&str>()
            .copied()
            .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
            .unwrap_or("a panic without text");
        let hook = self.panic_hook.borrow().clone();
        if let Some(hook) = hook {
            hook(text);
        }
    }

    /// Third step: submits to each ring that needs it, and handles all completions.
    pub(crate) fn exchange(&self) {
        let events = self.completions();
        self.stalls.step(self.stepped.get(), false);
        self.take_in_all(events);
    }

    /// Submits to each ring that needs it, and returns the completions in the borrowed list [`Core::events`].
    fn completions(&self) -> Vec<Event> {
        let mut events = self.events.take();
        for ring in self.rings.borrow_mut().iter_mut() {
            ring.exchange(&mut events);
        }
        events
    }

    /// Handles the result of [`Core::completions`], and gives the list back.
    fn take_in_all(&self, mut events: Vec<Event>) {
        for event in events.drain(..) {
            self.take_in(event);
        }
        self.events.replace(events);
    }

    fn take_in(&self, event: Event) {
        match event.user_data {
            CANCEL => {}
            BELL if event.result == -libc::ECANCELED || self.closed.get() => {}
            BELL => self.arm_bell(),
            _ => {
                let after = self.ops.borrow_mut().complete(event);
                match after {
                    After::Nothing => {}
                    After::Wake(waker) => waker.wake(),
                    After::Release(held, unwanted) => drop((held, unwanted)),
                    After::Stray => count(&self.counters.strays),
                }
            }
        }
    }

    fn arm_bell(&self) {
        let word = self.bell_word.start().as_ptr();
        let (fd, len) = (self.doorbell.fd(), size_of::<u64>() as u32);
        let read = FileOp::Read { fd, pointer: word, len, offset: 0, registered: None };
        // SAFETY: the word and the eventfd live as long as the core, which closes its rings first. No other
        // code reads the word.
        unsafe { self.rings.borrow_mut()[SOCKETS].push(read.into(), BELL) };
    }

    /// Whether this turn has no more work.
    pub(crate) fn is_idle(&self) -> bool {
        !self.root_ready.get()
            && self.ready.borrow().is_empty()
            && self.bulk.is_empty()
            && self.doorbell.is_empty()
    }

    /// Last step, for an idle reactor: polls for work for a short time, then sleeps in the kernel until there
    /// is some. It does not poll while a kernel worker may have an operation, because polling would keep the
    /// worker off the core.
    pub(crate) fn wait(&self) {
        let started = Instant::now();
        let spin = if self.ops.borrow().with_workers > 0 { Duration::ZERO } else { self.spin };
        let mut rings = self.rings.borrow_mut();
        let deadline = self.timers.borrow().next();
        let mut now = started;
        loop {
            if deadline.is_some_and(|deadline| deadline <= now) {
                return;
            }
            if !self.doorbell.is_empty() || rings.iter_mut().any(Ring::has_events) {
                count(&self.counters.spins_won);
                return;
            }
            if now - started >= spin {
                break;
            }
            for _ in 0..16 {
                std::hint::spin_loop();
            }
            now = Instant::now();
        }
        let timeout = deadline.map_or(PARK_MAX, |deadline| (deadline - now).min(PARK_MAX));
        self.park(&mut rings, timeout);
    }

    /// Sleeps on the socket ring. Disk rings and other threads wake the reactor through the bell. They ring it only
    /// after this function has set the sleeping flag and switched on the signals of the disk rings. One more check just
    /// before the sleep finds work that arrived earlier.
    fn park(&self, rings: &mut [Ring], timeout: Duration) {
        count(&self.counters.parks);
        let (sockets, disks) = rings.split_at_mut(1);
        let busy = |ring: &&mut Ring| ring.in_flight() > 0;
        self.doorbell.sleeping().prepare();
        disks.iter_mut().filter(busy).filter_map(Ring::uring_mut).for_each(|ring| ring.set_signals(true));
        fence(Ordering::SeqCst);
        let backlogged = sockets.iter().filter_map(Ring::uring).any(|ring| ring.backlogged());
        if !backlogged && self.doorbell.is_empty() && !disks.iter_mut().any(Ring::prevents_sleep) {
            sockets.iter_mut().for_each(|ring| ring.wait(timeout));
        }
        self.doorbell.sleeping().wake();
        disks.iter_mut().filter(busy).filter_map(Ring::uring_mut).for_each(|ring| ring.set_signals(false));
        self.stalls.parked();
    }

    /// Drops every task. This parks their operations.
    pub(crate) fn drop_tasks(&self) {
        loop {
            let tasks: Vec<_> = self.tasks.borrow_mut().slots.drain().collect();
            if tasks.is_empty() {
                break;
            }
            for task in tasks {
                task.identity.retire();
                if let Err(panic) = catch_unwind(AssertUnwindSafe(|| drop(task))) {
                    self.report_panic(panic.as_ref());
                }
            }
        }
        self.ready.borrow_mut().clear();
        self.bulk.clear();
    }

    /// Counters, and the current value of each gauge.
    pub(crate) fn stats(&self) -> ReactorStats {
        let rings = self.rings.borrow();
        let sum = |of: fn(&Ring) -> u64| rings.iter().map(of).sum();
        let ops = self.ops.borrow();
        let counters = &self.counters;
        ReactorStats {
            turns: counters.turns.get(),
            polls: counters.polls.get(),
            submitted: sum(|ring| ring.submitted),
            completed: sum(|ring| ring.completed),
            enters: sum(|ring| ring.uring().map_or(0, |uring| uring.enters)),
            parks: counters.parks.get(),
            spins_won: counters.spins_won.get(),
            cq_overflows: sum(|ring| ring.uring().map_or(0, |uring| uring.overflows)),
            task_panics: counters.task_panics.get(),
            parked_total: counters.parked_total.get(),
            refused: counters.refused.get(),
            strays: counters.strays.get(),
            bells: self.doorbell.rings(),
            tasks: self.tasks.borrow().slots.len(),
            operations: ops.len(),
            parked: ops.parked,
            timers: self.timers.borrow().len(),
            buffers_free: self.pool.free(),
            buffers: self.pool.count(),
            disk_rings: rings.len() - 1,
        }
    }

    /// A waker for the root.
    pub(crate) fn root_waker(&self) -> Waker {
        Waker::from(self.root.clone())
    }
}
