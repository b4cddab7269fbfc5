//! The cases, the servers that take part in each, and the sizes of the object sets.

use clap::ValueEnum;
use serde::Serialize;

/// Number of objects in a hot set. The set has fewer if they would exceed [`HOT_BYTES`].
const HOT_NAMES: u64 = 10_000;
/// Largest hot set in bytes. All of it fits into the page cache.
const HOT_BYTES: u64 = 256 << 20;
/// Number of objects in the cold 4K set: ten times the usual limit of open files.
pub(crate) const COLD_NAMES: u64 = 200_000;
/// Largest cold set in bytes.
const COLD_BYTES: u64 = 1 << 30;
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
    /// GET of a set larger than the server's memory cgroup
    GetCold,
    /// The same after inodes and dentries were dropped
    GetColdInodes,
    /// GET of each object of that set once, as in an epoch, after the page cache was dropped
    GetOnce,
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
    NginxSendfile,
    NginxDirectio,
    Fio,
    /// A `--peer`, by its index on the command line.
    Peer(usize),
}

impl Case {
    pub(crate) const ALL: [Self; 6] =
        [Self::GetHot, Self::GetCold, Self::GetColdInodes, Self::GetOnce, Self::PutDurable, Self::PutRelaxed];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::GetHot => "get-hot",
            Self::GetCold => "get-cold",
            Self::GetColdInodes => "get-cold-inodes",
            Self::GetOnce => "get-once",
            Self::PutDurable => "put-durable",
            Self::PutRelaxed => "put-relaxed",
        }
    }

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::GetHot => "GET, hot",
            Self::GetCold => "GET, cold",
            Self::GetColdInodes => "GET, cold, inodes and dentries dropped before each run",
            Self::GetOnce => "GET, each object once",
            Self::PutDurable => "PUT, durable",
            Self::PutRelaxed => "PUT, relaxed",
        }
    }

    /// Whether the server's memory is limited in this case.
    pub(crate) fn is_cold(self) -> bool {
        matches!(self, Self::GetCold | Self::GetColdInodes | Self::GetOnce)
    }

    pub(crate) fn is_put(self) -> bool {
        matches!(self, Self::PutDurable | Self::PutRelaxed)
    }

    /// The bucket that this case uses.
    pub(crate) fn bucket(self) -> &'static str {
        match self {
            Self::GetHot => HOT,
            Self::GetCold | Self::GetColdInodes | Self::GetOnce => COLD,
            Self::PutDurable => DURABLE,
            Self::PutRelaxed => RELAXED,
        }
    }

    /// The servers of this case in the order of each round. Weir is the first.
    pub(crate) fn contenders(self, peers: usize) -> Vec<Contender> {
        let mut all = vec![Contender::Weir];
        match self {
            Self::GetHot => all.push(Contender::NginxSendfile),
            Self::GetCold => all.extend([Contender::NginxDirectio, Contender::NginxSendfile, Contender::Fio]),
            Self::GetColdInodes | Self::GetOnce => all.push(Contender::NginxDirectio),
            Self::PutDurable => all.push(Contender::Fio),
            Self::PutRelaxed => {}
        }
        all.extend((0..peers).map(Contender::Peer));
        all
    }
}

impl std::fmt::Display for Case {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

pub(crate) const HOT: &str = "perf-hot";
pub(crate) const COLD: &str = "perf-cold";
pub(crate) const DURABLE: &str = "perf-durable";
pub(crate) const RELAXED: &str = "perf-relaxed";

/// Numbers of names in the object sets of one size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sets {
    pub(crate) size: u64,
    pub(crate) hot: u64,
    pub(crate) cold: u64,
    pub(crate) put: u64,
}

impl Sets {
    pub(crate) fn of(size: u64, cold_names: u64) -> Self {
        Self {
            size,
            hot: (HOT_BYTES / size).clamp(1, HOT_NAMES),
            cold: (COLD_BYTES / size).clamp(1, cold_names),
            put: (PUT_BYTES / size).clamp(PUT_NAMES_MIN, PUT_NAMES),
        }
    }

    /// Number of names in the bucket of a case.
    pub(crate) fn names(&self, case: Case) -> u64 {
        match case {
            Case::GetHot => self.hot,
            Case::GetCold | Case::GetColdInodes | Case::GetOnce => self.cold,
            Case::PutDurable | Case::PutRelaxed => self.put,
        }
    }

    /// Extra memory in bytes for a server in cold cases, on top of its use after startup. It covers page cache for a
    /// twentieth of the set, and buffers for all connections.
    pub(crate) fn cold_slack(&self, connections: usize) -> u64 {
        self.cold * self.size / 20 + connections as u64 * (2 * self.size).min(1 << 20)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_are_as_large_as_their_case_needs() {
        let check = |size: u64, hot: u64, cold: u64, put: u64| {
            assert_eq!(Sets::of(size, COLD_NAMES), Sets { size, hot, cold, put });
        };
        check(4 << 10, 10_000, 200_000, 2_000);
        check(64 << 10, 4096, 16_384, 2_000);
        check(1 << 20, 256, 1024, 256);
        check(16 << 20, 16, 64, 64);
    }

    #[test]
    fn a_limit_leaves_most_of_a_cold_set_outside() {
        for size in [4 << 10, 64 << 10, 1 << 20, 16 << 20] {
            let sets = Sets::of(size, COLD_NAMES);
            assert!(sets.cold_slack(64) * 8 < sets.cold * size, "{size}");
        }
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
