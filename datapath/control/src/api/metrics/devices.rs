//! I/O of the devices below the mountpaths, as the kernel counts it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use weir_ais::DiskStat;
use weir_http::prometheus::{Kind, Metrics};
use weir_work::DiskCounters;

use crate::metrics_text::{DiskReading, Figures};

/// Rates are averaged over at least this time, even if several programs read the metrics.
const WINDOW_MIN: Duration = Duration::from_secs(5);

/// The counters as metrics. The rate of `weir_device_busy_seconds_total` is the utilisation.
pub(super) fn figures(out: &mut Metrics, devices: &BTreeMap<String, DiskCounters>) {
    type Figure = (&'static str, &'static str, fn(&DiskCounters) -> f64);
    let figures: [Figure; 5] = [
        ("weir_device_busy_seconds_total", "Time with an operation in progress.", |d| {
            d.busy_ms as f64 / 1000.0
        }),
        ("weir_device_read_bytes_total", "Bytes read.", |d| d.read_bytes as f64),
        ("weir_device_written_bytes_total", "Bytes written.", |d| d.written_bytes as f64),
        ("weir_device_reads_total", "Reads completed.", |d| d.reads as f64),
        ("weir_device_writes_total", "Writes completed.", |d| d.writes as f64),
    ];
    for (name, help, value) in figures {
        out.begin(name, Kind::Counter, help);
        devices.iter().for_each(|(device, counters)| out.sample(&[("device", device)], value(counters)));
    }
}

/// The I/O rates of each device since an earlier reading. The first call has no earlier reading, and returns none.
pub(super) fn rates(
    figures: &Figures,
    counters: BTreeMap<String, DiskCounters>,
) -> BTreeMap<String, DiskStat> {
    let (mut last, at) = (figures.disks.lock(), Instant::now());
    let rates = match last.as_ref() {
        Some(reading) if at.duration_since(reading.at) < WINDOW_MIN => return reading.rates.clone(),
        Some(reading) => {
            let elapsed = at.duration_since(reading.at);
            let of = |(name, now): (&String, &DiskCounters)| {
                Some((name.clone(), rate(reading.counters.get(name)?, now, elapsed)))
            };
            counters.iter().filter_map(of).collect()
        }
        None => BTreeMap::new(),
    };
    *last = Some(DiskReading { at, counters, rates: rates.clone() });
    rates
}

fn rate(then: &DiskCounters, now: &DiskCounters, elapsed: Duration) -> DiskStat {
    let seconds = elapsed.as_secs_f64().max(0.001);
    let per_second = |then: u64, now: u64| (now.saturating_sub(then) as f64 / seconds) as i64;
    let mean = |bytes: [u64; 2], count: [u64; 2]| {
        let [bytes, count] = [bytes, count].map(|[then, now]| now.saturating_sub(then));
        bytes.checked_div(count).map_or(0, |mean| mean as i64)
    };
    DiskStat {
        read_bps: per_second(then.read_bytes, now.read_bytes),
        read_avg: mean([then.read_bytes, now.read_bytes], [then.reads, now.reads]),
        write_bps: per_second(then.written_bytes, now.written_bytes),
        write_avg: mean([then.written_bytes, now.written_bytes], [then.writes, now.writes]),
        // The kernel's clock and ours differ a little.
        util: per_second(then.busy_ms, now.busy_ms).min(1000) / 10,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_means_over_the_time_between_readings() {
        let then = DiskCounters { reads: 10, read_bytes: 1000, writes: 5, written_bytes: 7, busy_ms: 100 };
        let now = DiskCounters { reads: 14, read_bytes: 9000, busy_ms: 600, ..then };
        let expected = DiskStat { read_bps: 4000, read_avg: 2000, write_bps: 0, write_avg: 0, util: 25 };
        assert_eq!(rate(&then, &now, Duration::from_secs(2)), expected);
        assert_eq!(rate(&now, &then, Duration::ZERO), DiskStat::default(), "counters that went back");
    }

    #[test]
    fn the_first_reading_has_no_rates() {
        let (figures, counters) =
            (Figures::default(), BTreeMap::from([("sda".to_owned(), DiskCounters::default())]));
        assert!(rates(&figures, counters.clone()).is_empty());
        let mut out = Metrics::default();
        super::figures(&mut out, &counters);
        assert!(out.into_text().contains("weir_device_reads_total{device=\"sda\"} 0\n"));
    }
}
