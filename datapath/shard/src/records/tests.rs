use weir_types::limits::{USAGE_DAYS_MAX, USAGE_KEYS_MAX};
use weir_types::usage::OTHERS;

use super::*;

fn recorder() -> Recorder {
    Recorder::new("node".into(), 2, Duration::from_secs(1))
}

fn request(recorder: &Recorder, shard: usize, user: &str) {
    let mut meter = Meter::default();
    (meter.account.user, meter.facts.own.requests) = (user.into(), 1);
    if recorder.settle(shard, &mut meter) {
        recorder.offer(shard, &meter.totals(), || Record { user: user.into(), ..Record::default() });
    }
}

#[test]
fn tables_are_bounded_and_lose_no_request() {
    let (recorder, count) = (recorder(), 3 * USAGE_ROWS_MAX);
    (0..count).for_each(|n| request(&recorder, n % 2, &format!("user{n}")));
    let labelled = recorder.current().labelled.users.clone();
    let day = recorder.days(0..=u32::MAX).remove(0).users;
    for (users, most) in
        [(recorder.usage(None).users, USAGE_ROWS_MAX), (day, USAGE_ROWS_MAX), (labelled, USAGE_LABELS_MAX)]
    {
        assert!(users.len() <= most + 1 && users.contains_key(OTHERS));
        assert_eq!(users.values().map(|totals| totals.requests).sum::<u64>(), count as u64);
    }
}

#[test]
fn a_freed_label_goes_to_the_next_name_and_no_counter_jumps() {
    let recorder = recorder();
    (0..USAGE_LABELS_MAX + 5).for_each(|n| request(&recorder, 0, &format!("user{n}")));
    recorder.retain_labels(&|_| false, &|_| true);
    request(&recorder, 0, "ann");
    let labelled = recorder.current().labelled.users.clone();
    let requests = BTreeMap::from_iter(labelled.iter().map(|(name, totals)| (&**name, totals.requests)));
    assert_eq!(requests, [("ann", 1), (OTHERS, 5)].into());
}

#[test]
fn a_trace_filters_counts_its_drops_and_ends_without_polls() {
    let (recorder, filter) = (recorder(), TraceFilter { user: Some("ann".into()), ..TraceFilter::default() });
    let poll = || {
        recorder.trace(0, &filter, 3).map(|page| (page.started, page.records.len(), page.dropped)).unwrap()
    };
    assert_eq!(poll(), (true, 0, 0));
    (0..10).for_each(|n| request(&recorder, n % 2, if n < 5 { "bob" } else { "ann" }));
    assert_eq!([poll(), poll()], [(false, 3, 2), (false, 0, 0)]);
    assert_eq!((0..100).filter(|id| recorder.trace(*id, &filter, 3).is_ok()).count(), TRACES_MAX);
    recorder.end_idle_traces(Instant::now() + Duration::from_secs(TRACE_IDLE_SECONDS_MAX));
    assert!(!recorder.settle(0, &mut Meter::default()));
}

#[test]
fn an_old_copy_changes_nothing_and_old_days_go() {
    let (recorder, start) = (recorder(), Instant::now());
    let count = |day: u32| {
        request(&recorder, 0, "ann");
        recorder.collect(start + SLICE * day, u64::from(day) * u64::from(DAY_SECONDS));
    };
    count(1);
    let old = recorder.days(1..=1);
    count(1);
    recorder.store_days(old);
    assert_eq!(Vec::from_iter(recorder.days(1..=1).iter().map(|day| day.users["ann"].requests)), [2]);
    (2..USAGE_DAYS_MAX + 3).for_each(count);
    assert_eq!([1, 2].map(|day| recorder.days(day..=day).len()), [0, 1]);
}

#[test]
fn slow_requests_are_sampled_and_a_long_transfer_is_not_slow() {
    let recorder = recorder();
    assert_eq!([0, 1 << 30].map(|bytes| recorder.is_slow(5_000_000, bytes)), [true, false]);
    (0..SLOW_LINES_MAX + 7).for_each(|_| recorder.note_slow(Record::default));
    let slow = recorder.tick();
    assert_eq!((slow.records.len(), slow.dropped), (SLOW_LINES_MAX, 7));
}

fn use_key(recorder: &Recorder, key: usize) {
    let mut meter = Meter::default();
    (meter.account.key_id, meter.facts.own.requests) = (key.to_string(), 1);
    recorder.settle(0, &mut meter);
}

#[test]
fn a_use_of_a_key_without_room_is_marked() {
    for is_collected in [false, true] {
        let recorder = recorder();
        (0..USAGE_KEYS_MAX).for_each(|key| use_key(&recorder, key));
        if is_collected {
            recorder.collect(Instant::now(), 1);
        }
        use_key(&recorder, USAGE_KEYS_MAX);
        recorder.collect(Instant::now(), 2);
        assert_eq!(recorder.key_uses().get(OTHERS), Some(&2));
    }
}

#[test]
fn a_use_of_a_key_on_a_dropped_day_stays_marked() {
    let (recorder, start) = (recorder(), Instant::now());
    use_key(&recorder, 0);
    for day in 0..3 * USAGE_DAYS_MAX {
        request(&recorder, 0, "ann");
        recorder.collect(start + SLICE * day, u64::from(day * DAY_SECONDS) + 7);
    }
    assert_eq!(recorder.key_uses(), [(OTHERS.into(), 7)].into());
}

#[test]
fn a_wait_is_slow_unless_bytes_or_operations_explain_it() {
    for (sent_bytes, received_bytes, operations, slow) in
        [(4096, 0, 1, 1), (0, 4096, 1, 1), (0, 1 << 30, 1, 0), (4096, 0, 1000, 0)]
    {
        let (recorder, mut meter, micros) = (recorder(), Meter::default(), 2_000_000);
        meter.account.bucket = "s3://far".into();
        meter.disk.note("/disk", micros / operations);
        let waits = Totals { disk_micros: micros, origin_micros: micros, ..Totals::default() };
        meter.facts.own = Totals { sent_bytes, received_bytes, origin_requests: operations, ..waits };
        recorder.settle(0, &mut meter);
        let usage = recorder.usage(None);
        assert_eq!([usage.disks["/disk"].slow, usage.origins["s3://far"].slow], [slow; 2]);
    }
}
