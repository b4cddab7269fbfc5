//! A cluster that is not finalized refuses a rolling upgrade, and takes one with a stop.

use std::path::PathBuf;

use super::world::World;
use super::{FIFTH, FOURTH, archives, unpack};
use crate::nodes::WEIR;

#[test]
#[ignore = "needs an older program: cargo xtask upgrade"]
fn a_wrong_upgrade_path_changes_nothing_and_names_the_steps() {
    let old = PathBuf::from(std::env::var_os("WEIR_OLD").expect("WEIR_OLD: the path of an older program"));
    for archive in [FOURTH, FIFTH] {
        let dir = tempfile::tempdir().unwrap();
        unpack(&archives().join(archive), dir.path());
        let mut world = World::of_archive(dir.path());
        world.program.clone_from(&old);
        world.run();
        assert_eq!(world.of(1, "PUT /data/before", &[], b"old").status, 200);
        world.kill_last();
        world.program = WEIR.into();
        let refused =
            world.command(world.nodes.len() - 1, &["serve", "--no-pin", "--shards", "1"]).output().unwrap();
        let text = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && text.contains("stop all nodes"), "{archive}: {text}");
        for program in [old.clone(), WEIR.into()] {
            world.program = program;
            world.restart();
            assert_eq!(world.of(1, "GET /data/before", &[], b"").body, b"old", "{archive}");
        }
    }
}
