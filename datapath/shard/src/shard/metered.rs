//! Counts work that does not end with its request's record: items of other buckets, and subtasks.

use std::future::poll_fn;
use std::mem::{replace, take};
use std::rc::Rc;
use std::time::Instant;

use weir_types::usage::Totals;
use weir_types::{Bucket, meter};

use super::Shard;
use crate::records::note::set_bucket;

impl Shard {
    /// Counts figures of an item of a batch. The items may be of several buckets.
    pub fn count_item(&self, bucket: &Bucket, totals: Totals) {
        meter::with(|meter| {
            if is_name_of(&meter.account.bucket, bucket) || meter.account.client.is_none() {
                return meter.facts.own += totals;
            }
            let (view, first) = (self.view(), take(&mut meter.account.bucket));
            if view.bmd.get(bucket).is_some() {
                set_bucket(&mut meter.account.bucket, &view.behind(bucket));
            }
            let others = replace(&mut meter.facts.own, totals);
            self.shared.recorder.settle(self.index, meter);
            meter.facts.own = others;
            if !first.is_empty() {
                meter.account.bucket = first;
            }
        });
    }

    /// Wraps a task that works for the request. Its traffic with the origin counts even after the request has ended.
    pub fn subtask<F: Future<Output = ()>>(self: &Rc<Self>, work: F) -> impl Future<Output = ()> + use<F> {
        let (shard, mut work) = (self.clone(), Box::pin(work));
        let request = meter::current().filter(|meter| meter.borrow().account.client.is_some());
        poll_fn(move |context| {
            let Some(request) = &request else { return work.as_mut().poll(context) };
            let polled = meter::poll(request, true, Instant::now, || work.as_mut().poll(context));
            if request.borrow().facts.has_ended {
                shard.shared.recorder.settle(shard.index, &mut request.borrow_mut());
            }
            polled
        })
    }
}

fn is_name_of(text: &str, bucket: &Bucket) -> bool {
    let name = || text.strip_prefix(bucket.provider.scheme())?.strip_prefix("://");
    if bucket.namespace.is_global() {
        name() == Some(bucket.name.as_str())
    } else {
        text == bucket.to_string()
    }
}
