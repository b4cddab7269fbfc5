use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use weir_cluster::{Bmd, ClusterUuid, Me, NetInfo, Node, NodeFlags, Role, Smap, hrw};

use super::*;

const MIB: u64 = 1 << 20;

fn id(number: usize) -> NodeId {
    NodeId::new(format!("target{number:04}")).unwrap()
}

/// The view of target 0.
fn view(targets: usize) -> ClusterView {
    let node = |id, role| Node::new(id, role, NetInfo::new("host", 1));
    let uuid = ClusterUuid::generate([1; 11]);
    let mut smap = Smap::new(uuid.clone(), 0, node(NodeId::new("gateway0").unwrap(), Role::Gateway));
    (0..targets).for_each(|number| smap.put(node(id(number), Role::Target)));
    ClusterView {
        me: Arc::new(Me { gateway: None, target: Some(id(0)) }),
        ..ClusterView::new(smap, Bmd::new(uuid))
    }
}

fn part(object: u64, size: u64, start: u64, len: u64) -> Part {
    let id = BlocksId::of(&ObjectName::new(format!("o{object}")).unwrap(), size, "", "");
    Part { id, size, range: ByteRange { start, len } }
}

/// How many of these reads the owner offers to one relay.
fn offered(reads: impl Iterator<Item = Part>) -> usize {
    let (heat, view, now) = (Heat::default(), view(2), Instant::now());
    reads.filter(|part| heat.offers(part, &view.smap.targets[&id(1)], now)).count()
}

#[test]
fn the_third_read_of_the_same_bytes_is_offered() {
    assert_eq!(offered((0..10).map(|_| part(1, 5 << 30, 0, 5 << 30))), 8);
    assert_eq!(offered((0..10).map(|_| part(1, 200_000, 0, 200_000))), 8);
    // Ten readers go through an object in step.
    assert_eq!(offered((0..1000).map(|n| part(1, 800 * MIB, n / 10 * 8 * MIB, 8 * MIB))), 998);
}

#[test]
fn passes_over_a_dataset_are_not_offered() {
    for range in [256 << 10, MIB, 8 * MIB, 64 * MIB] {
        let ranges = 64 * MIB / range;
        let pass = (0..100 * ranges).map(|n| part(n / ranges, 64 * MIB, n % ranges * range, range));
        assert_eq!(offered(pass.clone().chain(pass.clone()).chain(pass)), 0, "ranges of {range} bytes");
    }
    let random = (0..100_000).map(|n| part(hrw::mix(n) % 1000, MIB, 0, MIB));
    assert!(offered(random) < 200);
}

#[test]
fn ranks_in_the_same_order_get_copies_only_if_they_read_them_again() {
    let (view, now) = (view(9), Instant::now());
    let epoch = |heat: &Heat, objects: std::ops::Range<u64>, ranks: usize, range: u64| {
        let ranges =
            objects.flat_map(|n| (0..8 * MIB / range).map(move |at| part(n, 8 * MIB, at * range, range)));
        let reads = ranges.flat_map(|part| (0..ranks).map(move |rank| (part, id(1 + rank % 8))));
        reads.filter(|(part, relay)| heat.offers(part, &view.smap.targets[relay], now)).count() as u64 * range
    };
    for range in [8 * MIB, MIB] {
        let heat = Heat::default();
        // Each node completes the copy that it has begun.
        assert!(epoch(&heat, 0..1000, 8, range) <= 8 * 8 * MIB, "one rank at each node");
        assert!(epoch(&heat, 1000..1100, 32, range) >= 99 * 30 * 8 * MIB, "four ranks at each node");
    }
}

#[test]
fn a_model_is_hot_beside_training() {
    let read = |n| if n % 1000 == 0 { part(0, 1 << 30, 0, 1 << 30) } else { part(n, MIB, 0, MIB) };
    assert_eq!(offered((0..20_000).map(read)), 18);
}

#[test]
fn an_idle_object_is_forgotten() {
    let (heat, view, now) = (Heat::default(), view(2), Instant::now());
    let read = |seconds| {
        heat.offers(&part(1, MIB, 0, MIB), &view.smap.targets[&id(1)], now + Duration::from_secs(seconds))
    };
    assert_eq!([0, 1, 2, 3, 100].map(read), [false, false, true, true, false]);
}

#[test]
fn a_thousand_keepers_share_the_sending() {
    let (heat, mut view, now, hot) =
        (Heat::default(), view(1001), Instant::now(), part(1, 1 << 30, 0, 1 << 30));
    for number in [1, 1].into_iter().chain(1..=1000) {
        heat.offers(&hot, &view.smap.targets[&id(number)], now);
    }
    let (mut sent, stripes) = (BTreeMap::<Option<NodeId>, u64>::new(), 500);
    for stripe in 0..stripes {
        let mut depths = BTreeMap::new();
        for keeper in (1..=1000).map(id) {
            let source = heat.source(&view, hot.id, &keeper, stripe, now);
            // A source that is not an earlier keeper has no depth yet.
            depths.insert(keeper, source.as_ref().map_or(1, |source| depths[source] + 1));
            *sent.entry(source).or_default() += 1;
        }
        assert!(depths.values().all(|depth| *depth < 64));
    }
    assert_eq!(sent[&None], stripes, "the owner sends the object once");
    assert!(sent.values().all(|sent| *sent < 2 * stripes), "{:?}", sent.values().max());

    Arc::make_mut(&mut view.smap).set_flags(id(1).as_str(), NodeFlags::AWAY, NodeFlags::default());
    assert_eq!(heat.source(&view, hot.id, &id(2), 0, now), None);
}

#[test]
fn redirected_clients_are_spread_evenly() {
    let (heat, view, now) = (Heat::default(), view(6), Instant::now());
    let mut clients = BTreeMap::from([(id(0), 1)]);
    for _ in 1..24 {
        *clients.entry(heat.server(&view, &part(1, MIB, 0, MIB), now).unwrap()).or_default() += 1;
    }
    assert_eq!(Vec::from_iter(clients.into_values()), [4; 6]);
}

#[test]
fn the_servers_follow_the_readers_and_not_the_ranges() {
    let (heat, mut view, now) = (Heat::default(), view(100), Instant::now());
    let read = |view: &ClusterView, ranges: std::ops::Range<u64>| {
        let parts = ranges.flat_map(|range| [part(1, 1024 * MIB, range * 8 * MIB, 8 * MIB); 8]);
        std::collections::BTreeSet::from_iter(parts.map(|part| heat.server(view, &part, now).unwrap()))
    };
    let mut servers = read(&view, 0..64);
    assert_eq!(servers.len(), 4);
    let offline = servers.pop_last().unwrap();
    Arc::make_mut(&mut view.smap).set_flags(offline.as_str(), NodeFlags::AWAY, NodeFlags::default());
    assert_eq!(read(&view, 64..128), servers);
}

#[test]
fn a_request_is_read_as_it_was_written() {
    for asker in [None, Some(id(2))] {
        let want = Want { part: part(1, 10, 2, 8), owner: id(1), asker };
        assert_eq!(Want::parse(&want.to_string()), Some(want));
    }
    for outside in [part(1, 10, 3, 8), part(1, 10, 0, 0), part(1, 10, u64::MAX, 2)] {
        assert_eq!(Want::parse(&format!("{outside} {}", id(1))), None);
    }
}

/// An owner that refers to a keeper, whose answer breaks at a position. Each byte is its own position.
struct Breaking {
    at: u64,
    asked: RefCell<Vec<(NodeId, u64)>>,
}

impl Suppliers for Breaking {
    type Body = (u64, bool);
    type Piece = Vec<u8>;
    type Error = ();

    async fn ask(&self, node: &NodeId, want: &Want) -> Result<Supply<(u64, bool)>, ()> {
        self.asked.borrow_mut().push((node.clone(), want.part.range.start));
        Ok(match want.asker {
            Some(_) => Supply::Referral(id(1)),
            None => Supply::Bytes((want.part.range.start, *node == id(1))),
        })
    }

    async fn read(&self, (at, may_break): &mut (u64, bool), _: u64) -> Result<Vec<u8>, ()> {
        *at += 1;
        if *may_break && *at > self.at { Err(()) } else { Ok(vec![*at as u8 - 1]) }
    }

    fn unwanted_referral(&self) {}
}

#[test]
fn the_owner_continues_where_a_keeper_stopped() {
    let suppliers = Breaking { at: 5, asked: RefCell::default() };
    let mut feed = Feed::new(Want { part: part(1, 10, 2, 6), owner: id(0), asker: Some(id(2)) });
    let pieces = std::iter::from_fn(|| feed.next(&suppliers, 10).now_or_never().unwrap().unwrap());
    assert_eq!(Vec::from_iter(pieces.flatten()), [2, 3, 4, 5, 6, 7]);
    assert_eq!(suppliers.asked.into_inner(), [(id(0), 2), (id(1), 2), (id(0), 5)]);
}
