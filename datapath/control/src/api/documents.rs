//! Reads, replaces and removes the documents of a bucket, for both APIs. A change is answered when every node that may
//! serve clients has applied it.

use weir_agreement::Command;
use weir_auth::Grant;
use weir_cluster::{ClusterView, DocumentsChange};
use weir_s3::{S3Code, S3Error, Setting, bucket_documents, render};
use weir_types::policy::Policy;
use weir_types::{Access, Bucket, BucketName, Document, DocumentKind, DocumentUse, ExpiryRule, Provider};
use weir_work::RemoteOrigin;

use super::Asked;
use super::s3::setting_at_origin;
use crate::ControlResponse;
use crate::core::ControlCore;

/// The header field of an answer for each doubt about the document that was set.
const WARNING_HEADER: &str = "Weir-Warning";
/// Most such fields in one answer.
const WARNINGS_MAX: usize = 10;

/// A permitted use of a document.
pub(super) struct Use<'u> {
    pub(super) bucket: &'u Bucket,
    pub(super) bid: u64,
    /// The name by which the client knows the bucket. It may be that of an `ais://` bucket that stands for it.
    pub(super) named: &'u BucketName,
    pub(super) kind: DocumentKind,
    pub(super) of: DocumentUse,
}

impl Use<'_> {
    /// Carries it out. `None` if the document to read does not exist.
    pub(super) async fn carry_out(
        &self,
        core: &ControlCore,
        asked: &Asked<'_>,
    ) -> Result<Option<ControlResponse>, S3Error> {
        let Self { bucket, bid, named, kind, of } = *self;
        let answer = |status| match kind {
            // Terraform waits until it reads S3's default here. The field is about transitions, which Weir refuses.
            DocumentKind::Lifecycle if !bucket.is_remote() => ControlResponse::new(status)
                .with("x-amz-transition-default-minimum-object-size", "all_storage_classes_128K"),
            _ => ControlResponse::new(status),
        };
        let text = |(content_type, text)| answer(200).body(content_type, text);
        let view = core.view().map_err(S3Error::of)?;
        // The other documents say who may use this server's endpoint, so a remote bucket has them here too.
        if bucket.is_remote() && matches!(kind, DocumentKind::Lifecycle | DocumentKind::Tags) {
            let (origin, setting) = (RemoteOrigin::of(&view, bucket), Setting::of_document(kind, of));
            let xml = setting_at_origin(core, bucket, &origin, setting).await?;
            return Ok(xml.map(|xml| text((render::CONTENT_TYPE, xml))));
        }
        let mut warnings = Vec::new();
        let change = match of {
            DocumentUse::Get => {
                return Ok(view.documents.get(bucket, kind).map(bucket_documents::render).map(text));
            }
            DocumentUse::Delete => DocumentsChange::Remove { bucket: bucket.clone(), kind },
            DocumentUse::Put => {
                let document = bucket_documents::parse(kind, &asked.body, named.as_str())?;
                match &document {
                    Document::Policy(policy) => expect_enforced(&view, bucket, policy)?,
                    Document::Lifecycle { rules, .. } => expect_no_denial(&asked.grant, bucket, rules)?,
                    Document::PublicAccessBlock(_) | Document::Cors(_) | Document::Tags(_) => {}
                }
                let own = Bucket::global(Provider::Ais, named.clone());
                if *named != bucket.name || view.bmd.behind(&own).as_ref() == Some(bucket) {
                    warnings.push(format!(
                        "{own} stands for {bucket}. The configuration applies to {bucket} under all its names, also after {own} is removed"
                    ));
                }
                if kind == DocumentKind::Policy {
                    warnings.extend(unbound(&view, bucket));
                }
                warnings.extend(doubts(&view, bucket, &document));
                DocumentsChange::Set { bucket: bucket.clone(), bid, document }
            }
        };
        // Set-up scripts remove what is not there. That needs no log entry.
        if of == DocumentUse::Put || view.documents.get(bucket, kind).is_some() {
            core.raft.propose(Command::Documents(Box::new(change))).await.map_err(S3Error::of)?;
        }
        let is_204 = of == DocumentUse::Delete || matches!(kind, DocumentKind::Policy | DocumentKind::Tags);
        let ascii = |text: &String| text.replace(|c: char| !c.is_ascii() || c.is_control(), "?");
        let warnings = warnings.iter().take(WARNINGS_MAX).map(ascii);
        Ok(Some(
            warnings.fold(answer(if is_204 { 204 } else { 200 }), |answer, text| {
                answer.with(WARNING_HEADER, text)
            }),
        ))
    }
}

/// One sentence for each bucket of the same name that a policy of this bucket does not bind.
fn unbound(view: &ClusterView, bucket: &Bucket) -> impl Iterator<Item = String> {
    let all = view.bmd.iter().map(|(other, _)| other);
    all.filter(|other| other.may_be_same(bucket) && view.is_at_other_origin(other, bucket))
        .map(|other| format!("the policy does not bind {other}, which has another endpoint or profile"))
}

/// One sentence for each part of a document that probably does not do what its author wants.
pub(crate) fn doubts(view: &ClusterView, bucket: &Bucket, document: &Document) -> Vec<String> {
    let mut doubts =
        bucket_documents::doubts(document, bucket.is_remote(), &|name| view.users.user(name).is_ok());
    if matches!(document, Document::Lifecycle { rules, .. } if !rules.is_empty())
        && view.bmd.get(bucket).is_some_and(|info| !info.props.access.allows(Access::DELETE_OBJECT))
    {
        doubts
            .push("the lifecycle rules are suspended, because the property access allows no deletion".into());
    }
    doubts
}

/// Refuses lifecycle rules that would delete objects which the caller may not delete. A caller who may change the policy
/// could lift that denial anyway, and often wants objects to go by their age alone. No session can lift its own policy.
fn expect_no_denial(grant: &Grant, bucket: &Bucket, rules: &[ExpiryRule]) -> Result<(), S3Error> {
    let may_lift = grant.require(DocumentKind::Policy.need(DocumentUse::Put), bucket).is_ok();
    let expect = |rule: &ExpiryRule| match may_lift {
        true => grant.expect_by_session(Access::DELETE_OBJECT, bucket, &rule.prefix),
        false => grant.expect_no_denial(Access::DELETE_OBJECT, bucket, &rule.prefix),
    };
    rules.iter().filter(|rule| rule.objects.is_some()).try_for_each(expect).map_err(S3Error::of)
}

/// Refuses a policy that must not or cannot take effect in this bucket.
fn expect_enforced(view: &ClusterView, bucket: &Bucket, policy: &Policy) -> Result<(), S3Error> {
    let (code, text) = match policy.is_public() {
        true if view.documents.block(bucket).block_public_policy => (
            S3Code::AccessDenied,
            "the policy is public, and the bucket's public access block has BlockPublicPolicy",
        ),
        true if !view.documents.settings.anonymous => (
            S3Code::AccessDenied,
            "the policy is public, and this cluster allows no public policies: an administrator can run `weir s3 set anonymous=true`",
        ),
        _ if bucket.is_remote() && policy.tests_object_tags() => (
            S3Code::MalformedPolicy,
            "the policy is refused: s3:ExistingObjectTag needs tags, which only the origin has",
        ),
        _ => return Ok(()),
    };
    Err(S3Error::new(code, text))
}
