//! The times of directories, and the inode numbers in them.

use super::host::Machine;
use super::kernel::Kernel;
use super::site;

fn time(host: &Kernel, dir: &str) -> u64 {
    host.files.stat(host.node(dir).unwrap(), 1).unwrap().modified_ns
}

#[test]
fn only_a_new_name_makes_a_directory_the_newest() {
    type Change = fn(&mut Kernel) -> crate::Result<()>;
    let changes: [(Change, &str); 5] = [
        (|host| host.save("old/state", "w", b"2").and(host.save("old/state", "w", b"3")), "new"),
        (|host| host.save("old/state", "r+", b"2").and(host.save("old/state", "a", b"3")), "new"),
        (|host| host.files.touch(host.node("old/state")?), "new"),
        (|host| host.save("old/more", "x", b"2"), "old"),
        (|host| host.save("tmp", "w", b"2").and(host.rename("tmp", "old/state")), "old"),
    ];
    for (number, (change, newest)) in changes.into_iter().enumerate() {
        let (bucket, [mut host, other]) = site(number % 2 == 0);
        ["old/state", "new/state"].into_iter().for_each(|key| drop(bucket.lock().put(key, vec![1], None)));
        change(&mut host).unwrap();
        let reader = Kernel::on(&bucket, Machine { is_read_only: true, ..Default::default() });
        for host in [other, reader] {
            assert_eq!(
                ["old", "new"].into_iter().max_by_key(|dir| time(&host, dir)),
                Some(newest),
                "{number}"
            );
        }
    }
}

#[test]
fn the_time_of_a_large_directory_follows_its_last_page_and_otherwise_stays() {
    for reads_names in [false, true] {
        let (bucket, [mut host, _]) = site(true);
        bucket.lock().page_names = Some(3);
        (10..20).for_each(|name| drop(bucket.lock().put(&format!("d/{name}"), vec![1], None)));
        let mut last = time(&host, "d");
        let mut has_advanced = || {
            match reads_names {
                true => drop(host.list("d").unwrap()),
                false => host.idle(1),
            }
            let now = time(&host, "d");
            std::mem::replace(&mut last, now) < now
        };
        assert!(!has_advanced() && !has_advanced());
        bucket.lock().put("d/20", vec![1], None);
        assert!(has_advanced() && !has_advanced());
        bucket.lock().objects.remove("d/17");
        assert!(has_advanced() && !has_advanced());
    }
}

#[test]
fn readdir_and_stat_agree_on_inode_numbers() {
    for is_remote in [false, true] {
        let (bucket, [mut host, mut other]) = site(is_remote);
        ["closed", "replaced", "tmp"].into_iter().for_each(|name| host.save(name, "w", b"1").unwrap());
        host.make_dir("d").and(host.rename("d", "dir")).and(host.rename("tmp", "renamed")).unwrap();
        host.open("open", "w").and(other.save("replaced", "w", b"2")).unwrap();
        let reader = Kernel::on(&bucket, Machine { is_read_only: true, ..Default::default() });
        for host in [host, other, reader] {
            let entries = host.entries("").unwrap();
            assert!(entries.len() >= 4);
            for (name, number) in entries {
                assert_eq!(host.files.stat(host.node(&name).unwrap(), 1).unwrap().number, number, "{name}");
            }
        }
    }
}
