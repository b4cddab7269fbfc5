//! Sums the ranges that hold memory, by the period of their last read. Time is measured in missed bytes, so the rule is
//! the same at any speed, and nothing ages on an idle node.

/// Periods that are told apart: misses of a thousand times the memory.
pub(super) const PERIODS: u64 = 1 << 16;
/// Periods count from here, so that no subtraction underflows.
pub(super) const FIRST: u64 = PERIODS;
pub(super) const BYTES: usize = PERIODS as usize * size_of::<Period>();
/// A period ends after misses of one of this many parts of the memory.
const PERIOD_PARTS: u64 = 64;
/// The shortest period, in bytes.
const PERIOD_BYTES_MIN: u64 = 256 << 10;
/// No range is in use after it was idle for this many mean intervals. In shuffled epochs, a range waits for up to twice as
/// long as the missed ones do on average.
const IDLE_INTERVALS_MAX: u64 = 4;
/// A range that returns within this many periods may exceed the room by one of this many parts. Its dataset is too small
/// to show which ranges are idle.
const SOON_PERIODS: u64 = 2;
const SPARE_PARTS: u64 = 16;
/// The mean interval covers about this many missed ranges, or fewer if they fill this many periods.
const INTERVAL_SAMPLES: u32 = 64;
const INTERVAL_PERIODS: u64 = 8;
/// A review reads all periods of an interval, so a long interval gets only about this many.
const REVIEWS_IN_INTERVAL: u64 = 64;
/// The limits of [`Ledger::credit`]. The lower one is near 0, because few ranges are loaded below it.
const CREDIT: [i32; 2] = [-2, 16];

/// The effect of one read.
#[derive(Default)]
pub(super) struct Change {
    pub(super) bytes: u64,
    /// Whether the bytes came from a disk or an origin.
    pub(super) is_missed: bool,
    /// For a missed range that holds no memory: the periods since its previous read.
    pub(super) returned_after: Option<u64>,
    /// The periods under which the range counted and counts. `None` if it holds no memory.
    pub(super) held_before: Option<u64>,
    pub(super) held_after: Option<u64>,
    /// For the first read after a load: whether the pages were still there.
    pub(super) has_paid: Option<bool>,
}

/// The ledger's answers at one time.
#[derive(Clone, Copy)]
pub(super) struct Outlook {
    pub(super) period: u64,
    /// Ranges that were last read before this period are idle.
    pub(super) in_use_since: u64,
    pub(super) pays: bool,
    /// The bytes of changes after which a shard must settle again.
    pub(super) batch_bytes: u64,
    /// The bytes that no range holds, and those that none in use holds.
    empty: u64,
    free: u64,
    /// The same for a range that returns soon.
    spare: u64,
    age_max: u64,
}

impl Outlook {
    /// Whether a range fits that has returned after `age` periods. It displaces no idle one if it would be idle too.
    pub(super) fn has_room(&self, bytes: u64, age: u64) -> bool {
        bytes <= self.empty
            || bytes <= self.free && age <= self.age_max
            || bytes <= self.spare && age <= SOON_PERIODS
    }
}

#[derive(Clone, Copy, Default)]
struct Period {
    /// The bytes of the held ranges that were last read in this period. Batches arrive in any order, so it may be negative.
    held: i64,
    /// The most periods for which a range was idle before it had a hit in this one.
    longest_wait: u32,
}

pub(super) struct Ledger {
    room: u64,
    now: u64,
    /// The bytes that were missed in the current period.
    missed: u64,
    /// Period `n` has the index `n % PERIODS`. It grows to that length.
    periods: Vec<Period>,
    held: i64,
    /// The mean of the periods after which missed ranges return, and its number of samples.
    interval: f64,
    samples: u32,
    in_use_since: u64,
    in_use: i64,
    /// The rounded period and the scale of the interval for which `in_use_since` was computed. `None` after a hit that outdates it.
    reviewed: Option<(u64, u64)>,
    /// Loads that got a hit, less those that were lost before one.
    credit: i32,
}

impl Default for Ledger {
    fn default() -> Self {
        Self {
            room: 0,
            now: FIRST,
            missed: 0,
            periods: vec![Period::default()],
            held: 0,
            interval: 0.0,
            samples: 0,
            in_use_since: FIRST,
            in_use: 0,
            reviewed: None,
            credit: CREDIT[1],
        }
    }
}

impl Ledger {
    pub(super) fn set_room(&mut self, bytes: u64) {
        self.room = bytes;
    }

    pub(super) fn apply(&mut self, change: &Change) {
        let bytes = i64::try_from(change.bytes).unwrap_or(i64::MAX);
        change.held_before.into_iter().for_each(|period| self.hold(period, -bytes));
        change.held_after.into_iter().for_each(|period| self.hold(period, bytes));
        if let (Some(before), Some(_)) = (change.held_before, change.held_after) {
            let current = &mut self.periods[(self.now % PERIODS) as usize];
            current.longest_wait = current.longest_wait.max(self.now.saturating_sub(before) as u32);
            self.reviewed.take_if(|_| before < self.in_use_since);
        }
        if let Some(age) = change.returned_after {
            self.samples = INTERVAL_SAMPLES.min(self.samples + 1);
            let weight = (change.bytes as f64 / (INTERVAL_PERIODS * self.period_bytes()) as f64)
                .clamp(1.0 / f64::from(self.samples), 1.0);
            self.interval += (age as f64 - self.interval) * weight;
        }
        if let Some(has_paid) = change.has_paid {
            self.credit = (self.credit + if has_paid { 1 } else { -1 }).clamp(CREDIT[0], CREDIT[1]);
        }
        self.missed += if change.is_missed { change.bytes } else { 0 };
        for _ in 0..(self.missed / self.period_bytes()).min(PERIODS) {
            self.begin_period();
        }
        self.missed %= self.period_bytes();
    }

    fn period_bytes(&self) -> u64 {
        (self.room / PERIOD_PARTS).max(PERIOD_BYTES_MIN)
    }

    fn hold(&mut self, period: u64, bytes: i64) {
        if let Some(sums) = self.periods.get_mut((period % PERIODS) as usize) {
            sums.held += bytes;
            self.held += bytes;
            self.in_use += if period >= self.in_use_since { bytes } else { 0 };
        }
    }

    fn begin_period(&mut self) {
        self.now += 1;
        match self.periods.get_mut((self.now % PERIODS) as usize) {
            Some(oldest) => self.held -= std::mem::take(oldest).held,
            None => self.periods.push(Period::default()),
        }
    }

    pub(super) fn outlook(&mut self) -> Outlook {
        let interval = self.interval as u64 + 1;
        let age_max = (IDLE_INTERVALS_MAX * interval).min(PERIODS / 2);
        let step = (interval / REVIEWS_IN_INTERVAL).next_power_of_two();
        let due = Some((self.now / step * step, if step > 1 { step } else { interval }));
        if std::mem::replace(&mut self.reviewed, due) != due {
            self.review(interval.min(age_max), age_max);
        }
        let left = |used: i64| self.room.saturating_add_signed(-used);
        Outlook {
            period: self.now,
            in_use_since: self.in_use_since,
            pays: self.credit >= 0,
            batch_bytes: self.period_bytes() / 256,
            empty: left(self.held),
            free: left(self.in_use),
            spare: left(self.in_use - (self.room / SPARE_PARTS) as i64),
            age_max,
        }
    }

    /// A range is in use if it was read during the last interval, or after another one that had a hit during that time.
    fn review(&mut self, interval: u64, age_max: u64) {
        let since =
            |first: u64| (first.max(FIRST)..=self.now).map(|n| (n, self.periods[(n % PERIODS) as usize]));
        let waited = since(self.now - interval).map(|(n, period)| n - u64::from(period.longest_wait));
        let first = waited.min().unwrap_or(self.now).max(self.now - age_max);
        (self.in_use_since, self.in_use) = (first, since(first).map(|(_, period)| period.held).sum());
    }
}
