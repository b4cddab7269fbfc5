//! Reads the policy of a session. Unlike a bucket's, it names no principal, and may be about any bucket.

use weir_types::policy::{Action, Actions, Chosen, Policy, Statement, Who};

use super::json::Json;
use super::{Read, S3_ARN, conditions, either, is_allow, pattern, statements, with_action, within_bounds};

/// Reads the policy, or says why it is refused.
pub(crate) fn parse(text: &str) -> Read<Policy> {
    let (text, statements) = statements(text.as_bytes(), statement)?;
    within_bounds(text)?;
    let policy = Policy { text: String::new(), bucket: String::new(), statements };
    match policy.tests_object_tags() {
        true => Err("s3:ExistingObjectTag works only in the policy of a bucket".into()),
        false => Ok(policy),
    }
}

fn statement(json: &Json) -> Read<Statement> {
    let [_, effect, action, not_action, resource, not_resource, conditions] =
        json.only("it", ["Sid", "Effect", "Action", "NotAction", "Resource", "NotResource", "Condition"])?;
    let (action, of_others) = either("Action", action, not_action)?;
    // Catalogs add statements for KMS, and MinIO's users for its `admin:`. No request here has such an action.
    let mut of_s3 = action.texts("Action")?;
    of_s3.retain(|name| name.split_once(':').is_none_or(|(service, _)| service.eq_ignore_ascii_case("s3")));
    let has_effect = of_others || !of_s3.is_empty();
    let actions = of_s3.into_iter().try_fold(Actions::default(), with_any_action)?;
    let (resource, is_inverted) = either("Resource", resource, not_resource)?;
    let mut named = Vec::new();
    for arn in resource.texts("Resource")? {
        match (arn.strip_prefix(S3_ARN).or((arn == "*").then_some(arn)), arn.split(':').nth(2)) {
            (Some(path), _) => named.push(pattern(path, true)?),
            (None, Some(service)) if arn.starts_with("arn:") && service != "s3" => {}
            (None, _) => return Err(format!("the resource {arn:?} is not known: expected {S3_ARN}BUCKET/*")),
        }
    }
    Ok(Statement {
        allows: is_allow(effect)?,
        principals: Chosen { named: vec![Who::Everybody], is_inverted: false },
        actions: if of_others { actions.others() } else { actions },
        resources: Chosen { named, is_inverted },
        conditions: conditions.filter(|_| has_effect).map_or(Ok(Vec::new()), conditions::read)?,
    })
}

/// Like [`with_action`], with the two actions that no bucket's policy decides.
fn with_any_action(actions: Actions, text: &str) -> Read<Actions> {
    let written = pattern(&text.to_ascii_lowercase(), true)?;
    let more = [(Action::CreateBucket, "s3:createbucket"), (Action::ListAllMyBuckets, "s3:listallmybuckets")];
    let fitting = more.into_iter().filter(|(_, name)| written.matches(name, None));
    Ok(fitting.fold(with_action(actions, text)?, |actions, (action, _)| actions.with(action)))
}
