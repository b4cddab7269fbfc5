//! The usual speed of an origin's reads. A read that is much slower has met a bad server or a bad path, and a second
//! request is likely to meet others.

use std::time::Duration;

use parking_lot::Mutex;

/// No read is late before this time. TCP repeats a lost request for a connection after one second by itself.
pub(crate) const LATE_MIN: Duration = Duration::from_millis(1250);
/// A read is late when it has taken this many times the usual time.
const LATE_TIMES: u32 = 6;
/// Answers that earn one second request. So an origin that slows down as a whole gets at most 5 % more requests.
const ANSWERS_OF_REPEAT: u32 = 20;
/// Second requests that can be saved up.
const REPEATS_SAVED_MAX: u32 = 16;
/// A mean moves by this fraction towards each new value.
const WEIGHT: f64 = 1.0 / 16.0;
/// Smallest body whose time tells the speed of a connection, in bytes.
const BODY_BYTES_MIN: u64 = 1 << 20;
/// A body is late only if this many others have ended meanwhile. Otherwise the whole origin may be slow.
const OVERTAKERS_MIN: u64 = 4;

#[derive(Debug, Default)]
pub(crate) struct Usual(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Mean seconds until the head of an answer.
    head: Option<f64>,
    /// Mean seconds for a byte of a body.
    byte: Option<f64>,
    bodies: u64,
    /// Answers that no second request has used up.
    credit: u32,
}

fn add(mean: &mut Option<f64>, value: f64) {
    *mean = Some(mean.map_or(value, |mean| mean + (value - mean) * WEIGHT));
}

impl Usual {
    pub(crate) fn note_head(&self, took: Duration) {
        let mut state = self.0.lock();
        add(&mut state.head, took.as_secs_f64());
        state.credit = (state.credit + 1).min(REPEATS_SAVED_MAX * ANSWERS_OF_REPEAT);
    }

    pub(crate) fn note_body(&self, bytes: u64, took: Duration) {
        if bytes >= BODY_BYTES_MIN {
            let mut state = self.0.lock();
            add(&mut state.byte, took.as_secs_f64() / bytes as f64);
            state.bodies += 1;
        }
    }

    /// The time after which a read is late, if it has brought this many bytes.
    pub(crate) fn late_after(&self, bytes: u64) -> Duration {
        let state = self.0.lock();
        let usual = state.head.unwrap_or(0.0) + state.byte.unwrap_or(0.0) * bytes as f64;
        Duration::try_from_secs_f64(usual * f64::from(LATE_TIMES)).unwrap_or(Duration::MAX).max(LATE_MIN)
    }

    /// The number of large bodies that have ended.
    pub(crate) fn bodies(&self) -> u64 {
        self.0.lock().bodies
    }

    /// Whether others have passed a body that began when [`Self::bodies`] was `mark`.
    pub(crate) fn is_overtaken(&self, mark: u64) -> bool {
        self.bodies() >= mark + OVERTAKERS_MIN
    }

    /// Takes the right to send a second request, if the answers so far have earned one.
    pub(crate) fn take_repeat(&self) -> bool {
        let mut state = self.0.lock();
        state.credit.checked_sub(ANSWERS_OF_REPEAT).map(|left| state.credit = left).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_requests_are_a_bounded_share_of_the_answers() {
        let usual = Usual::default();
        let repeats_after = |answers| {
            (0..answers).for_each(|_| usual.note_head(Duration::from_millis(500)));
            std::iter::from_fn(|| usual.take_repeat().then_some(())).count()
        };
        assert_eq!([19, 1, 100, 10_000].map(repeats_after), [0, 1, 5, 16]);
        usual.note_body(1 << 20, Duration::from_secs(1));
        assert_eq!([0, 2 << 20].map(|bytes| usual.late_after(bytes).as_secs()), [3, 15]);
    }
}
