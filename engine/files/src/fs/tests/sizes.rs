//! `stat` and `open` of replaced files.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::bucket::{Bucket, Fault};
use super::host::Machine;
use super::kernel::Kernel;
use crate::Errno;

fn site(files: u32) -> (Arc<Mutex<Bucket>>, Kernel) {
    let bucket = Arc::<Mutex<Bucket>>::default();
    (0..files).for_each(|name| drop(bucket.lock().put(&name.to_string(), vec![0; 5], None)));
    (bucket.clone(), Kernel::on(&bucket, Machine { is_read_only: true, ..Machine::default() }))
}

fn spend_tokens(host: &Kernel) {
    (0..40).for_each(|_| drop(host.size("0")));
}

#[test]
fn a_stale_size_never_meets_other_bytes_and_no_open_fails_without_a_stat() {
    let mut failures = 0;
    for seed in 0..30 {
        let ((bucket, mut host), mut random) = (site(20), StdRng::seed_from_u64(seed));
        // Each thread's last size of a file, and whether that was stale.
        let (mut sizes, mut with_stat) = (HashMap::new(), HashSet::new());
        for round in 0..500 {
            let name = random.random_range(1..20).to_string();
            let (thread, size) = (random.random_range(1..4), bucket.lock().get(&name).unwrap().len() as u64);
            host.thread = thread;
            match random.random_range(0..40) {
                0 => host.restart_worker(),
                1 => host.idle(random.random_range(0..70)),
                2 => host.files.confirm_sizes(),
                3..6 => spend_tokens(&host),
                // No size comes twice.
                6..14 => drop(bucket.lock().put(&name, vec![0; 6 + round * 37 % 503], None)),
                14..28 if thread != 3 && name.len() > 1 => {
                    with_stat.insert(name.clone());
                    let shown = host.size(&name).unwrap();
                    sizes.insert((thread, name), (shown, shown != size));
                }
                _ => match (host.load(&name), sizes.remove(&(thread, name.clone()))) {
                    (Ok(bytes), Some((shown, true))) => assert_eq!(bytes.len() as u64, shown, "seed {seed}"),
                    (Ok(_), _) => {}
                    (Err(failure), _) => {
                        assert!(failure.errno == Errno::EIO && with_stat.contains(&name), "seed {seed}");
                        assert_eq!(host.size(&name).unwrap(), host.load(&name).unwrap().len() as u64);
                        failures += 1;
                    }
                },
            }
        }
    }
    assert!(failures > 0);
}

#[test]
fn a_replacement_after_a_confirmed_stat_fails_no_open() {
    let (bucket, mut host) = site(3);
    host.list("").and(host.size("1")).unwrap();
    bucket.lock().put("1", vec![0; 9], None);
    spend_tokens(&host);
    host.size("2").unwrap();
    host.idle(2);
    host.files.confirm_sizes();
    bucket.lock().put("2", vec![0; 9], None);
    assert_eq!(["1", "2"].map(|name| host.load(name).unwrap().len()), [9, 9]);
}

#[test]
fn a_scan_sees_all_earlier_changes_for_few_requests_and_records() {
    let (bucket, host) = site(300);
    host.list("").unwrap();
    (0..300).for_each(|name| drop(bucket.lock().put(&name.to_string(), vec![0; 5 + name / 40], None)));
    for name in 0..300 {
        assert_eq!(host.size(&name.to_string()).unwrap(), 5 + name / 40);
        assert!(host.files.tree().shown.len() <= 12);
    }
    let requests = bucket.lock().requests;
    assert!(requests <= 32 + 300 / 12, "{requests}");
}

fn failing_opens<const N: usize>(host: &mut Kernel, threads: [u32; N]) -> [bool; N] {
    threads.map(|thread| {
        host.thread = thread;
        host.load("1").inspect_err(|failure| assert_eq!(failure.errno, Errno::EIO)).is_err()
    })
}

#[test]
fn each_program_that_may_have_got_a_stale_size_fails_once() {
    for (is_immutable, seconds) in [(false, 2), (true, 2), (false, 3601), (true, 3601)] {
        let (bucket, _) = site(2);
        let mut host =
            Kernel::on(&bucket, Machine { is_read_only: true, is_immutable, ..Machine::default() });
        spend_tokens(&host);
        bucket.lock().put("1", vec![0; 9], None);
        assert_eq!(host.size("1").unwrap(), 5);
        host.link.1.ended.lock().push(1);
        host.files.confirm_sizes();
        host.idle(seconds);
        host.files.confirm_sizes();
        if !is_immutable {
            host.restart_worker();
            host.thread = 4;
            assert_eq!((host.size("1").unwrap(), host.load("1").unwrap().len()), (9, 9));
        }
        assert_eq!(failing_opens(&mut host, [100, 2, 3, 2, 3, 101]), [true, true, true, false, false, false]);
    }
}

#[test]
fn a_size_from_an_outage_fails_an_open_unless_it_is_superseded() {
    for step in ["nothing", "stat", "save"] {
        let (bucket, _) = site(2);
        let mut host = Kernel::new(&bucket, 0);
        host.size("1").unwrap();
        bucket.lock().put_at_origin("1", vec![0; 9]);
        bucket.lock().fault = Some(Fault::OriginOutage);
        assert_eq!(host.size("1").unwrap(), 5);
        bucket.lock().fault = None;
        match step {
            "stat" => assert_eq!(host.size("1").unwrap(), 9),
            "save" => {
                host.save("1", "w", b"own").unwrap();
                bucket.lock().put_at_origin("1", b"own".into());
            }
            _ => {}
        }
        assert_eq!(failing_opens(&mut host, [1, 1]), [step == "nothing", false], "{step}");
    }
}

#[test]
fn a_replaced_file_fails_once_through_a_bind_mount_and_never_by_its_name() {
    let (bucket, reader) = site(2);
    for (mut host, size) in [(reader, 7), (Kernel::new(&bucket, 0), 9)] {
        let (node, link) = (host.node("1").unwrap(), host.link.clone());
        host.load("1").unwrap();
        host.files.tree().using(node).unwrap().has_all_pages = !link.1.is_read_only;
        bucket.lock().put("1", vec![0; size], None);
        host.thread = 2;
        let errors = [(); 3].map(|()| {
            host.send(|files, request| files.open_to_read(node, request, &mut &*link))
                .err()
                .map(|failure| failure.errno)
        });
        assert_eq!(errors, [Some(Errno::ESTALE), Some(Errno::EIO), None]);
        assert_eq!(failing_opens(&mut host, [3]), [false]);
    }
}

/// A process scans more replaced files than the table holds, and ends. Returns the keys of its stale sizes.
fn scan_and_exit(bucket: &Mutex<Bucket>, host: &mut Kernel) -> Vec<String> {
    spend_tokens(host);
    host.list("").unwrap();
    let mut names = Vec::from_iter((1..30).map(|name| name.to_string()));
    names.iter().for_each(|name| drop(bucket.lock().put(name, vec![0; 9], None)));
    names.retain(|name| host.size(name).unwrap() == 5);
    host.link.1.ended.lock().push(1);
    host.thread = 2;
    assert_eq!((names.len(), records_after(host, 2)), (12, 12));
    names
}

fn records_after(host: &mut Kernel, seconds: u64) -> usize {
    host.idle(seconds);
    (0..3).for_each(|_| host.files.confirm_sizes());
    host.files.tree().shown.len()
}

#[test]
fn a_full_table_keeps_each_stale_size_until_it_is_reported() {
    for fault in [None, Some(Fault::OriginOutage), Some(Fault::Unlisted)] {
        let (bucket, mut host) = site(30);
        let names = scan_and_exit(&bucket, &mut host);
        bucket.lock().fault = fault;
        assert_eq!(records_after(&mut host, 4000), 12);
        bucket.lock().fault = None;
        host.restart_worker();
        for name in names {
            assert_eq!(host.load(&name).unwrap_err().errno, Errno::EIO);
            assert_eq!(host.load(&name).unwrap().len(), 9);
        }
        assert_eq!(records_after(&mut host, 2), 0);
    }
}

#[test]
fn a_further_change_frees_the_record_of_an_ended_process() {
    let (bucket, mut host) = site(30);
    let names = scan_and_exit(&bucket, &mut host);
    bucket.lock().put(&names[0], vec![0; 11], None);
    bucket.lock().objects.remove(&names[1]);
    assert_eq!(records_after(&mut host, 4000), 10);
    let requests = bucket.lock().requests;
    assert_eq!((records_after(&mut host, 60), bucket.lock().requests), (10, requests));
}
