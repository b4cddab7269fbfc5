//! `stat` and `open` of replaced files in a read-only mount.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::bucket::Bucket;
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
fn a_stale_size_never_meets_other_bytes_and_only_callers_of_stat_fail() {
    let mut failures = 0;
    for seed in 0..30 {
        let ((bucket, mut host), mut random) = (site(20), StdRng::seed_from_u64(seed));
        // Each thread's last size of a file, and whether that was stale.
        let mut sizes = HashMap::new();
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
                14..28 if thread != 3 => {
                    let shown = host.size(&name).unwrap();
                    sizes.insert((thread, name), (shown, shown != size));
                }
                _ => match (host.load(&name), sizes.remove(&(thread, name.clone()))) {
                    (Ok(bytes), Some((shown, true))) => assert_eq!(bytes.len() as u64, shown, "seed {seed}"),
                    (Ok(_), _) => {}
                    (Err(failure), shown) => {
                        assert!(failure.errno == Errno::EIO && shown.is_some(), "seed {seed}");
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
