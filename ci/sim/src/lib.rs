//! Deterministic simulation of a cluster.
//!
//! Several processes run in one thread, with the real code of `weir-agreement`, `weir-jobs`, `weir-replicas`,
//! `weir-cache` and `weir-store`, including openraft and redb. Their disks, their network and an origin are simulated.
//!
//! One seed decides everything: message delays and losses, network partitions, pauses and deaths of
//! processes, power losses, and the order of tasks. Nothing else has an influence, so the same seed gives the
//! same trace. Calls to other processes, to the state file and to the clock reach the simulation through
//! `Network`, `Db`, `Simulation`, `Backend` and `Target`. HTTP, sockets and the authentication of peers
//! are not simulated.
//!
//! | file | its part |
//! |---|---|
//! | `world` | time, tasks, random numbers |
//! | `net` | messages between processes |
//! | `disk` | a process's state file |
//! | `store` | a target's disk, and its committer |
//! | `drives` | hanging, full and slow devices below both |
//! | `stalls` | notices a stalled or full data disk |
//! | `content` | the bytes of objects |
//! | `shard` | serves the requests of clients |
//! | `wire` | requests about objects between processes |
//! | `probes` | notices unreachable data ports |
//! | `relay` | leads requests around a faulty owner |
//! | `spread` | hot objects |
//! | `origin` | the origin of a remote bucket |
//! | `cached`, `fills` | serve its objects |
//! | `blocks` | its partial objects, and eviction |
//! | `readers` | programs that read them while others write to the origin |
//! | `races` | fixed orders of their requests |
//! | `sights` | judges the answers that those programs get |
//! | `writers` | programs that write through, give up and retry, also while an owner is down |
//! | `pending` | accepts and sends the changes that the origin gets later |
//! | `savers` | programs that save checkpoints that way |
//! | `outcomes` | refusals, discards and lost disks, and the operator who deals with them |
//! | `promises` | judges their answers, and the order at the origin |
//! | `target` | the target's interface for `weir-replicas` |
//! | `backend` | the target's interface for jobs |
//! | `cluster` | the processes and their faults |
//! | `clients` | requests of clients and operators |
//! | `history` | changes of objects, and the answers that clients got |
//! | `ledger` | changes of protected objects, and the answers that clients got |
//! | `losses` | a protected bucket whose targets are killed, emptied and brought back |
//! | `gray` | hosts that half work, and the liveness rules |
//! | `scenarios` | scenarios with a fixed order of events |
//! | `removals` | such scenarios for abandoned removals of buckets |
//! | `schemes` | such scenarios for buckets with slices |
//! | `fanout` | counts the calls that each kind of request causes |
//! | `scale` | cache nodes, and large clusters |
//! | `checks` | invariants after every step |
//! | `tests` | random seeds, injected bugs, reproducibility |

#![cfg(test)]

mod backend;
mod blocks;
mod cached;
mod checks;
mod clients;
mod cluster;
mod content;
mod disk;
mod drives;
mod early;
mod fanout;
mod fills;
mod gray;
mod history;
mod ledger;
mod losses;
mod migration;
mod net;
mod origin;
mod outcomes;
mod pending;
mod probes;
mod promises;
mod races;
mod readers;
mod relay;
mod removals;
mod savers;
mod scale;
mod scenarios;
mod schemes;
mod shard;
mod sights;
mod spread;
mod stalls;
mod store;
mod target;
mod tests;
mod wire;
mod world;
mod writers;

use std::sync::LazyLock;

use checks::Wrong;
use world::World;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Prints an event with its time and its process, if `WEIR_SIMULATE_TRACE` is set. This is for the study of one seed.
#[expect(clippy::print_stdout, reason = "the trace is for a person")]
fn trace(event: std::fmt::Arguments<'_>) {
    static IS_ON: LazyLock<bool> = LazyLock::new(|| std::env::var_os("WEIR_SIMULATE_TRACE").is_some());
    if *IS_ON && let Some(world) = World::here() {
        println!("{:9.4} {:>2} {event}", world.elapsed().as_secs_f64(), world.place() as isize);
    }
}
