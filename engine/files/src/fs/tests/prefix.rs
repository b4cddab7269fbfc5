//! Programs in the mount of a prefix while another host replaces that prefix.

use super::bucket::Fault;
use super::host::Machine;
use super::kernel::Kernel;
use super::site;
use crate::{Cluster as _, Errno, ROOT};

const FILES: [&str; 3] = ["a", "b", "sub/c"];

fn mounted(is_read_only: bool) -> Kernel {
    Kernel::on(
        &site(false).0,
        Machine { has_prefix: true, has_node: true, is_read_only, ..Machine::default() },
    )
}

fn publish(host: &Kernel, text: &str) {
    for dir in ["sub", ""] {
        host.link.report_removal(dir).unwrap();
    }
    let mut bucket = host.link.0.lock();
    FILES.iter().for_each(|name| drop(bucket.put(name, text.into(), None)));
    bucket.clock += 60_000_000_000;
}

fn rename_away(host: &Kernel) {
    let mut bucket = host.link.0.lock();
    bucket.renames.push((String::new(), "../old/".into()));
    for (key, (bytes, _)) in std::mem::take(&mut bucket.objects) {
        bucket.put(&format!("../old/{key}"), bytes, None);
    }
}

#[test]
fn a_prefix_that_was_renamed_away_is_not_shown_as_empty() {
    for is_read_only in [false, true] {
        let mut host = mounted(is_read_only);
        publish(&host, "old");
        host.list("").and_then(|_| host.load("a")).unwrap();
        rename_away(&host);
        host.idle(1);
        host.load("a").unwrap_err();
        for _ in 0..2 {
            assert_eq!(host.list("").unwrap_err().errno, Errno::ESTALE);
            host.files.stat(ROOT, 1).unwrap();
            host.restart_worker();
        }
        publish(&host, "new");
        assert_eq!(host.list("").unwrap(), ["a", "b", "sub"]);
        host.link.0.lock().objects.clear();
        host.idle(61);
        assert_eq!(host.list("").unwrap(), [""; 0]);
    }
    let mut host = mounted(false);
    publish(&host, "old");
    host.list("").unwrap();
    rename_away(&host);
    host.save("a", "w", b"new").and_then(|()| host.remove("a")).unwrap();
    assert_eq!(host.list("").unwrap(), [""; 0]);
}

#[test]
fn an_open_file_follows_its_prefix_or_is_stored_aside() {
    for (mode, is_denied) in ["w", "a"].into_iter().flat_map(|mode| [(mode, false), (mode, true)]) {
        let mut host = mounted(false);
        publish(&host, "old");
        let handle = host.open("a", mode).unwrap();
        host.write(handle, (mode != "a").then_some(0), b"late").unwrap();
        rename_away(&host);
        host.link.0.lock().fault = is_denied.then_some(Fault::DenialOutside);
        assert_eq!(host.load("a").unwrap_err().errno, Errno::ENOENT);
        assert_eq!(host.close(handle).is_err(), is_denied);
        host.reboot();
        host.idle(5);
        assert!(host.link.0.lock().objects.keys().all(|key| key.starts_with("../")));
        publish(&host, "new");
        host.idle(5);
        host.remove("b").unwrap();
        let names = host.list("").unwrap();
        let aside =
            names.iter().find(|name| name.starts_with("unsaved-")).map(|name| host.load(name).unwrap());
        let moved = String::from_utf8(host.link.0.lock().get("../old/a").unwrap()).unwrap();
        let expected = if mode == "a" { "oldlate" } else { "late" };
        assert_eq!(
            (&*moved, aside),
            if is_denied { ("old", Some(b"late".into())) } else { (expected, None) }
        );
        assert_eq!(host.load("a").unwrap(), b"new");
    }
}

#[test]
fn a_program_that_works_in_a_replaced_prefix_gets_its_successor() {
    for mut host in [false, true].map(mounted) {
        publish(&host, "old");
        host.enter("");
        FILES.iter().for_each(|name| drop(host.load(name).unwrap()));
        rename_away(&host);
        publish(&host, "new");
        host.idle(1);
        assert_eq!(FILES.map(|name| host.load(name).unwrap()), [b"new"; 3]);
    }
}
