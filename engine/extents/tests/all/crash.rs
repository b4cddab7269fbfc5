//! Seeded histories with failing calls and crashes. No read may return wrong bytes, or a version that was invalidated.

use weir_extents::{Class, Extent};
use weir_store::sim::{Crash, Fault, Faulty, Random, SimDisk, block_on};

use crate::rig::{Rig, SMALL, bytes, key};

const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const FAULTS: [Fault; 7] = [
    Fault::Die { applied: false },
    Fault::Die { applied: true },
    Fault::Io { applied: false },
    Fault::Io { applied: true },
    Fault::NoSpace,
    Fault::Short,
    Fault::Shortage,
];

#[derive(Default)]
struct Model {
    /// The last version that was appended under any name.
    version: u64,
    /// For each name, the versions up to this one were invalidated.
    invalid: [u64; NAMES.len()],
    /// The reads that found a version of an earlier process.
    recovered: usize,
}

fn content(at: usize, version: u64) -> Vec<u8> {
    bytes(version << 8 | at as u64, (version * 977 % 2000) as usize)
}

impl Model {
    /// Errors are ignored, because the keeper must stay correct after them.
    fn step(&mut self, rig: &mut Rig, random: &mut Random) {
        let (at, slots) = (random.below(NAMES.len() as u64) as usize, rig.keeper.slots().0);
        match random.below(16) {
            0..5 => {
                self.version += 1;
                let (metadata, data) = (self.version.to_le_bytes(), content(at, self.version));
                let extent =
                    Extent { key: key(NAMES[at]), offset: 0, metadata: &metadata, data: &data, usage: 0 };
                drop(rig.append(Class(random.below(2) as u16), &[extent]));
            }
            5..7 => {
                if block_on(rig.keeper.invalidate(&[key(NAMES[at])])).is_ok() {
                    self.invalid[at] = self.version;
                }
            }
            7 => drop(block_on(rig.keeper.checkpoint())),
            8..10 => drop(block_on(rig.keeper.seal())),
            10..12 => {
                drop(block_on(rig.keeper.reclaim(random.below(slots.into()) as u32, |_| random.coin())))
            }
            12 => drop(block_on(rig.keeper.load(0))),
            13 if slots > 3 => drop(block_on(rig.keeper.shrink(|_| true))),
            _ if slots < 8 => drop(block_on(rig.keeper.grow())),
            _ => rig.disk.end_shortage(),
        }
    }

    fn check(&mut self, rig: &Rig, began: u64, seed: u64) {
        for (at, name) in NAMES.into_iter().enumerate() {
            let Ok(Some([metadata, data])) = rig.read(key(name), 0..usize::MAX) else { continue };
            let version = u64::from_le_bytes(metadata.try_into().unwrap());
            assert!(data == content(at, version), "seed {seed}: {name} has wrong bytes");
            assert!(version > self.invalid[at], "seed {seed}: version {version} of {name} has come back");
            self.recovered += usize::from(version <= began);
        }
    }
}

/// Returns the number of reads that found a version of an earlier process.
fn history(seed: u64) -> usize {
    let (mut random, mut model, mut disk) = (Random::new(seed), Model::default(), SimDisk::new());
    for epoch in 1..=8 {
        let (fault, began) = (FAULTS[random.below(FAULTS.len() as u64) as usize], model.version);
        if let Ok(mut rig) = Rig::open(Faulty::new(disk.clone(), random.below(160), fault), SMALL, epoch) {
            if random.coin() {
                drop(block_on(rig.keeper.load(0)));
                model.check(&rig, began, seed);
            }
            for _ in 0..random.below(60) {
                model.step(&mut rig, &mut random);
            }
            model.check(&rig, began, seed);
        }
        for crash in Crash::ALL {
            let next =
                Rig::open(crate::rig::healthy(disk.crash(crash, random.any())), SMALL, epoch + 1).unwrap();
            model.check(&next.loaded(), model.version, seed);
        }
        disk = disk.crash(Crash::ALL[random.below(Crash::ALL.len() as u64) as usize], random.any());
    }
    model.recovered
}

#[test]
fn no_crash_exposes_wrong_bytes_or_revives_an_invalidated_version() {
    assert!((0..20).map(history).sum::<usize>() > 200);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn the_same_holds_for_many_more_histories() {
    assert!((20..600).map(history).sum::<usize>() > 6000);
}
