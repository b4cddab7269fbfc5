//! Decides how young the owner's knowledge about a name must be for a request. Pure functions.
//!
//! | the request or the rule | the origin must have had this version |
//! |---|---|
//! | `latest-ver`, the source of a write to an origin, `versioning.validate_warm_get`, a `max_age` of 0, a pointer file without a `max_age` | after the request came |
//! | a write may have [bypassed](crate::bypass) this target | after that write, or after the request came |
//! | the cache of `weir run` has had other credentials | after their change |
//! | `immutable`, or a commit of the hub | at any time. No row below applies |
//! | `Cache-Control: no-cache`, a failed condition, an event | after the request came |
//! | a HEAD of a partial or large object that has a `max_age` | after the request came |
//! | a reader that has named its version, unless a rule states a `max_age` | at any time |
//! | the request that follows a redirect | within a few seconds, since the first request has done the rest |
//! | a HEAD of another object | within five sixths of its `max_age` |
//! | any read | within its `max_age`, or else within the default TTL, which is 0 unless an operator has raised it |
//!
//! While the origin is down, a copy is served only within that age. The hub's documents are the one exception.
//!
//! A HEAD is stricter so that the ranges that follow it are still of its version. A read of a header or a footer counts as
//! a HEAD, unless its range asks for the whole object.

use std::time::Duration;

use weir_cluster::{IMMUTABLE, is_pointer_file};
use weir_store::Record;
use weir_types::limits::{OPENED_UNASKED_BYTES_MAX, REDIRECT_FOLLOWED_SECONDS};
use weir_types::{NULL_VERSION, OriginKind, RangeSpec, hub};

use crate::cache::{Moment, Name, SECOND, nanos};
use crate::injected::{Bug, injected};

/// The wishes of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Demand {
    /// When the request came.
    pub came: Moment,
    /// Its kind.
    pub want: Want,
}

/// The kinds of requests, from the most lenient to the strictest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Want {
    /// The reader has named its version. If the copy is of another one, the caller must look again as [`Want::Suspicious`].
    Pinned,
    /// The client follows a redirect that its first request has got.
    Redirected,
    /// A read.
    #[default]
    Usual,
    /// A range at one end of the object. It is an opening, unless the object has at most `whole_up_to` bytes.
    Edge {
        /// The size up to which the response has the whole object, so that no further range follows.
        whole_up_to: u64,
    },
    /// A HEAD. With it, a program begins to read an object in ranges.
    Opening,
    /// The request or an event suggests that the origin has another version.
    Suspicious,
    /// The client has sent `Cache-Control: no-cache`.
    NoCache,
    /// The client has sent `latest-ver`.
    Latest,
    /// The object is about to be written to an origin, so its metadata must be the latest too.
    Source,
}

impl Want {
    /// The kind of a read of this range, for a client that has not chosen a version yet.
    pub fn of_range(range: Option<RangeSpec>) -> Self {
        match range {
            Some(RangeSpec::From(0, Some(last))) => Self::Edge { whole_up_to: last.saturating_add(1) },
            // Video decoders ask for all bytes, read the header, and then seek.
            Some(RangeSpec::From(0, None) | RangeSpec::Last(_)) => Self::Edge { whole_up_to: 0 },
            Some(RangeSpec::From(..)) | None => Self::Usual,
        }
    }

    /// The kind of the request for an object of this size. It is never [`Want::Edge`].
    #[inline]
    pub(crate) fn for_size(self, size: u64) -> Self {
        match self {
            Self::Edge { whole_up_to } if size <= whole_up_to => Self::Usual,
            Self::Edge { .. } => Self::Opening,
            other => other,
        }
    }
}

/// How old the knowledge about a name may get.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Age {
    /// Nobody changes the name at its origin.
    Immutable,
    /// There is no limit, as in AIS. Signs of a change still count.
    Unlimited,
    /// The same for one reader, which has named its version.
    Pinned,
    /// This many nanoseconds.
    Max(u64),
}

/// The settings of the cluster, the bucket and the prefix for one name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rule {
    pub(crate) age: Age,
    /// Whether a rule or a property of the bucket has set the age, and not the default TTL.
    is_stated: bool,
    /// Whether a copy is served past its age while the origin is down, as the hub's own client does with its last commit.
    outlives_outage: bool,
    /// Whether every read asks by the bucket's properties, as in AIS.
    pub(crate) follows_origin: bool,
    /// Whether such a read evicts a copy whose object is gone.
    pub(crate) synchronizes: bool,
    pub(crate) no_cache: bool,
    /// For how many nanoseconds an answer about a name without a copy counts. `None` if none is remembered.
    pub(crate) answers_last: Option<u64>,
    /// Whether the bucket has stored listings.
    pub(crate) stores_listings: bool,
    /// Whether other targets take writes of the name while its owner is away. Knowledge from an earlier term is then
    /// useless, whatever the age, and also while the origin is down.
    pub(crate) has_other_owners: bool,
    /// Knowledge from before this time is useless, because a write may have bypassed this target.
    pub(crate) outdated_until: Moment,
}

/// The earliest times at which the origin must have had a version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Need {
    /// For a read without a request to the origin.
    pub(crate) unasked: Moment,
    /// For a read while the origin is down.
    pub(crate) in_outage: Moment,
}

impl Rule {
    pub(crate) fn of(name: Name<'_>) -> Self {
        let Name { view, bucket, .. } = name;
        let (mut policy, ttl) = (view.cache.of(bucket, name.name.as_str()), view.cache.metadata_ttl(bucket));
        let mut default_ttl = view.cache.default_max_age();
        if let Some(run) = name.run {
            policy.max_age = run.rules.of(bucket, name.name.as_str()).max_age;
            default_ttl = run.rules.default_max_age();
        }
        let versioning = view.bmd.get(bucket).map(|info| &info.props.versioning);
        let follows_origin = versioning.is_some_and(|versioning| versioning.follows_origin());
        let usual = if is_of_commit(name) { Some(IMMUTABLE) } else { default_ttl };
        let is_pointer = usual != Some(IMMUTABLE) && is_pointer_file(name.name.as_str());
        let of_key = policy.max_age.or(is_pointer.then_some(Duration::ZERO));
        let age = match of_key.or(usual) {
            _ if follows_origin => Age::Max(0),
            Some(IMMUTABLE) => Age::Immutable,
            Some(age) if !injected(Bug::NeverAges) => Age::Max(nanos(age)),
            _ => Age::Unlimited,
        };
        // The bytes of a named version never change, but the origin may purge it.
        let last = match names_version(name) {
            true => policy.max_age.or(Some(Duration::MAX)),
            false => ttl.map(|ttl| of_key.map_or(ttl, |age| ttl.min(age))),
        };
        let rule = Self {
            age,
            is_stated: follows_origin || policy.max_age.is_some(),
            outlives_outage: !follows_origin && bucket.is_of_hub(hub::API),
            follows_origin,
            synchronizes: versioning.is_some_and(|versioning| versioning.synchronize),
            no_cache: policy.no_cache && !injected(Bug::NoCacheIgnored),
            answers_last: last.filter(|_| !name.stands_in && !follows_origin).map(nanos),
            stores_listings: ttl.is_some(),
            has_other_owners: view.write_back.has_had(bucket, name.name.as_str())
                && !injected(Bug::OldCopyAfterReturn),
            outdated_until: crate::bypass::outdated_until(view, bucket, name.name.as_str()),
        };
        rule.for_identity(name)
    }

    /// Without a TTL, nothing else would let the origin judge a run's credentials for an object that others have cached.
    fn for_identity(self, name: Name<'_>) -> Self {
        let run = name.run.filter(|_| !matches!(self.age, Age::Max(_)));
        let since = run.map_or(0, |run| run.trusted_since(name.bucket));
        Self { outdated_until: self.outdated_until.max(since), ..self }
    }

    /// The rule for one read of the name.
    pub(crate) fn of_read(name: Name<'_>, want: Want) -> Self {
        let rule = Self::of(name);
        let is_pinned = (want == Want::Pinned || names_version(name)) && !rule.is_stated;
        if is_pinned && rule.age != Age::Immutable {
            Self { age: Age::Pinned, ..rule }.for_identity(name)
        } else {
            rule
        }
    }

    /// The need of a request that would get this copy.
    pub(crate) fn need(&self, demand: Demand, copy: &Record) -> Need {
        let demand = Demand { want: demand.want.for_size(copy.size), ..demand };
        let is_partial = copy.partial().is_some() && !injected(Bug::HeaderTrusted);
        let is_read_in_ranges = is_partial || copy.size > OPENED_UNASKED_BYTES_MAX;
        let age = if let Age::Max(age) = self.age { age } else { u64::MAX };
        let age =
            if demand.want == Want::Redirected { age.max(REDIRECT_FOLLOWED_SECONDS * SECOND) } else { age };
        let margin = if demand.want == Want::Opening && !injected(Bug::NoMargin) { age / 6 } else { 0 };
        let in_outage = self.in_outage(demand.came.saturating_sub(age));
        let unasked = demand.came.saturating_sub(age - margin);
        self.for_want(demand, is_read_in_ranges, Need { unasked, in_outage })
    }

    /// The need of a request that would get a remembered answer.
    pub(crate) fn need_of_answer(&self, demand: Demand, object: Option<&Record>) -> Need {
        let unasked = demand.came.saturating_sub(self.answers_last.unwrap_or(0));
        let is_long = object.is_some_and(|object| object.size > OPENED_UNASKED_BYTES_MAX);
        let demand = Demand { want: demand.want.for_size(object.map_or(0, |object| object.size)), ..demand };
        self.for_want(demand, is_long, Need { unasked, in_outage: self.in_outage(unasked) })
    }

    /// The need while the origin is down, if knowledge from before `expired` has outlived its age.
    fn in_outage(&self, expired: Moment) -> Moment {
        if self.outlives_outage || injected(Bug::ExpiredServed) { 0 } else { expired }
    }

    fn for_want(&self, Demand { came, want }: Demand, is_read_in_ranges: bool, usual: Need) -> Need {
        let least = self.outdated_until.min(came);
        let usual = Need { unasked: usual.unasked.max(least), in_outage: usual.in_outage.max(least) };
        match want {
            Want::Latest | Want::Source => Need { unasked: came, in_outage: came },
            _ if self.age == Age::Immutable => usual,
            Want::NoCache | Want::Suspicious if injected(Bug::DemandIgnored) => usual,
            Want::NoCache => Need { unasked: came, in_outage: came },
            Want::Suspicious => Need { unasked: came, ..usual },
            Want::Opening if is_read_in_ranges && matches!(self.age, Age::Max(_)) => {
                Need { unasked: came, ..usual }
            }
            Want::Opening | Want::Edge { .. } | Want::Usual | Want::Redirected | Want::Pinned => usual,
        }
    }
}

/// Whether the request has the ID of a version whose bytes cannot change. A write replaces the null version.
fn names_version(name: Name<'_>) -> bool {
    name.version.is_some_and(|version| version != NULL_VERSION)
}

/// Whether the name belongs to a commit of the hub. Of the hub's documents, the rules give those an age that may change.
fn is_of_commit(Name { bucket, name, .. }: Name<'_>) -> bool {
    let revision = || name.as_str().split_once('@').and_then(|(_, rest)| rest.split('/').next());
    bucket.origin_kind() == Some(OriginKind::Hub)
        && (bucket.is_guarded() || revision().is_some_and(hub::is_commit))
}
