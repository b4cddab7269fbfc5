//! The list of problems for `/metrics` and for the health check.
//!
//! Only voters export the metric, or the number of calls and of series would be the square of the cluster's size. A node gathers
//! the list only when it is asked, and a scrape does not wait for a host that hangs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_agreement::runtime;
use weir_ais::live::Problem;
use weir_http::prometheus::{Kind, Metrics};

use super::live;
use crate::core::ControlCore;

/// The list is gathered at most this often.
const FRESH: Duration = Duration::from_secs(2);
/// How long a scrape waits for a new list before it takes the last one.
const SCRAPE_WAIT_MAX: Duration = Duration::from_millis(500);
/// The same for a health check. Gathering gives up on other nodes before that.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(10);
/// An older list is not exported. Prometheus drops a series after the same time.
const AGE_MAX: Duration = Duration::from_secs(300);
/// Series that name a host. Further problems are counted without their hosts.
const SERIES_MAX: usize = 1000;

type List = (Instant, Arc<[Problem]>);

#[derive(Default)]
pub(crate) struct Watch {
    last: Mutex<Option<List>>,
    is_gathering: AtomicBool,
    gathered: tokio::sync::Notify,
}

/// Ends a gathering, also after a panic.
struct Gathering(Arc<ControlCore>);

impl Drop for Gathering {
    fn drop(&mut self) {
        let watch = &self.0.figures.watch;
        watch.is_gathering.store(false, Ordering::SeqCst);
        watch.gathered.notify_waiters();
    }
}

async fn list(core: &Arc<ControlCore>, wait_max: Duration) -> Option<List> {
    let watch = &core.figures.watch;
    let last = |age_max| watch.last.lock().clone().filter(|(at, _)| at.elapsed() < age_max);
    let gathered = watch.gathered.notified();
    if let Some(list) = last(FRESH) {
        return Some(list);
    }
    if !watch.is_gathering.swap(true, Ordering::SeqCst) {
        let gathering = Gathering(core.clone());
        runtime::spawn(async move {
            let problems = Box::pin(live::problems(&gathering.0)).await;
            *gathering.0.figures.watch.last.lock() = problems.map(|all| (Instant::now(), all.into()));
        });
    }
    _ = runtime::timeout(wait_max, gathered).await;
    last(AGE_MAX)
}

/// The current problems, the critical ones first. `None` if this node cannot tell.
pub(crate) async fn current_problems(core: &Arc<ControlCore>) -> Option<Arc<[Problem]>> {
    list(core, CHECK_WAIT_MAX).await.map(|(_, problems)| problems)
}

/// Writes its part of `/metrics`.
pub(crate) async fn problem_figures(core: &Arc<ControlCore>) -> String {
    let mut out = Metrics::default();
    if core.raft.is_voter()
        && let Some((at, problems)) = list(core, SCRAPE_WAIT_MAX).await
    {
        render(&mut out, &problems);
        let help = "Time since the list of problems was gathered.";
        out.gauge("weir_problems_age_seconds", help, at.elapsed().as_secs());
    }
    out.into_text()
}

fn render(out: &mut Metrics, problems: &[Problem]) {
    let mut counts = BTreeMap::<_, u64>::new();
    for Problem { kind, severity, host, .. } in problems {
        let host = host.as_deref().filter(|_| counts.len() < SERIES_MAX).unwrap_or_default();
        *counts.entry((kind.as_str(), severity.as_str(), host)).or_default() += 1;
    }
    out.begin("weir_problems", Kind::Gauge, "The cluster's problems, as weir top lists them.");
    for ((kind, severity, host), count) in counts {
        out.sample(&[("kind", &kind), ("severity", &severity), ("host", &host)], count);
    }
}

#[cfg(test)]
mod tests {
    use super::super::problems::critical;
    use super::*;

    #[test]
    fn the_series_are_bounded_and_count_every_problem() {
        let offline = |n| critical(weir_ais::live::Kind::HostOffline, String::new(), "").on(&format!("h{n}"));
        let mut out = Metrics::default();
        render(&mut out, &Vec::from_iter((0..10 * SERIES_MAX).map(offline)));
        let text = out.into_text();
        assert_eq!(text.lines().filter(|line| !line.starts_with('#')).count(), SERIES_MAX + 1);
        assert!(text.contains(r#"weir_problems{kind="host_offline",severity="critical",host="h7"} 1"#));
        assert!(text.contains(&format!("host=\"\"}} {}\n", 9 * SERIES_MAX)));
    }
}
