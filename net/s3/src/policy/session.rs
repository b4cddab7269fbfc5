//! Reads the policy of a session. Unlike a bucket's, it names no principal, and may be about any bucket.

use weir_types::policy::{Action, Actions, Chosen, Pattern, Policy, Statement, Who};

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
    let (allows, (action, of_others)) = (is_allow(effect)?, either("Action", action, not_action)?);
    // Catalogs add statements for KMS, and MinIO's users for its `admin:`. No request here has such an action.
    let mut of_s3 = action.texts("Action")?;
    of_s3.retain(|name| name.split_once(':').is_none_or(|(service, _)| service.eq_ignore_ascii_case("s3")));
    let mut actions = Actions::default();
    for name in of_s3 {
        actions = match with_any_action(actions, name) {
            // Many policies allow actions that S3 does not have, such as `s3:HeadObject`. That opens nothing.
            Err(_) if allows && !of_others => actions,
            result => result?,
        };
    }
    let principals = Chosen { named: vec![Who::Everybody], is_inverted: false };
    if actions == Actions::default() && !of_others {
        let resources = Chosen { named: Vec::new(), is_inverted: false };
        return Ok(Statement { allows, principals, actions, resources, conditions: Vec::new() });
    }
    let (resource, is_inverted) = either("Resource", resource, not_resource)?;
    let named = resource.texts("Resource")?.into_iter().filter_map(|arn| self::resource(arn).transpose());
    Ok(Statement {
        allows,
        principals,
        actions: if of_others { actions.others() } else { actions },
        resources: Chosen { named: named.collect::<Read<_>>()?, is_inverted },
        conditions: conditions.map_or(Ok(Vec::new()), conditions::read)?,
    })
}

/// The pattern of a resource in any partition of AWS. `None` for one of another service.
fn resource(arn: &str) -> Read<Option<Pattern>> {
    match Vec::from_iter(arn.splitn(6, ':'))[..] {
        [path @ "*"] | ["arn", _, "s3", "", "", path] => pattern(path, true).map(Some),
        ["arn", _, service, _, _, _] if service != "s3" && !service.contains(['*', '?']) => Ok(None),
        _ => Err(format!("the resource {arn:?} is not known: expected {S3_ARN}BUCKET/*")),
    }
}

/// Like [`with_action`], with the two actions that no bucket's policy decides.
fn with_any_action(actions: Actions, text: &str) -> Read<Actions> {
    let written = pattern(&text.to_ascii_lowercase(), true)?;
    let more = [(Action::CreateBucket, "s3:createbucket"), (Action::ListAllMyBuckets, "s3:listallmybuckets")];
    let fitting = more.into_iter().filter(|(_, name)| written.matches(name, None));
    Ok(fitting.fold(with_action(actions, text)?, |actions, (action, _)| actions.with(action)))
}
