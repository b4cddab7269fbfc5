//! Counts the requests that programs cost an origin 50 ms away. All their copies are old at first, as after a restart.

use weir_cluster::hrw::mix;

use super::*;
use crate::read::judge;
use crate::rule::{Demand, Want};
use crate::testing::{Rig, pass, record};

const TICK: f64 = 0.05;

#[derive(Default, Debug)]
struct Costs {
    reads: u64,
    checks: u64,
    pages: u64,
}

impl Costs {
    /// The fees at AWS, relative to those of no cache.
    fn fee(&self) -> f64 {
        (self.checks as f64 + 12.5 * self.pages as f64) / self.reads.max(1) as f64
    }
}

/// How the origin lists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Origin {
    Sound,
    /// Its credentials may list only below this prefix.
    Below(&'static str),
    /// Its pages lack a third of their names.
    Gaps,
    /// Its pages have names from all over the bucket.
    Unordered,
    /// It ignores `start-after`.
    Repeats,
    /// Each page takes three requests.
    Costly,
}

/// The origin, and a keeper that holds its pages.
struct Keeper<'k> {
    rig: &'k Rig,
    origin: Origin,
    /// The mark of each name.
    marks: Vec<u64>,
    held: SpanMap<(Moment, Vec<usize>)>,
}

impl Keeper<'_> {
    fn page(&mut self, order: &Order, costs: &mut Costs) -> Result<Marks, Unlisted> {
        let (now, mut unsent) = (self.rig.cache.now(), order.requests_max);
        if self.held.following(&order.after).is_none_or(|(_, (asked, _))| now - asked > nanos(order.age_max))
        {
            let needed = if self.origin == Origin::Costly { 3 } else { 1 };
            costs.pages += u64::from(unsent.min(needed));
            unsent = unsent.checked_sub(needed).ok_or(Unlisted::Unpaid)?;
            self.list(order)?;
        }
        let (span, (asked, numbers)) = self.held.following(&order.after).ok_or(Unlisted::Failed)?;
        let mut marks = Vec::from_iter(numbers.iter().map(|number| self.marks[*number]));
        marks.sort_unstable();
        Ok(Marks { span: span.clone(), age: Duration::from_nanos(now - asked), marks, unsent })
    }

    fn list(&mut self, order: &Order) -> Result<(), Unlisted> {
        let names = &self.rig.names;
        let first = names.partition_point(|(name, _)| name.as_str() <= order.after.as_str());
        let next = first..names.len().min(first + 1000);
        let numbers: Vec<usize> = match self.origin {
            Origin::Below(allowed) if !order.prefix.starts_with(allowed) => return Err(Unlisted::Refused),
            Origin::Gaps => next.filter(|number| number % 3 > 0).collect(),
            Origin::Unordered => next.map(|number| number * 7919 % names.len()).collect(),
            Origin::Repeats => (0..1000).collect(),
            _ => next.collect(),
        };
        let listed = numbers.iter().map(|number| names[*number].0.as_str());
        let span = Span::of_page(&order.prefix, &order.after, listed, first + 1000 < names.len());
        self.held.insert(span.ok_or(Unlisted::Failed)?, (self.rig.cache.now(), numbers));
        Ok(())
    }
}

/// Makes `rate` reads a second, and then idles. `pick` chooses the name of a read. Checks the bound on fees after each tick.
fn run(rig: &Rig, seconds: f64, rate: f64, origin: Origin, pick: impl Fn(u64) -> u64) -> Costs {
    let (copy, mut costs) = (record(1), Costs::default());
    let others = Vec::from_iter(
        (1..rig.name(0).view.smap.targets.len())
            .map(|_| Cache::new(crate::testing::now, rig.cache.now(), usize::MAX)),
    );
    let owners = Vec::from_iter([&rig.cache].into_iter().chain(&others));
    let mut orders = Vec::from_iter(owners.iter().map(|cache| cache.orders().unwrap()));
    let mark = |(_, digest): &(_, u64)| version::mark_of(rig.bucket.provider.into(), *digest, &copy).unwrap();
    let mut keeper =
        Keeper { rig, origin, marks: rig.names.iter().map(mark).collect(), held: SpanMap::default() };
    let mut tick = |reads_until: u64, costs: &mut Costs| {
        while costs.reads < reads_until {
            let number = pick(costs.reads) as usize % rig.names.len();
            let name = rig.name(number);
            let (cache, id) = (owners[name.digest as usize % owners.len()], version::id(Some(&copy)));
            costs.reads += 1;
            if judge(cache, name, Demand { came: cache.now(), want: Want::Usual }, &copy).is_err() {
                costs.checks += 1;
                cache.spans.note_check(name, cache.now());
                cache.answers.confirmed.confirm(name.digest, id, cache.now());
            } else if origin == Origin::Gaps && number.is_multiple_of(3) {
                assert!(
                    cache.answers.confirmed.last(name.digest, id) + 60 * SECOND >= cache.now(),
                    "no page has {number}"
                );
            }
        }
        pass(TICK);
        for (cache, orders) in owners.iter().zip(&mut orders) {
            for order in Vec::from_iter(std::iter::from_fn(|| orders.try_recv().ok())) {
                let page = keeper.page(&order, costs);
                cache.listed(order, page);
            }
        }
        assert!(costs.fee() <= 1.02, "{origin:?} {costs:?}");
    };
    (1..=(seconds / TICK) as u64).for_each(|ticks| tick((ticks as f64 * TICK * rate) as u64, &mut costs));
    (0..20).for_each(|_| tick(0, &mut costs));
    let pages = costs.pages;
    (0..2000).for_each(|_| tick(0, &mut costs));
    assert_eq!(costs.pages, pages, "an idle cache lists nothing");
    costs
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn no_pattern_of_reads_costs_more_than_no_cache() {
    use Origin::{Below, Costly, Gaps, Repeats, Sound, Unordered};
    for seed in 0..48 {
        let random = |salt: u64, count: usize| mix(seed << 8 | salt) as usize % count;
        let rig = Rig::of([2000, 20_000][random(1, 2)], usize::MAX).with_targets([1, 2, 4, 8][random(2, 4)]);
        let origin = [Sound, Sound, Sound, Below("team/"), Gaps, Unordered, Repeats, Costly][random(3, 8)];
        let rate = [1.0, 2.0, 4.0, 10.0, 100.0][random(4, 5)];
        run(&rig, 10_000.0 / rate, rate, origin, |read| match (seed % 6, mix(seed << 32 | read)) {
            (0, any) => any,
            (1, _) => read,
            (2, _) => read * 97,
            (3, _) => u64::MAX - read,
            (4, any) if read % 2 == 0 => any % 300,
            (5, _) if read / 1500 % 2 == 0 => read,
            (_, any) => any,
        });
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn denser_reads_cost_less() {
    for targets in [1, 4] {
        // The reads of one page's names within the TTL.
        for (density, seconds, fee_max) in [(6.0, 6000.0, 1.02), (30.0, 3000.0, 0.75), (300.0, 600.0, 0.15)] {
            let rig = Rig::of(30_000, usize::MAX).with_targets(targets);
            let costs = run(&rig, seconds, density / 2.0, Origin::Sound, mix);
            assert!(costs.fee() <= fee_max, "{targets} {density} {costs:?}");
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_shuffled_epoch_loses_the_overlaps_of_its_first_pages() {
    for origin in [Origin::Sound, Origin::Below("team/")] {
        let costs = run(&Rig::of(100_000, usize::MAX), 130.0, 400.0, origin, mix);
        assert!(costs.checks < 6000 && costs.pages < 200 + 3 * 150, "{costs:?}");
    }
}

#[test]
fn pages_stay_ahead_of_a_program_that_reads_in_order() {
    let costs = run(&Rig::of(100_000, usize::MAX), 20.0, 4000.0, Origin::Sound, |read| read);
    // The 625 checks that earn the first page end in the fourth tick.
    assert!(costs.checks <= 800 && costs.pages < 90, "{costs:?}");
}

#[test]
fn a_few_names_far_apart_cost_no_page() {
    let few = run(&Rig::of(100_000, usize::MAX), 300.0, 100.0, Origin::Sound, |read| read % 20 * 5000);
    assert!(few.checks <= 100 && few.pages == 0, "{few:?}");
}

#[test]
fn an_origin_that_refuses_listings_is_soon_left_alone() {
    let costs = run(&Rig::of(5000, usize::MAX), 50.0, 100.0, Origin::Below("other/"), |read| read);
    assert_eq!(costs.pages, 3, "one for each level of directories");
}

#[test]
fn pages_keep_to_their_memory() {
    let rig = Rig::of(100_000, 200_000);
    run(&rig, 10.0, 400.0, Origin::Sound, |read| read * 20);
    let all = rig.cache.spans.read();
    assert!(
        (100_000..=200_000).contains(&all.bytes) && all.bytes == all.pages().map(|page| page.bytes).sum()
    );
    drop(all);
    pass(4000.0);
    rig.cache.tidy();
    assert!(rig.cache.spans.read().buckets.is_empty());
}
