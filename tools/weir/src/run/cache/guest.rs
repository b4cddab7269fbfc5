//! Serves one run: accepts the connections at its port, and sends it warnings and its summary.

use std::cell::Cell;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use weir_client::Client;
use weir_client::api::Jobs;
use weir_node::DEFAULT_RUN;
use weir_types::usage::Totals;

use super::node::client_of;
use super::pool::{self, POLL};
use super::report::{self, Faults};
use super::{Cache, readable};
use crate::run::plan::{self, End, Plan, Told};

/// How long a run may take to send a message that it has begun.
const MESSAGE_MAX: Duration = Duration::from_secs(5);
/// How often the origin's faults are looked at.
const LOOK: Duration = Duration::from_secs(1);
/// How long a pool stays after its start for the other runs of this host.
const ARRIVAL_MAX: Duration = Duration::from_secs(2);
/// How long a node stays after the last program has ended, so that all hosts get its figures.
const FIGURES_TIME: Duration = Duration::from_secs(1);

pub(super) struct Guest {
    stream: UnixStream,
    port: TcpListener,
    pub(super) plan: Plan,
}

/// A run's place in the cache.
pub(super) struct Seat {
    number: u64,
    /// The ID of its rules at the node. All runs of a pool belong to one job, and share theirs.
    pub(super) id: u64,
    /// The name under which it is counted, and the totals of that name before the run.
    pub(super) user: (String, Totals),
}

impl Guest {
    pub(super) fn read(stream: UnixStream) -> io::Result<Self> {
        stream
            .set_read_timeout(Some(MESSAGE_MAX))
            .and_then(|()| stream.set_write_timeout(Some(MESSAGE_MAX)))?;
        let port = TcpListener::from(
            weir_node::receive_with_file(&stream, &mut [0])?.1.ok_or(io::ErrorKind::UnexpectedEof)?,
        );
        port.set_nonblocking(true)?;
        Ok(Self { plan: plan::receive(&stream)?, stream, port })
    }

    pub(super) fn tell(&self, message: &Told) {
        drop(plan::send(&self.stream, message));
    }

    pub(super) fn say(&self, line: &str) {
        self.tell(&Told::Say(line.into()));
    }

    /// Returns the result of `start`, and the runs that have come meanwhile. A pool may wait a minute for its hosts, so this ends the
    /// process if the run is killed, and sends away the runs that must be those hosts.
    pub(super) fn while_starting<T>(&self, door: &UnixListener, start: impl FnOnce() -> T) -> (T, Vec<Self>) {
        let Ok((starting, started)) = UnixStream::pair() else { return (start(), Vec::new()) };
        let mut early = Vec::new();
        let result = thread::scope(|scope| {
            scope.spawn(|| {
                let sockets = [self.stream.as_fd(), door.as_fd(), started.as_fd()];
                while let [is_killed, has_guest, false] = readable(sockets, LOOK) {
                    if is_killed {
                        std::process::exit(1);
                    }
                    match has_guest.then(|| Self::read(door.accept()?.0)) {
                        Some(Ok(guest)) if guest.is_surplus(1 + early.len() as u32) => {
                            guest.tell(&Told::Full)
                        }
                        Some(Ok(guest)) => early.push(guest),
                        _ => {}
                    }
                }
            });
            let result = start();
            drop(starting.shutdown(Shutdown::Write));
            result
        });
        (result, early)
    }

    /// The pool waits for each host that the launcher has named, also if several of them share this disk.
    fn is_surplus(&self, others: u32) -> bool {
        self.plan.pool().is_some_and(|group| others >= group.local_runs)
    }

    pub(super) fn serve(self, cache: &Cache) {
        let Some(mut seat) = self.take_seat(cache) else { return };
        match self.add_to_node(cache, &seat) {
            Ok(()) => {
                let is_founder = cache.nodes.member.as_ref().map(|member| member.lock().is_founder());
                self.tell(&Told::Ready {
                    leads: is_founder.is_none_or(|is_founder| is_founder && seat.number == 1),
                });
                let end = self.accept(cache, &seat);
                self.finish(cache, &mut seat, end);
            }
            Err(why) => {
                cache.runs.lock().working -= 1;
                self.tell(&Told::Failed(why));
            }
        }
        let mut runs = cache.runs.lock();
        runs.sizes.remove(&seat.number);
        if seat.id != DEFAULT_RUN {
            cache.nodes.node.runs().remove(seat.id);
            runs.free_users.push(seat.user);
        }
        if runs.sizes.is_empty() {
            runs.is_closed = true;
            drop(runs);
            cache.end();
            // The last run returns when this process has ended.
            std::mem::forget(self.stream);
        }
    }

    fn take_seat(&self, cache: &Cache) -> Option<Seat> {
        let mut runs = cache.runs.lock();
        if runs.is_closed {
            return None;
        }
        if self.is_surplus(runs.working) {
            self.tell(&Told::Full);
            return None;
        }
        (runs.arrived, runs.working) = (runs.arrived + 1, runs.working + 1);
        let number = runs.arrived;
        runs.sizes.insert(number, self.plan.settings.size);
        let user = runs.free_users.pop().unwrap_or_else(|| (format!("run-{number}"), Totals::default()));
        Some(Seat { number, id: self.plan.pool().map_or(number, |_| DEFAULT_RUN), user })
    }

    fn add_to_node(&self, cache: &Cache, seat: &Seat) -> Result<(), String> {
        let Plan { rules, directories, .. } = &self.plan;
        if seat.id != DEFAULT_RUN {
            cache.nodes.add_run(seat.id, seat.user.0.clone(), rules, directories)?;
        }
        cache.space.lock().note_directories(directories);
        cache.look_at_disk();
        Ok(())
    }

    /// Returns the run's order after its program's end. `None` if the run was killed.
    fn accept(&self, cache: &Cache, seat: &Seat) -> Option<End> {
        let (nodes, mut faults, mut next_look) =
            (cache.nodes.all(), Faults::of(&self.plan), Instant::now() + LOOK);
        loop {
            let [has_client, has_order] = readable([self.port.as_fd(), self.stream.as_fd()], LOOK);
            if has_order || Instant::now() >= next_look {
                faults.look(&nodes, has_order).iter().for_each(|line| self.say(line));
                next_look = Instant::now() + LOOK;
            }
            if has_order {
                return plan::receive(&self.stream).ok();
            }
            match has_client.then(|| self.port.accept()) {
                Some(Ok((stream, client))) => cache.nodes.node.serve_run(stream, client, seat.id),
                // Mostly the process lacks a descriptor.
                Some(Err(_)) => sleep(POLL),
                None => {}
            }
        }
    }

    fn finish(&self, cache: &Cache, seat: &mut Seat, end: Option<End>) {
        let End { waits_for_others, written } = end.unwrap_or_default();
        let has_lingered = self.leave_pool(cache, waits_for_others);
        let (leaves, nodes) = (Instant::now() + FIGURES_TIME, cache.nodes.all());
        let clients = Vec::from_iter(nodes.iter().filter_map(|node| client_of(node).ok()));
        // Both ask the other hosts, which leave soon.
        let (node, id) = (&cache.nodes.node, seat.id);
        let (waits, totals) = thread::scope(|scope| {
            let waits = scope.spawn(|| report::waits(node, id, clients.first()?));
            let totals = report::totals(node, seat, &clients);
            (waits.join().ok().flatten(), totals)
        });
        if !self.plan.is_quiet {
            report::lines(&self.plan, (&nodes, id), &waits.unwrap_or_default(), &written, totals)
                .iter()
                .for_each(|line| self.say(line));
        }
        clients
            .first()
            .filter(|_| seat.id != DEFAULT_RUN)
            .into_iter()
            .for_each(|client| stop_prefetches(cache, seat, client));
        if has_lingered {
            sleep(leaves.saturating_duration_since(Instant::now()));
        }
    }

    /// If this host's last program has ended, tells the other hosts, and may wait for theirs. Returns whether it has waited.
    fn leave_pool(&self, cache: &Cache, waits_for_others: bool) -> bool {
        let expected = self.plan.pool().map_or(0, |group| group.local_runs.into());
        while cache.runs.lock().arrived < expected && cache.started.elapsed() < ARRIVAL_MAX {
            sleep(POLL);
        }
        let mut runs = cache.runs.lock();
        runs.working -= 1;
        let Some(member) = cache.nodes.member.as_ref().filter(|_| runs.working == 0) else { return false };
        runs.is_closed = true;
        drop(runs);
        member.lock().leave();
        let (view, end) = (cache.nodes.node.view(), Instant::now() + self.plan.settings.wait);
        let others = view
            .smap
            .targets
            .values()
            .filter(|other| waits_for_others && other.is_here() && !view.me.is(other));
        let others = Vec::from_iter(
            others.filter_map(|other| other.intra_control.authority().parse::<SocketAddr>().ok()),
        );
        let is_cut_short = Cell::new(false);
        pool::wait_for(&others, &|| {
            is_cut_short.set(is_cut_short.get() || readable([self.stream.as_fd()], Duration::ZERO) == [true]);
            is_cut_short.get() || Instant::now() >= end
        });
        !others.is_empty()
    }
}

/// A run's prefetch ends with the run, also if the cache goes on.
fn stop_prefetches(cache: &Cache, seat: &Seat, client: &Client) {
    let (view, run) = (cache.nodes.node.view(), cache.nodes.node.runs().get(seat.id));
    let started = run.map(|run| run.prefetches.lock().clone()).unwrap_or_default();
    for id in started.iter().filter(|id| view.jobs.get(id).is_some_and(|job| job.is_active())) {
        drop(client.stop_jobs(Jobs::Id(id), None));
    }
}
