//! The requests that wait for an origin, and the changes of other hosts that must show without them.

use super::site;
use crate::Errno;

#[test]
fn a_new_file_costs_its_lookup_and_its_upload_and_an_exclusive_one_also_its_claim() {
    let (bucket, [mut host, _]) = site(true);
    // A lookup sends a listing and a HEAD together.
    for (mode, requests) in [("w", 2 + 1), ("x", 2 + 2)] {
        let before = bucket.lock().origin_requests;
        (0..20).for_each(|name| host.save(&format!("{mode}{name}"), mode, b"1").unwrap());
        assert_eq!(bucket.lock().origin_requests - before, requests * 20, "{mode}");
    }
}

#[test]
fn a_thread_that_creates_many_files_sees_the_writes_of_others_at_once() {
    let (bucket, [mut host, mut other]) = site(true);
    (0..20).for_each(|name| host.save(&name.to_string(), "x", b"1").unwrap());
    other.save("file", "w", b"2").and(other.make_dir("dir")).unwrap();
    assert!(host.load("file").unwrap() == b"2" && host.list("dir").unwrap().is_empty());

    let write_directly = |key| {
        bucket.lock().put(key, vec![3], None);
        bucket.lock().written.clear();
    };
    write_directly("claimed");
    assert_eq!(host.save("claimed", "x", b"1").unwrap_err().errno, Errno::EEXIST);
    write_directly("read");
    assert_eq!(host.load("read").unwrap(), [3]);
}

#[test]
fn the_files_of_a_directory_that_was_just_listed_need_no_origin_unless_a_host_has_changed_them() {
    let (bucket, [host, mut other]) = site(true);
    ["a", "b", "c", "d"].into_iter().for_each(|key| drop(bucket.lock().put(key, vec![1], None)));
    bucket.lock().written.clear();
    host.list("").unwrap();
    let before = bucket.lock().origin_requests;
    assert_eq!([host.size("a").unwrap(), host.size("b").unwrap()], [1, 1]);
    assert_eq!(bucket.lock().origin_requests, before);

    other.save("c", "w", b"22").and(other.remove("d")).unwrap();
    assert_eq!((host.size("c").unwrap(), host.size("d").unwrap_err().errno), (2, Errno::ENOENT));
}

#[test]
fn a_directory_outlasts_its_files_if_two_hosts_delete_them() {
    let (bucket, [mut host, mut other]) = site(true);
    ["d/a", "d/b"].into_iter().for_each(|key| drop(bucket.lock().put(key, vec![1], None)));
    let name = host.name("d/a").unwrap().0;
    other.remove("d/b").unwrap();
    host.send(|files, request| files.unlink(name, request)).unwrap();
    assert!(bucket.lock().objects.keys().eq(["d/"]));
}
