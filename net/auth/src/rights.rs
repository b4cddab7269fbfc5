//! The only code that decides from rules what a caller may do. Tokens, access keys and trusted networks all become
//! rules. The policy of a bucket is judged beside them, in `policy`.

use std::sync::Arc;

use weir_types::{Access, Bucket, BucketName, Provider, Rule, Scope};

/// The thing that a request touches.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Touched<'a> {
    /// The cluster itself.
    Cluster,
    /// One object.
    Object(&'a Bucket, &'a str),
    /// All objects of a bucket whose names begin with this text. Empty: the whole bucket.
    Names(&'a Bucket, &'a str),
    /// Some objects of a bucket, it does not matter which.
    Some(&'a Bucket),
}

impl<'a> Touched<'a> {
    pub(crate) fn bucket(self) -> Option<&'a Bucket> {
        match self {
            Self::Cluster => None,
            Self::Object(bucket, _) | Self::Names(bucket, _) | Self::Some(bucket) => Some(bucket),
        }
    }
}

/// The rights of a caller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Rights {
    /// Equal access on the cluster and on every bucket. Most callers have such rights, and copying them costs nothing.
    Everywhere(Access),
    /// The access that the rules of a user give. An administrator may change them at any time.
    Ruled(Arc<Ruled>),
    /// The access that a token or a job lists for single buckets.
    Listed(Arc<Ruled>),
}

/// Rules of a user, and of the user's key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Ruled {
    pub(crate) user: Vec<Rule>,
    /// A request with the key must also be allowed by these rules. `None`: the key has all rights of its user.
    pub(crate) key: Option<Vec<Rule>>,
}

impl Rights {
    /// The rights that these rules of a user and of a key give.
    pub(crate) fn ruled(user: Vec<Rule>, key: Option<Vec<Rule>>) -> Self {
        Self::Ruled(Arc::new(Ruled { user, key }))
    }

    /// The rights that an AIS token describes. The access in `cluster` applies to every bucket that has no entry in
    /// `buckets`. If a bucket has several entries, the first one counts.
    pub(crate) fn of_entries(cluster: Access, buckets: impl IntoIterator<Item = (Bucket, Access)>) -> Self {
        let mut rules = vec![Rule::everywhere(cluster)];
        for (bucket, access) in buckets {
            let is_known =
                |rule: &Rule| matches!(&rule.scope, Scope::Bucket { bucket: b, .. } if *b == bucket);
            if !rules.iter().any(is_known) {
                let mut rule = Rule::within(bucket, "", access);
                rules.push(rule.clone());
                (rule.allows, rule.access) = (false, Access::ALL.without(access));
                rules.push(rule);
            }
        }
        match rules.len() {
            1 => Self::Everywhere(cluster),
            _ => Self::Listed(Arc::new(Ruled { user: rules, key: None })),
        }
    }

    /// A copy with a reference count of its own. All shards would write the count of the original.
    pub(crate) fn unshared(&self) -> Self {
        match self {
            Self::Everywhere(access) => Self::Everywhere(*access),
            Self::Ruled(ruled) => Self::Ruled(Arc::new(Ruled::clone(ruled))),
            Self::Listed(ruled) => Self::Listed(Arc::new(Ruled::clone(ruled))),
        }
    }

    /// Whether the caller has this access on the cluster or in some bucket.
    pub(crate) fn has_somewhere(&self, access: Access) -> bool {
        let has = |rules: &[Rule]| rules.iter().any(|rule| rule.allows && rule.access.allows(access));
        match self {
            Self::Everywhere(everywhere) => everywhere.allows(access),
            Self::Ruled(ruled) | Self::Listed(ruled) => {
                has(&ruled.user) && ruled.key.as_deref().is_none_or(has)
            }
        }
    }

    /// Whether the caller has this access to some objects of a bucket with this name, whatever its provider.
    pub(crate) fn has_by_name(&self, access: Access, name: &BucketName) -> bool {
        let rules = match self {
            Self::Everywhere(_) => &[][..],
            Self::Ruled(ruled) | Self::Listed(ruled) => &ruled.user,
        };
        let has = |bucket: &Bucket| self.access(Touched::Some(bucket)).allows(access);
        let of_key = if let Self::Ruled(ruled) = self { ruled.key.as_deref() } else { None };
        let names = |rule: &Rule| matches!(&rule.scope, Scope::Bucket { bucket, .. } if bucket.name == *name && has(bucket));
        has(&Bucket::global(Provider::Aws, name.clone()))
            || rules.iter().chain(of_key.unwrap_or_default()).any(names)
    }

    /// The access that a policy can give the caller. It lifts no denial of a user's rules, and no limit of a key. A
    /// credential that lists its own rights gets no others.
    pub(crate) fn ceiling(&self, touched: Touched<'_>) -> Access {
        let Self::Ruled(ruled) = self else { return Access(0) };
        let denials = ruled.user.iter().filter(|rule| !rule.allows && applies(rule, touched));
        let of_key = ruled.key.as_deref().map_or(Access::ALL, |rules| evaluate(rules, touched));
        denials.fold(of_key, |access, rule| access.without(rule.access))
    }

    /// The caller's access to the thing that a request touches.
    pub(crate) fn access(&self, touched: Touched<'_>) -> Access {
        match self {
            Self::Everywhere(access) => evaluate(&[Rule::everywhere(*access)], touched),
            Self::Ruled(_) if touched.bucket().is_some_and(Bucket::is_internal) => Access(0),
            Self::Ruled(ruled) | Self::Listed(ruled) => {
                let of_key = ruled.key.as_deref().map_or(Access::ALL, |rules| evaluate(rules, touched));
                evaluate(&ruled.user, touched) & of_key
            }
        }
    }
}

/// The access that the rules give: every right that some rule allows and no rule denies. An administrator of the
/// cluster has every right on its buckets. An internal bucket must be named, as only jobs do.
fn evaluate(rules: &[Rule], touched: Touched<'_>) -> Access {
    let (mut allowed, mut denied) = (Access(0), Access(0));
    for rule in rules.iter().filter(|rule| applies(rule, touched)) {
        let is_everywhere = rule.scope == Scope::Cluster && !matches!(touched, Touched::Cluster);
        match rule.allows {
            true if is_everywhere && touched.bucket().is_some_and(Bucket::is_internal) => {}
            true if is_everywhere && rule.access.allows(Access::ADMIN) => return Access::ALL,
            true if is_everywhere && touched.bucket().is_some_and(Bucket::is_guarded) => {}
            true => allowed = allowed | rule.access,
            false => denied = denied | rule.access,
        }
    }
    let access = allowed.without(denied);
    let monitors = matches!(touched, Touched::Cluster) && access.allows(Access::SHOW_CLUSTER);
    if monitors { access | Access::MONITOR } else { access }
}

/// Whether the rule counts for a request. A rule that allows must cover everything that the request touches. One
/// that denies counts as soon as it covers a part.
fn applies(rule: &Rule, touched: Touched<'_>) -> bool {
    let Scope::Bucket { bucket, prefix } = &rule.scope else { return true };
    match touched {
        Touched::Cluster => false,
        Touched::Object(of, name) => of == bucket && name.starts_with(prefix.as_str()),
        Touched::Names(of, names) => {
            let covers_part = !rule.allows && prefix.starts_with(names);
            of == bucket && (names.starts_with(prefix.as_str()) || covers_part)
        }
        Touched::Some(of) => of == bucket && (rule.allows || prefix.is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(name: &str) -> Bucket {
        Bucket::global(Provider::Ais, BucketName::new(name).unwrap())
    }

    fn ruled(user: Vec<Rule>, key: Option<Vec<Rule>>) -> Rights {
        Rights::Ruled(Arc::new(Ruled { user, key }))
    }

    const READ: Access = Access(Access::GET.0 | Access::LIST_OBJECTS.0);

    #[test]
    fn a_prefix_opens_its_names_alone() {
        let rights = ruled(vec![Rule::within(bucket("b"), "ann/", READ)], None);
        let b = bucket("b");
        for (touched, expected) in [
            (Touched::Object(&b, "ann/x"), READ),
            (Touched::Object(&b, "ann"), Access(0)),
            (Touched::Object(&b, "anna/x"), Access(0)),
            (Touched::Object(&bucket("c"), "ann/x"), Access(0)),
            (Touched::Names(&b, "ann/"), READ),
            (Touched::Names(&b, "ann/2024/"), READ),
            (Touched::Names(&b, "an"), Access(0)),
            (Touched::Names(&b, ""), Access(0)),
            (Touched::Some(&b), READ),
            (Touched::Some(&bucket("c")), Access(0)),
            (Touched::Cluster, Access(0)),
        ] {
            assert_eq!(rights.access(touched), expected, "{touched:?}");
        }
    }

    #[test]
    fn a_name_stands_for_the_buckets_of_all_providers() {
        let (b, c) = (bucket("b"), bucket("c"));
        let below = || vec![Rule::within(Bucket::global(Provider::Gcp, b.name.clone()), "ann/", READ)];
        for rights in [ruled(below(), None), ruled(vec![Rule::everywhere(READ)], Some(below()))] {
            assert!(rights.has_by_name(Access::GET, &b.name));
            assert!(!rights.has_by_name(Access::PUT, &b.name) && !rights.has_by_name(Access::GET, &c.name));
        }
        assert!(Rights::Everywhere(READ).has_by_name(Access::GET, &c.name));
    }

    #[test]
    fn a_denial_wins_wherever_it_reaches() {
        let deny = Rule { allows: false, ..Rule::within(bucket("b"), "secret/", Access::GET) };
        let rights = ruled(vec![deny, Rule::everywhere(READ)], None);
        let b = bucket("b");
        for (touched, expected) in [
            (Touched::Object(&b, "secret/x"), Access::LIST_OBJECTS),
            (Touched::Object(&b, "x"), READ),
            (Touched::Names(&b, ""), Access::LIST_OBJECTS),
            (Touched::Names(&b, "public/"), READ),
            (Touched::Some(&b), READ),
            (Touched::Cluster, READ),
        ] {
            assert_eq!(rights.access(touched), expected, "{touched:?}");
        }
    }

    #[test]
    fn a_key_never_has_more_than_its_user() {
        let b = bucket("b");
        let user = vec![Rule::within(b.clone(), "", READ)];
        let key = vec![Rule::within(b.clone(), "ann/", Access::ALL), Rule::everywhere(Access::PUT)];
        let rights = ruled(user, Some(key));
        assert_eq!(rights.access(Touched::Object(&b, "ann/x")), READ);
        assert_eq!(rights.access(Touched::Object(&b, "x")), Access(0));
        assert_eq!(rights.access(Touched::Cluster), Access(0));
    }

    #[test]
    fn a_reader_of_the_cluster_state_may_monitor_also_with_a_key_for_that_alone() {
        let [reader, monitor] = [Access::READ_ONLY, Access::MONITOR].map(|all| vec![Rule::everywhere(all)]);
        assert_eq!(ruled(reader.clone(), Some(monitor.clone())).access(Touched::Cluster), Access::MONITOR);
        assert_eq!(ruled(monitor, Some(reader)).access(Touched::Cluster), Access::MONITOR);
    }

    /// Random rules and requests against a second evaluator, which looks at each name and each right by itself.
    #[test]
    fn another_evaluator_agrees() {
        const NAMES: [&str; 6] = ["", "a", "a/", "a/b", "ab", "b"];
        let buckets = [bucket("x"), bucket("y")];
        let mut seed = 7_u64;
        let mut chance = move |below: usize| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) as usize % below
        };
        for _ in 0..20_000 {
            let rules: Vec<Rule> = (0..chance(5))
                .map(|_| {
                    let scope = match chance(4) {
                        0 => Scope::Cluster,
                        _ => Scope::Bucket {
                            bucket: buckets[chance(2)].clone(),
                            prefix: NAMES[chance(6)].into(),
                        },
                    };
                    Rule { allows: chance(3) > 0, access: Access(chance(8) as u64), scope }
                })
                .collect();
            let of = &buckets[chance(2)];
            let asked = NAMES[chance(6)];
            let on = |name: &str, right: u64| {
                let hits = |rule: &&Rule| {
                    let here = match &rule.scope {
                        Scope::Cluster => true,
                        Scope::Bucket { bucket, prefix } => bucket == of && name.starts_with(prefix.as_str()),
                    };
                    here && rule.access.0 & right != 0
                };
                let found: Vec<&Rule> = rules.iter().filter(hits).collect();
                !found.is_empty() && found.iter().all(|rule| rule.allows)
            };
            let one = evaluate(&rules, Touched::Object(of, asked));
            let all = evaluate(&rules, Touched::Names(of, asked));
            for right in [1, 2, 4] {
                assert_eq!(one.0 & right != 0, on(asked, right), "{asked:?} {right} {rules:?}");
                // A rule may cover names outside of `NAMES`. So a prefix may have fewer rights than each listed name
                // below it, but never more.
                let each = NAMES.iter().filter(|name| name.starts_with(asked)).all(|name| on(name, right));
                assert!(all.0 & right == 0 || each, "{asked:?} {right} {rules:?}");
            }
        }
    }
}
