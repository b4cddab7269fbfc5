//! Checks that this version opens the data and state of released versions, with every object, listing, property and
//! setting.
//!
//! Each archive here has the directories of four or seven nodes, which were killed while small changes were only in their
//! journals. It also has the answers that the older version gave after a restart.
//! `cargo xtask upgrade --record REVISION` makes such an archive.

mod answers;
mod fifth;
mod fourth;
mod record;
mod second;
mod sixth;
mod third;
mod upgrade;
mod world;

use std::path::{Path, PathBuf};
use std::process::Command;

use answers::Recorded;
use record::{Begun, text};
use serde_json::json;
use world::World;

/// The archive of the first release.
const FIRST: &str = "d10e579.tar.gz";
/// The archive of the second release.
const SECOND: &str = "14351e95.tar.gz";
/// The archive of the third release.
const THIRD: &str = "9bec2aef.tar.gz";
/// The archive of the fourth release.
const FOURTH: &str = "4af956ea.tar.gz";
/// The archive of the fifth release.
const FIFTH: &str = "fe57ae35.tar.gz";
/// The archive of the sixth release.
const SIXTH: &str = "0621be4d.tar.gz";
/// The archive of the seventh release.
const SEVENTH: &str = "6b22026a.tar.gz";

/// The directory of the archives.
fn archives() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored")
}

/// Unpacks an archive. Objects have their metadata in extended attributes, so the test needs a file system with these.
fn unpack(archive: &Path, dir: &Path) {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--no-same-owner", "--xattrs", "--xattrs-include=user.*", "--file"]);
    let output = tar.arg(archive).arg("--directory").arg(dir).output().expect("GNU tar is installed");
    let messages = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && messages.is_empty(),
        "expected a file system that keeps extended attributes of users, got {}: {messages}\
         Set TMPDIR to a directory on ext4, XFS or Btrfs.",
        dir.display()
    );
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn data_of_released_versions_opens() {
    // One after the other, because the stored nodes have fixed addresses.
    [FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, SEVENTH].into_iter().for_each(opens);
}

fn opens(archive: &str) {
    let dir = tempfile::tempdir().unwrap();
    unpack(&archives().join(archive), dir.path());
    let read = |name: &str| std::fs::read(dir.path().join(name)).unwrap();
    let recorded: Vec<Recorded> = serde_json::from_slice(&read("answers.json")).unwrap();
    let begun: Vec<Begun> = serde_json::from_slice(&read("begun.json")).unwrap();
    assert!(recorded.len() > 100 && begun.len() == 2, "{} answers, {begun:?}", recorded.len());
    let has_third = ![FIRST, SECOND].contains(&archive);
    let has_fourth = has_third && archive != THIRD;
    let has_fifth = has_fourth && archive != FOURTH;
    let has_sixth = has_fifth && archive != FIFTH;
    let has_seventh = has_sixth && archive != SIXTH;
    if has_third {
        third::files::check(dir.path(), has_fifth, has_seventh);
    }

    let mut world = World::of_archive(dir.path());
    world.origin.reset();
    if has_fourth {
        fourth::block_origin(&world);
    }
    world.run();
    // Only a TTL that an operator has chosen outlasts the upgrade. In the sixth archive, 60 s is no such choice.
    let chosen = if has_fourth { fourth::DEFAULT_TTL } else { "0s" };
    let of_cluster = if has_seventh {
        "1m"
    } else if has_sixth {
        "0s"
    } else {
        chosen
    };
    assert_eq!(world.default_ttls(), [chosen, of_cluster].map(|ttl| json!(ttl)), "{archive}");
    world.never_expire();
    let compare = |world: &World, when: &str| {
        // An error names the node that answers.
        world.wait_for_sync();
        let found: Vec<String> = recorded.iter().flat_map(|answer| answer.differences(world)).collect();
        assert!(found.is_empty(), "{archive}, {when}: {} differences:\n{}", found.len(), found.join("\n"));
    };
    compare(&world, "first start");
    assert_eq!(world.origin.count("GET"), 0, "cached objects were read from their origin");
    // Restart, so that the nodes also read the state that this version has written.
    world.restart();
    assert_eq!(world.default_ttls(), [json!(null), json!(null)], "a choice after the upgrade stays");
    compare(&world, "second start");
    begun.iter().for_each(|begun| begun.complete(&world));
    for node in [0, world.nodes.len() - 1] {
        let new = text("new", 100);
        assert_eq!(world.of(node, "PUT /data/new", &[], &new).status, 200);
        assert_eq!(world.of(node, "GET /data/new", &[], b"").body, new);
    }
    if has_sixth {
        sixth::check(&world);
    }
    if has_fifth {
        fifth::check_before_write_back(&world);
    }
    if has_fourth {
        fourth::check(&world);
    }
    if has_fifth {
        fifth::check_write_back(&world);
    }
    if has_third {
        third::check(&world);
    }
    if archive != FIRST {
        second::check(&mut world);
    }
    if has_fifth {
        fifth::check_after_loss(&world);
    }
    if has_third {
        third::check_after_loss(&world);
        drop(world);
        let dir = tempfile::tempdir().unwrap();
        unpack(&archives().join(archive), dir.path());
        third::backup::check(dir.path(), &recorded, has_fourth);
    }
}
