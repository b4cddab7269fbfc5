//! The rights of an admitted request, and the decisions that follow from them.

mod names;
mod permit;
mod principal;
mod stored;

use std::sync::Arc;

use weir_types::policy::{Action, Need, Policies, Policy};
use weir_types::{Access, Bucket, BucketName, Provider};

use crate::policy::{Case, Facts, NewTags, Step, Tested, Truth};
use crate::rights::{Rights, Touched};
use crate::session::Limit;
use crate::{BodyRule, Denied, Session, TokenDigest};
pub use permit::{Permit, Proviso};
pub use principal::Principal;
pub use stored::StoredGrant;

/// Proof that the gate admitted a request, or that the cluster agreed on a job. [`crate::Gate::admit`] makes
/// a grant for a request, and [`Grant::of_job`] makes one for a job.
#[derive(Clone, Debug)]
pub struct Grant {
    principal: Principal,
    rights: Rights,
    body: BodyRule,
    /// The token that the request came with. It may be withdrawn before another node gets the request.
    token: Option<TokenDigest>,
    session: Option<Arc<Session>>,
    /// `None` for a job, and while neither a bucket nor the session has a policy.
    judged: Option<Arc<Judged>>,
    /// Under `weir run`, the ID of the caller's run. Otherwise 0. It is not passed on to other nodes.
    run: u64,
}

/// The policies that a request is subject to, and the facts that they test.
#[derive(Clone)]
struct Judged {
    policies: Arc<dyn Policies>,
    facts: Facts,
    tested: Tested,
    /// Each node reads these two from the request, so they are not passed on.
    step: Step,
    new_tags: NewTags,
}

impl std::fmt::Debug for Judged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.facts.fmt(f)
    }
}

impl Grant {
    pub(crate) fn new(principal: Principal, rights: Rights, body: BodyRule) -> Self {
        Self { principal, rights, body, token: None, session: None, judged: None, run: 0 }
    }

    /// The same grant, for a request of this run.
    #[must_use]
    pub fn of_run(self, run: u64) -> Self {
        Self { run, ..self }
    }

    /// The ID of the caller's run.
    pub fn run(&self) -> u64 {
        self.run
    }

    /// The same grant, for a request that came with a token.
    pub(crate) fn with_token(self, token: Option<TokenDigest>) -> Self {
        Self { token, ..self }
    }

    /// The same grant, for a request of a session.
    pub(crate) fn in_session(self, session: Option<Arc<Session>>) -> Self {
        Self { session, ..self }
    }

    /// The session that the request belongs to.
    pub fn session(&self) -> Option<&Arc<Session>> {
        self.session.as_ref()
    }

    /// The policy of its session. The grant then permits nothing until it is [`Self::under`] the facts of its request.
    pub fn session_policy(&self) -> Option<&Policy> {
        self.session.as_ref()?.policy.as_ref()
    }

    /// A grant for a job that the cluster agreed on. A gate admitted the request that ordered the job. The
    /// grant gives the listed access to these buckets and no other right.
    pub fn of_job(job: &str, buckets: impl IntoIterator<Item = (Bucket, Access)>) -> Self {
        Self::new(Principal::Subject(job.into()), Rights::of_entries(Access(0), buckets), BodyRule::Plain)
    }

    /// The same grant, subject to the policies of buckets. The server must call this for each request of a client.
    #[must_use]
    pub fn under(self, policies: Arc<dyn Policies>, facts: Facts) -> Self {
        let (tested, step, new_tags) = Default::default();
        Self { judged: Some(Arc::new(Judged { policies, facts, tested, step, new_tags })), ..self }
    }

    /// Tells the policies which tags the request gives its object.
    pub fn set_new_tags(&mut self, tags: impl FnOnce() -> NewTags) {
        if let Some(judged) = &mut self.judged {
            Arc::make_mut(judged).new_tags = tags();
        }
    }

    /// Tells the policies which part the request has in a write.
    pub fn set_step(&mut self, step: Step) {
        if let Some(judged) = &mut self.judged {
            Arc::make_mut(judged).step = step;
        }
    }

    pub(crate) fn facts(&self) -> Option<&Facts> {
        self.judged.as_ref().map(|judged| &judged.facts)
    }

    /// The same grant with other rights.
    pub(crate) fn with_rights(self, rights: Rights) -> Self {
        Self { rights, ..self }
    }

    pub(crate) fn rights(&self) -> &Rights {
        &self.rights
    }

    pub(crate) fn token(&self) -> Option<&TokenDigest> {
        self.token.as_ref()
    }

    /// The caller.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// How the request's body must be read.
    pub fn body_rule(&self) -> &BodyRule {
        &self.body
    }

    /// Permits an operation on a whole bucket if the caller has every bit of `needed` for all of its objects. The
    /// caller of this function must also check the bucket's own access mask.
    pub fn require(&self, needed: impl Into<Need>, bucket: &Bucket) -> Result<Permit, Denied> {
        self.require_below(needed, bucket, "")
    }

    /// Like [`Self::require`], for an operation on all objects whose names begin with `prefix`, such as a listing.
    pub fn require_below(
        &self,
        needed: impl Into<Need>,
        bucket: &Bucket,
        prefix: &str,
    ) -> Result<Permit, Denied> {
        self.certain(needed.into(), Touched::Names(bucket, prefix))
    }

    /// Like [`Self::require`], for a job on the names with these prefixes. The caller's rules count for the whole bucket,
    /// and the policy for these names alone.
    pub fn require_for_job<'p>(
        &self,
        needed: impl Into<Need>,
        bucket: &Bucket,
        prefixes: impl Iterator<Item = &'p str>,
    ) -> Result<Permit, Denied> {
        let (need, whole) = (needed.into(), Touched::Names(bucket, ""));
        let own = self.rights.access(whole);
        let allows = |prefix| self.judge(need, own, Touched::Names(bucket, prefix), None) == Truth::Yes;
        self.permit(need, whole, allows("") || prefixes.into_iter().all(allows))
    }

    /// Permits to delete or rename a bucket. Rules give these rights on the cluster, and the bucket's policy has a say.
    pub fn require_to_remove(&self, needed: impl Into<Need>, bucket: &Bucket) -> Result<Permit, Denied> {
        let (need, own) = (needed.into(), self.rights.access(Touched::Cluster));
        if bucket.is_internal() {
            return Err(self.denial(need.access));
        }
        if self.judged.as_ref().is_some_and(|judged| judged.policies.is_alias(bucket)) {
            self.expect_to_change_alias()?;
        }
        self.permit(
            need,
            Touched::Cluster,
            self.judge(need, own, Touched::Names(bucket, ""), None) == Truth::Yes,
        )
    }

    /// Fails for a session with a policy. By adding or removing a `backend_bck`, it would change which objects its own
    /// policy names.
    pub fn expect_to_change_alias(&self) -> Result<(), Denied> {
        self.session_policy().map_or(Ok(()), |_| Err(Denied::AliasBySession))
    }

    /// Fails if a policy may deny `access` to a name with this prefix. It is for an effect that another right
    /// allows: a denial holds on every path.
    pub fn expect_no_denial(&self, access: Access, bucket: &Bucket, prefix: &str) -> Result<(), Denied> {
        let touched = Touched::Names(bucket, prefix);
        match self.judge(access.into(), Access::ALL, touched, None) {
            Truth::Yes => Ok(()),
            Truth::Maybe | Truth::No => Err(self.by_a_policy(access.into(), touched)),
        }
    }

    /// Like [`Self::expect_no_denial`], for the policy of the session alone.
    pub fn expect_by_session(&self, access: Access, bucket: &Bucket, prefix: &str) -> Result<(), Denied> {
        match self.by_session(Touched::Names(bucket, prefix), |limit| limit.leaves(access.into())) {
            Truth::Yes => Ok(()),
            Truth::Maybe | Truth::No => Err(Denied::BySession(access.into(), self.principal.clone())),
        }
    }

    /// Like [`Self::require`], for an operation on one object.
    pub fn require_object(
        &self,
        needed: impl Into<Need>,
        bucket: &Bucket,
        name: &str,
    ) -> Result<Permit, Denied> {
        self.certain(needed.into(), Touched::Object(bucket, name))
    }

    /// Like [`Self::require_object`], but the permit is provisional if the decision depends on the object's tags.
    pub fn admit_to_object(
        &self,
        needed: impl Into<Need>,
        bucket: &Bucket,
        name: &str,
    ) -> Result<Permit, Denied> {
        let (need, touched) = (needed.into(), Touched::Object(bucket, name));
        match self.decide(need, touched, None) {
            Truth::Maybe if self.policy(bucket).is_some_and(Policy::tests_object_tags) => {
                Ok(Permit { proviso: Some(self.proviso(need)), ..self.permit(need, touched, true)? })
            }
            result => self.permit(need, touched, result == Truth::Yes),
        }
    }

    /// Permits an operation on the whole cluster: to list, create or destroy buckets, and to show or
    /// administer the cluster.
    pub fn require_cluster(&self, needed: Access) -> Result<Permit, Denied> {
        self.certain(needed.into(), Touched::Cluster)
    }

    /// Whether the caller may read the metrics and the overview.
    pub fn may_monitor(&self) -> bool {
        self.require_cluster(Access::MONITOR).is_ok()
    }

    /// Whether the caller administers the cluster. Only such a caller sees logs, and other users' totals and addresses.
    pub fn is_admin(&self) -> bool {
        self.require_cluster(Access::ADMIN).is_ok()
    }

    /// Permits to create a bucket with this name.
    pub fn require_to_create(&self, name: &BucketName) -> Result<Permit, Denied> {
        let (access, bucket) = (Access::CREATE_BUCKET, Bucket::global(Provider::Ais, name.clone()));
        let by_session =
            self.by_session(Touched::Names(&bucket, ""), |limit| limit.allows(Action::CreateBucket));
        let is_permitted = self.rights.access(Touched::Cluster).allows(access) && by_session == Truth::Yes;
        self.permit(access.into(), Touched::Cluster, is_permitted)
    }

    /// Permits to list buckets. The caller of this function must ask [`Self::may_see`] about each bucket.
    pub fn require_listing(&self) -> Result<Permit, Denied> {
        let by_session = self.by_session(Touched::Cluster, |limit| !limit.denies(Action::ListAllMyBuckets));
        self.permit(
            Access::LIST_BUCKETS.into(),
            Touched::Cluster,
            self.rights.has_somewhere(Access::LIST_BUCKETS) && by_session == Truth::Yes,
        )
    }

    /// Fails unless the caller has `needed` in any bucket. This is a first check, before the buckets are known.
    pub fn expect_somewhere(&self, needed: Access) -> Result<(), Denied> {
        let has = |bucket: &Bucket| self.require_some(needed, bucket).is_ok();
        let by_policy = || self.judged.as_ref().is_some_and(|judged| judged.policies.any_with_policy(&has));
        (self.rights.has_somewhere(needed) || by_policy()).then_some(()).ok_or_else(|| self.denial(needed))
    }

    /// Fails unless the caller has `needed` in a bucket with this name. This is a first check, before the bucket's
    /// provider is known.
    pub fn expect_by_name(&self, needed: Access, name: &BucketName) -> Result<(), Denied> {
        if !self.rights.has_by_name(needed, name) {
            return Err(self.denial(needed));
        }
        let is_named = self.session_names(&Bucket::global(Provider::Aws, name.clone()));
        is_named.then_some(()).ok_or_else(|| Denied::BySession(needed.into(), self.principal.clone()))
    }

    /// Whether the caller may learn the checksums of an object. A checksum reveals a short content.
    pub fn may_know(&self, bucket: &Bucket, name: &str) -> bool {
        let has =
            |right: Access| self.decide(right.into(), Touched::Object(bucket, name), None) == Truth::Yes;
        [Access::GET, Access::HEAD_OBJECT, Access::LIST_OBJECTS].into_iter().any(has)
    }

    /// Whether a bucket may be in a list of buckets for the caller.
    pub fn may_see(&self, bucket: &Bucket) -> bool {
        let everywhere = self.rights.access(Touched::Cluster);
        let sees_all =
            self.by_session(Touched::Cluster, |limit| limit.allows(Action::ListAllMyBuckets)) == Truth::Yes;
        !bucket.is_internal()
            && (sees_all || self.session_names(bucket))
            && (everywhere | self.rights.access(Touched::Some(bucket))).allows(Access::LIST_BUCKETS)
    }

    /// The rights that the caller's own rules give on a whole bucket.
    pub fn access_to(&self, bucket: &Bucket) -> Access {
        self.rights.access(Touched::Names(bucket, ""))
    }

    /// Permits an operation that touches some objects of a bucket, if the caller has `needed` for any of them. The
    /// caller of this function must ask again for each object.
    pub fn require_some(&self, needed: impl Into<Need>, bucket: &Bucket) -> Result<Permit, Denied> {
        let (need, touched) = (needed.into(), Touched::Some(bucket));
        self.permit(need, touched, self.decide(need, touched, None) != Truth::No)
    }

    /// The answer to this caller if it lacks a right. It does not name the bucket, whose provider may be a secret.
    pub fn denial(&self, needed: Access) -> Denied {
        match self.principal {
            Principal::Public => Denied::Missing,
            _ => Denied::Forbidden(needed, self.principal.clone()),
        }
    }

    fn policy(&self, bucket: &Bucket) -> Option<&Policy> {
        self.judged.as_ref()?.policies.policy(bucket, self.principal == Principal::Public)
    }

    /// The answer of the session's policy to a question. Without such a policy it is yes.
    fn by_session(&self, touched: Touched<'_>, ask: impl FnOnce(Limit<'_>) -> Truth) -> Truth {
        match (self.session_policy(), &self.judged) {
            (None, _) => Truth::Yes,
            (Some(policy), Some(judged)) => {
                let aliases =
                    touched.bucket().map(|bucket| judged.policies.aliases(bucket)).unwrap_or_default();
                ask(Limit(Case { aliases: &aliases, ..self.case(judged, policy, touched, None) }))
            }
            (Some(_), None) => Truth::No,
        }
    }

    fn session_names(&self, bucket: &Bucket) -> bool {
        self.by_session(Touched::Some(bucket), |limit| limit.names_bucket().into()) == Truth::Yes
    }

    fn case<'c>(
        &'c self,
        judged: &'c Judged,
        policy: &'c Policy,
        touched: Touched<'c>,
        object_tags: Option<&'c str>,
    ) -> Case<'c> {
        let Judged { facts, tested, step, new_tags, .. } = judged;
        let (caller, rights) = (&self.principal, &self.rights);
        Case {
            policy,
            caller,
            membership: self.membership(),
            policies: &*judged.policies,
            rights,
            facts,
            tested,
            step: *step,
            new_tags,
            touched,
            aliases: &[],
            object_tags,
        }
    }

    fn proviso(&self, need: Need) -> Arc<Proviso> {
        Arc::new(Proviso { grant: self.clone(), need })
    }

    /// Whether any policy has a say about the objects of a bucket.
    fn is_under_policy(&self, bucket: &Bucket) -> bool {
        let of_others = |judged: &Arc<Judged>| !judged.policies.of_other_names(bucket).is_empty();
        self.policy(bucket).or(self.session_policy()).is_some() || self.judged.as_ref().is_some_and(of_others)
    }

    fn decide(&self, need: Need, touched: Touched<'_>, object_tags: Option<&str>) -> Truth {
        self.judge(need, self.rights.access(touched), touched, object_tags)
    }

    /// Every decision: by the access `own` of the caller's rules, by the bucket's policy, by the denials of its other
    /// names, and by the policy of the session.
    fn judge(&self, need: Need, own: Access, touched: Touched<'_>, object_tags: Option<&str>) -> Truth {
        let (by_rules, by_session) =
            (Truth::from(own.allows(need.access)), self.by_session(touched, |limit| limit.leaves(need)));
        let (Some(judged), Some(bucket)) = (&self.judged, touched.bucket()) else {
            return by_rules.min(by_session);
        };
        let case = |policy| self.case(judged, policy, touched, object_tags);
        let result = self.policy(bucket).map_or(by_rules, |policy| case(policy).decide(need, own));
        let others = judged.policies.of_other_names(bucket).into_iter();
        others
            .fold(result.min(by_session), |result, policy| result.min(case(policy).decide(need, Access::ALL)))
    }

    /// The answer to a caller whose rules allow the operation.
    fn by_a_policy(&self, need: Need, touched: Touched<'_>) -> Denied {
        match self.by_session(touched, |limit| limit.leaves(need)) {
            Truth::Yes => Denied::ByPolicy(need.access, self.principal.clone()),
            Truth::Maybe | Truth::No => Denied::BySession(need, self.principal.clone()),
        }
    }

    fn certain(&self, need: Need, touched: Touched<'_>) -> Result<Permit, Denied> {
        self.permit(need, touched, self.decide(need, touched, None) == Truth::Yes)
    }

    fn permit(&self, need: Need, touched: Touched<'_>, is_permitted: bool) -> Result<Permit, Denied> {
        let access = need.access;
        match is_permitted {
            true => {
                let writes = access.allows(Access::PUT) || access.allows(Access::APPEND);
                let is_judged_again =
                    writes && touched.bucket().is_some_and(|bucket| self.is_under_policy(bucket));
                let at_commit = is_judged_again.then(|| self.proviso(need));
                Ok(Permit { access, proviso: None, at_commit, run: self.run })
            }
            false if self.rights.access(touched).allows(access) => Err(self.by_a_policy(need, touched)),
            false => Err(self.denial(access)),
        }
    }
}
