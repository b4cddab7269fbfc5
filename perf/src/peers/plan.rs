//! The cases, the servers that take part in each, and the sizes of the object sets.

use clap::ValueEnum;
use serde::Serialize;

/// Number of objects in a hot set. The set has fewer if they would exceed [`HOT_BYTES`].
const HOT_NAMES: u64 = 10_000;
/// Largest hot set in bytes. All of it fits into the page cache.
const HOT_BYTES: u64 = 256 << 20;
/// Names for PUTs. PUTs overwrite them, so that page cache and disk space are reused.
const PUT_NAMES: u64 = 2_000;
const PUT_BYTES: u64 = 256 << 20;
/// Fewest names for PUTs: as many as there are connections, so that PUTs of the same name rarely overlap.
const PUT_NAMES_MIN: u64 = 64;

/// A case: the operation of the clients, and the state of the server's caches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Case {
    /// GET of a set that fits into memory
    GetHot,
    /// PUT that survives power loss
    PutDurable,
    /// PUT that survives only the death of the process
    PutRelaxed,
}

/// A server or program that takes part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contender {
    Weir,
    /// The same cluster, asked at the owner of each object.
    WeirRouted,
    Nginx,
    /// A `--peer`, by its index on the command line.
    Peer(usize),
}

impl Case {
    pub(crate) const ALL: [Self; 3] = [Self::GetHot, Self::PutDurable, Self::PutRelaxed];

    pub(crate) fn is_put(self) -> bool {
        matches!(self, Self::PutDurable | Self::PutRelaxed)
    }

    /// The bucket that this case uses.
    pub(crate) fn bucket(self) -> &'static str {
        match self {
            Self::GetHot => HOT,
            Self::PutDurable => DURABLE,
            Self::PutRelaxed => RELAXED,
        }
    }

    /// The servers of this case in the order of each round. Weir is the first.
    pub(crate) fn contenders(self, peers: usize) -> Vec<Contender> {
        let mut all = vec![Contender::Weir];
        all.extend((self == Self::GetHot).then_some(Contender::Nginx));
        all.extend((0..peers).map(Contender::Peer));
        all
    }
}

pub(crate) const HOT: &str = "perf-hot";
pub(crate) const DURABLE: &str = "perf-durable";
pub(crate) const RELAXED: &str = "perf-relaxed";

/// Numbers of names in the object sets of one size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sets {
    pub(crate) size: u64,
    pub(crate) hot: u64,
    pub(crate) put: u64,
}

impl Sets {
    pub(crate) fn of(size: u64) -> Self {
        Self {
            size,
            hot: (HOT_BYTES / size).clamp(1, HOT_NAMES),
            put: (PUT_BYTES / size).clamp(PUT_NAMES_MIN, PUT_NAMES),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_are_as_large_as_their_case_needs() {
        let check = |size: u64, hot: u64, put: u64| {
            assert_eq!(Sets::of(size), Sets { size, hot, put });
        };
        check(4 << 10, 10_000, 2_000);
        check(64 << 10, 4096, 2_000);
        check(1 << 20, 256, 256);
        check(16 << 20, 16, 64);
    }

    #[test]
    fn weir_takes_part_in_every_case() {
        for case in Case::ALL {
            let all = case.contenders(2);
            assert_eq!(all[0], Contender::Weir);
            assert_eq!(all[all.len() - 2..], [Contender::Peer(0), Contender::Peer(1)]);
        }
    }
}
