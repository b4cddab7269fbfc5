//! Decides when a disk is stalled, and when it returns. It has no clock: the caller reports what it saw in each tick.
//!
//! A long wait alone proves nothing, because the disk may only be busy. It starts two probes, a read and a durable write.
//! The disk is stalled if a probe hangs while no other operation of that kind completes either.

use weir_types::limits::{DISK_HOLD_DOWN_TICKS, DISK_RELAPSE_TICKS, DISK_STALL_TICKS, DISK_SUSPECT_TICKS};

/// The operations that a disk does not complete.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Stall {
    /// The disk is in service.
    #[default]
    None,
    /// Writes hang, as on a frozen file system.
    Writes,
    /// Reads hang. The disk takes no writes either.
    All,
}

/// The state of a probe during one tick.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ProbeState {
    /// The last probe has ended, if there was one.
    #[default]
    Idle,
    /// It has not ended. But it has completed a step or waits for a CPU, or the disk has completed other such operations.
    Slow,
    /// It waits for a disk that has completed nothing.
    Blocked,
}

/// The observations of one tick.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskSample {
    /// Ticks for which the oldest request has waited.
    pub oldest_wait: u32,
    /// The same for reads alone.
    pub oldest_read: u32,
    /// The read probe.
    pub read_probe: ProbeState,
    /// The write probe.
    pub write_probe: ProbeState,
    /// Whether an operation is still running whose request was released.
    pub has_abandoned: bool,
}

/// The verdict on one disk, with its hysteresis.
#[derive(Clone, Debug, Default)]
pub struct StallDetector {
    stall: Stall,
    /// Consecutive ticks in which the read probe and the write probe were blocked.
    blocked: [u32; 2],
    /// Ticks with a responsive disk since the stall, or since the return.
    calm: u32,
    hold_down: u32,
    is_suspect: bool,
}

impl StallDetector {
    /// Whether the caller should keep probing the disk.
    pub fn wants_probes(&self) -> bool {
        self.is_suspect || self.stall != Stall::None
    }

    /// Takes the observations of one tick, and returns the verdict.
    pub fn step(&mut self, sample: DiskSample) -> Stall {
        let probes = [sample.read_probe, sample.write_probe];
        for (ticks, probe) in self.blocked.iter_mut().zip(probes) {
            *ticks = if probe == ProbeState::Blocked { ticks.saturating_add(1) } else { 0 };
        }
        self.is_suspect = sample.oldest_wait >= DISK_SUSPECT_TICKS;
        let seen = match self.blocked.map(|ticks| ticks >= DISK_STALL_TICKS) {
            [true, _] => Stall::All,
            // A read may wait for a lock that a hanging write holds.
            [_, true] if sample.oldest_read >= DISK_SUSPECT_TICKS + DISK_STALL_TICKS => Stall::All,
            [_, true] => Stall::Writes,
            _ => Stall::None,
        };
        match (self.stall, seen) {
            (Stall::None, Stall::None) => self.calm = self.calm.saturating_add(1),
            (Stall::None, _) => {
                let [least, most] = DISK_HOLD_DOWN_TICKS;
                let is_relapse = self.calm < DISK_RELAPSE_TICKS;
                self.hold_down = if is_relapse { (self.hold_down * 4).clamp(least, most) } else { least };
                (self.stall, self.calm) = (seen, 0);
            }
            // An abandoned change must take effect before any later one is planned.
            (_, Stall::None) if !sample.has_abandoned => {
                self.calm += u32::from(probes == [ProbeState::Idle; 2]);
                if self.calm >= self.hold_down {
                    (self.stall, self.calm) = (Stall::None, 0);
                }
            }
            _ => (self.stall, self.calm) = (self.stall.max(seen), 0),
        }
        self.stall
    }
}

#[cfg(test)]
mod tests {
    use super::ProbeState::{Blocked, Idle, Slow};
    use super::*;

    fn sample(read_probe: ProbeState, write_probe: ProbeState) -> DiskSample {
        DiskSample { read_probe, write_probe, ..DiskSample::default() }
    }

    fn ticks_until(detector: &mut StallDetector, sample: DiskSample, stall: Stall) -> Option<u32> {
        (1..=DISK_RELAPSE_TICKS).find(|_| detector.step(sample) == stall)
    }

    #[test]
    fn a_disk_that_makes_progress_is_only_probed() {
        let mut detector = StallDetector::default();
        for tick in 0..1000 {
            let probe = if tick % DISK_STALL_TICKS == 0 { Slow } else { Blocked };
            let busy = DiskSample { oldest_wait: tick, oldest_read: tick, ..sample(probe, probe) };
            assert_eq!(
                (detector.step(busy), detector.wants_probes()),
                (Stall::None, tick >= DISK_SUSPECT_TICKS)
            );
        }
    }

    #[test]
    fn reads_go_on_unless_they_hang_too() {
        for (sample, stall) in [
            (sample(Idle, Blocked), Stall::Writes),
            (sample(Blocked, Idle), Stall::All),
            (DiskSample { oldest_read: 99, ..sample(Idle, Blocked) }, Stall::All),
        ] {
            assert_eq!(ticks_until(&mut StallDetector::default(), sample, stall), Some(DISK_STALL_TICKS));
        }
    }

    #[test]
    fn a_disk_returns_after_its_abandoned_operations_and_later_after_each_relapse() {
        let (mut detector, well) = (StallDetector::default(), DiskSample::default());
        let outage = |detector: &mut StallDetector| {
            ticks_until(detector, sample(Idle, Blocked), Stall::Writes).unwrap();
            assert_eq!(ticks_until(detector, DiskSample { has_abandoned: true, ..well }, Stall::None), None);
            ticks_until(detector, well, Stall::None).unwrap()
        };
        assert_eq!([(); 5].map(|()| outage(&mut detector)), [4, 16, 64, 240, 240]);
        assert_eq!(ticks_until(&mut detector, well, Stall::Writes), None);
        assert_eq!(outage(&mut detector), 4);
    }
}
