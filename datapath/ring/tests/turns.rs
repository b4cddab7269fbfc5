//! How a reactor divides its turns: one large transfer per turn, and a report of every step that takes too
//! long.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use weir_ring::{Reactor, ReactorConfig, StallCause, mailbox, sys};

use crate::common;
use crate::common::{config, everywhere, until};

const WAKE_UPS: u32 = 10_000;

#[test]
fn large_transfers_have_one_turn_each_in_the_order_of_asking() {
    everywhere(async |handle| {
        let seen = Rc::new(RefCell::new(Vec::new()));
        for i in 0..5 {
            let (inner, seen) = (handle.clone(), seen.clone());
            handle
                .spawn(async move {
                    for round in 0..3 {
                        inner.bulk_turn().await;
                        seen.borrow_mut().push((round, i, inner.stats().turns));
                    }
                })
                .unwrap();
        }
        until(&handle, || seen.borrow().len() == 15).await;
        let seen = seen.borrow();
        // Leave out task 0. It gets its first turn at once, so it asks for its second before the other tasks have run.
        let order: Vec<(i32, i32)> = seen.iter().filter(|s| s.1 > 0).map(|s| (s.0, s.1)).collect();
        let expected: Vec<(i32, i32)> = (0..3).flat_map(|round| (1..5).map(move |i| (round, i))).collect();
        assert_eq!(order, expected);
        assert!(seen.windows(2).all(|w| w[0].2 < w[1].2), "two in one turn: {seen:?}");
    });
}

#[test]
fn streams_leave_every_other_turn_to_ready_tasks() {
    everywhere(async |handle| {
        let turns = Rc::new(RefCell::new(Vec::new()));
        for _ in 0..8 {
            let (inner, turns) = (handle.clone(), turns.clone());
            let stream = async move {
                inner.bulk_turn().await;
                turns.borrow_mut().push(inner.stats().turns);
            };
            handle.spawn(stream).unwrap();
        }
        let (inner, seen) = (handle.clone(), turns.clone());
        let busy = async move {
            while seen.borrow().len() < 8 {
                inner.yield_now().await;
            }
        };
        handle.spawn(busy).unwrap();
        until(&handle, || turns.borrow().len() == 8).await;
        assert!(turns.borrow().windows(2).all(|pair| pair[1] - pair[0] == 2), "{turns:?}");
    });
}

#[test]
fn short_transfers_share_a_turn_and_pass_no_stream() {
    everywhere(async |handle| {
        let turns = Rc::new(RefCell::new(Vec::new()));
        for kib in [[256].as_slice(), &[200; 7], &[256, 100]].concat() {
            let (inner, turns) = (handle.clone(), turns.clone());
            let transfer = async move {
                inner.bulk_share(kib << 10).await;
                turns.borrow_mut().push(inner.stats().turns);
            };
            handle.spawn(transfer).unwrap();
        }
        until(&handle, || turns.borrow().len() == 10).await;
        assert_eq!(Vec::from_iter(turns.borrow().chunk_by(PartialEq::eq).map(<[_]>::len)), [1, 5, 2, 1, 1]);
    });
}

#[test]
fn cancelled_waiters_delay_nobody() {
    everywhere(async |handle| {
        handle.bulk_turn().await;
        for _ in 0..3 {
            let given_up = handle.timeout(Duration::ZERO, handle.bulk_turn()).await;
            assert!(given_up.is_err(), "this turn's transfer was given away already");
        }
        handle.bulk_turn().await;
    });
}

/// Runs `step` as one poll of a task and returns the reported stalls.
fn stalls_of(step: fn()) -> Vec<weir_ring::Stall> {
    let told = Rc::new(RefCell::new(Vec::new()));
    let reactor = weir_ring::Reactor::new(&common::config()).unwrap();
    let handle = reactor.handle();
    let note = told.clone();
    handle.watch_stalls(Duration::from_millis(20), move |stall| note.borrow_mut().push(stall));
    let over = Rc::new(Cell::new(false));
    let done = over.clone();
    reactor.block_on(async move {
        handle
            .spawn(async move {
                step();
                done.set(true);
            })
            .unwrap();
        until(&handle, || over.get()).await;
    });
    drop(reactor);
    told.take()
}

#[test]
fn a_poll_that_sleeps_is_told_with_its_call() {
    let stalls = stalls_of(|| {
        sys::open_dir(std::path::Path::new("/")).unwrap();
        std::thread::sleep(Duration::from_millis(50));
    });
    let slow: Vec<_> = stalls.iter().filter(|s| s.took >= Duration::from_millis(50)).collect();
    assert_eq!(slow.len(), 1, "{stalls:?}");
    assert!(slow[0].poll && slow[0].how == StallCause::Slept && slow[0].call == "open_dir", "{stalls:?}");
    assert!(slow[0].to_string().contains("open_dir"));
}

#[test]
fn a_poll_that_computes_is_not_taken_for_a_sleep() {
    let stalls = stalls_of(|| {
        let begin = Instant::now();
        while begin.elapsed() < Duration::from_millis(50) {
            std::hint::spin_loop();
        }
    });
    assert!(stalls.iter().any(|s| s.poll && s.how == StallCause::Ran && s.call != "open_dir"), "{stalls:?}");
}

#[test]
fn a_poll_that_waits_for_its_own_pages_is_told_as_such() {
    let stalls = stalls_of(|| {
        // A page that was never written is not cached, so its first read is a major fault, unless the file
        // system is in memory. The file has no name, because `refused` runs this test at the same time.
        let file = tempfile::tempfile_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        file.set_len(4096).unwrap();
        let fd = std::os::fd::AsRawFd::as_raw_fd(&file);
        // SAFETY: this creates a mapping of one whole page of an open file. It is only read and never
        // unmapped.
        let page = unsafe {
            libc::mmap(std::ptr::null_mut(), 4096, libc::PROT_READ, libc::MAP_PRIVATE, fd, 0).cast::<u8>()
        };
        assert!(!page.is_null());
        // SAFETY: the address lies within the mapping, which no code changes.
        assert_eq!(unsafe { page.read_volatile() }, 0);
        std::thread::sleep(Duration::from_millis(30));
    });
    assert!(stalls.iter().any(|s| s.how == StallCause::Paged), "{stalls:?}");
}

#[test]
fn short_polls_are_not_told() {
    // The machine may take the CPU away for a long time, but not in all of ten runs.
    assert!((0..10).any(|_| stalls_of(|| {}).is_empty()));
}

/// Another thread wakes the reactor just when it goes to sleep. The kernel may then leave its flag for deferred work set.
#[test]
fn an_idle_reactor_sleeps_however_it_was_woken() {
    let reactor = Reactor::new(&ReactorConfig { spin: Duration::ZERO, ..config() }).unwrap();
    let (handle, (sender, mut mailbox)) = (reactor.handle(), mailbox(1));
    let asked = AtomicU32::new(0);
    let most_turns = std::thread::scope(|scope| {
        scope.spawn(|| {
            for round in 1..=WAKE_UPS {
                while asked.load(Ordering::Acquire) < round {
                    std::thread::yield_now();
                }
                (0..round % 200).for_each(|_| std::hint::spin_loop());
                sender.send(()).unwrap();
            }
        });
        reactor.block_on(async {
            let mut most = 0;
            for round in 1..=WAKE_UPS {
                asked.store(round, Ordering::Release);
                mailbox.recv().await;
                let before = handle.stats().turns;
                handle.sleep(Duration::from_micros(100)).await;
                most = most.max(handle.stats().turns - before);
            }
            most
        })
    });
    assert!(most_turns < 10, "{most_turns} turns without work");
}

#[test]
fn the_messages_of_one_turn_wake_their_receiver_once() {
    use std::sync::{Arc, Mutex};
    use std::task::{Context, Wake, Waker};

    /// Notes the number of waiting messages at each wake.
    struct Receiver(weir_ring::Sender<u32>, Mutex<Vec<usize>>);
    impl Wake for Receiver {
        fn wake(self: Arc<Self>) {
            self.1.lock().unwrap().push(self.0.len());
        }
    }
    everywhere(async |handle| {
        let (sender, mut messages) = mailbox(8);
        let receiver = Arc::new(Receiver(sender.clone(), Mutex::default()));
        assert!(messages.poll_recv(&mut Context::from_waker(&Waker::from(receiver.clone()))).is_pending());
        for message in 0..8 {
            let sender = sender.clone();
            handle.spawn(async move { sender.send_with_turn(message).unwrap() }).unwrap();
        }
        until(&handle, || !receiver.1.lock().unwrap().is_empty()).await;
        assert_eq!(*receiver.1.lock().unwrap(), [8]);
    });
}
