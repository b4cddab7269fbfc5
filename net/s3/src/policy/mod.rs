//! Reads a bucket policy. Anything that this server would not enforce is refused: a part that is passed over opens or
//! closes what nobody meant.

mod conditions;
pub(crate) mod effect;
pub(crate) mod json;
pub(crate) mod session;

use weir_types::limits::{POLICY_BYTES_MAX, POLICY_QUESTION_MARKS_MAX};
use weir_types::policy::{Action, Actions, Chosen, Pattern, Piece, Policy, Statement, Who};

use crate::error::{S3Code, S3Error};
use json::Json;

/// A part of a policy, or the reason why it is refused.
type Read<T> = Result<T, String>;

/// The beginning of the name of a bucket or an object as a resource.
const S3_ARN: &str = "arn:aws:s3:::";

/// Actions of S3 that policies often name, and that no request to this server has. They may be named, without effect.
const WITHOUT_REQUESTS: [&str; 24] = [
    "BypassGovernanceRetention",
    "CreateBucket",
    "DeleteBucketWebsite",
    "GetAnalyticsConfiguration",
    "GetInventoryConfiguration",
    "GetMetricsConfiguration",
    "GetObjectTorrent",
    "GetObjectVersionForReplication",
    "ListAllMyBuckets",
    "ObjectOwnerOverrideToBucketOwner",
    "PutBucketLogging",
    "PutBucketNotification",
    "PutBucketObjectLockConfiguration",
    "PutBucketOwnershipControls",
    "PutBucketRequestPayment",
    "PutBucketWebsite",
    "PutEncryptionConfiguration",
    "PutObjectLegalHold",
    "PutObjectRetention",
    "PutReplicationConfiguration",
    "ReplicateDelete",
    "ReplicateObject",
    "ReplicateTags",
    "RestoreObject",
];

/// Reads the policy for a bucket with this name.
pub(crate) fn parse(body: &[u8], bucket: &str) -> Result<Policy, S3Error> {
    read(body, bucket)
        .and_then(expect_effect)
        .map_err(|why| S3Error::new(S3Code::MalformedPolicy, format!("the policy is refused: {why:.400}")))
}

/// Refuses a new policy with a denial that can never apply, as S3 does.
fn expect_effect(policy: Policy) -> Read<Policy> {
    within_bounds(&policy.text)?;
    let idle = (1..).zip(&policy.statements).find_map(|(number, statement)| {
        // An Allow without effect leaves nothing open, and Ceph accepts it. It gets a warning.
        let why = effect::never_applies(statement, &policy.bucket).filter(|_| !statement.allows)?;
        Some(format!("statement {number} {why}"))
    });
    idle.map_or(Ok(policy), Err)
}

fn within_bounds(text: &str) -> Read<()> {
    match text.matches('?').count() > POLICY_QUESTION_MARKS_MAX {
        true => Err(format!("expected at most {POLICY_QUESTION_MARKS_MAX} question marks: use * instead")),
        false => Ok(()),
    }
}

fn read(body: &[u8], bucket: &str) -> Read<Policy> {
    let (text, statements) = statements(body, |json| statement(json, bucket))?;
    Ok(Policy { text: text.to_owned(), bucket: bucket.to_owned(), statements })
}

/// The text of a policy, and its statements.
fn statements(body: &[u8], statement: impl Fn(&Json) -> Read<Statement>) -> Read<(&str, Vec<Statement>)> {
    if body.len() > POLICY_BYTES_MAX {
        return Err(format!("it has {} bytes: expected at most {POLICY_BYTES_MAX}", body.len()));
    }
    let text = std::str::from_utf8(weir_types::without_byte_order_mark(body))
        .map_err(|_| "expected JSON in UTF-8")?;
    let json = Json::parse(text)?;
    let [version, _, statements] = json.only("the policy", ["Version", "Id", "Statement"])?;
    match version.map(|version| version.text("Version")).transpose()? {
        Some("2012-10-17") => {}
        None | Some("2008-10-17") if !text.contains("${") => {}
        _ => return Err("Version: expected 2012-10-17".into()),
    }
    let numbered = |(number, json)| statement(json).map_err(|why| format!("statement {number}: {why}"));
    let statements: Vec<_> =
        (1..).zip(statements.map_or(&[][..], Json::items)).map(numbered).collect::<Read<_>>()?;
    if statements.is_empty() {
        return Err("expected at least one Statement".into());
    }
    Ok((text, statements))
}

fn is_allow(effect: Option<&Json>) -> Read<bool> {
    match effect.map(|effect| effect.text("Effect")).transpose()? {
        Some("Allow") => Ok(true),
        Some("Deny") => Ok(false),
        _ => Err("Effect: expected Allow or Deny".into()),
    }
}

fn statement(json: &Json, bucket: &str) -> Read<Statement> {
    let names = [
        "Sid",
        "Effect",
        "Principal",
        "NotPrincipal",
        "Action",
        "NotAction",
        "Resource",
        "NotResource",
        "Condition",
    ];
    let [_, effect, principal, not_principal, action, not_action, resource, not_resource, conditions] =
        json.only("it", names)?;
    let allows = is_allow(effect)?;
    if allows && not_principal.is_some() {
        return Err("NotPrincipal goes with Deny alone".into());
    }
    let (principal, of_others) = either("Principal", principal, not_principal)?;
    let principals = Chosen { named: principals(principal)?, is_inverted: of_others };
    let (action, of_others) = either("Action", action, not_action)?;
    let actions = action.texts("Action")?.into_iter().try_fold(Actions::default(), with_action)?;
    let actions = if of_others { actions.others() } else { actions };
    let (resource, is_inverted) = either("Resource", resource, not_resource)?;
    let named = resource
        .texts("Resource")?
        .into_iter()
        .map(|arn| self::resource(arn, bucket))
        .collect::<Read<_>>()?;
    let conditions = conditions.map_or(Ok(Vec::new()), conditions::read)?;
    Ok(Statement { allows, principals, actions, resources: Chosen { named, is_inverted }, conditions })
}

/// The one of `X` and `NotX` that a statement has, and whether that is `NotX`.
fn either<'j>(name: &str, plain: Option<&'j Json>, inverted: Option<&'j Json>) -> Read<(&'j Json, bool)> {
    match (plain, inverted) {
        (Some(json), None) => Ok((json, false)),
        (None, Some(json)) => Ok((json, true)),
        _ => Err(format!("expected either {name} or Not{name}")),
    }
}

fn principals(json: &Json) -> Read<Vec<Who>> {
    if json.text("Principal") == Ok("*") {
        return Ok(vec![Who::Everybody]);
    }
    let [Some(users)] = json.only("Principal", ["AWS"])? else {
        return Err("Principal: expected \"*\" or AWS".into());
    };
    users.texts("Principal")?.into_iter().map(who).collect()
}

fn who(text: &str) -> Read<Who> {
    let in_account =
        text.strip_prefix("arn:aws:iam::").and_then(|rest| rest.split_once(':')).map(|(_, who)| who);
    let is_name = |name: &str| !name.is_empty() && !name.contains(['*', '?']) && !name.starts_with("arn:");
    match (text, in_account) {
        ("*", _) => Ok(Who::Everybody),
        (_, Some("root")) => Ok(Who::Account),
        (_, Some(user))
            if let Some(name) = user.strip_prefix("user/").and_then(|path| path.rsplit('/').next())
                && is_name(name) =>
        {
            Ok(Who::Named(name.to_owned()))
        }
        (id, None) if id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_digit()) => Ok(Who::Account),
        (name, None) if is_name(name) => Ok(Who::Named(name.to_owned())),
        _ => Err(format!(
            "the principal {text:?} is not known: expected \"*\", a user's name, or arn:aws:iam:::user/NAME"
        )),
    }
}

fn with_action(actions: Actions, text: &str) -> Read<Actions> {
    let lower = text.to_ascii_lowercase();
    if matches!(lower.as_str(), "*" | "s3:*") {
        return Ok(Actions::ALL);
    }
    let pattern = pattern(&lower, true)?;
    let fits = |name: &str| pattern.matches(&format!("s3:{}", name.to_ascii_lowercase()), None);
    let named: Vec<Action> =
        Action::NAMED.iter().filter(|(_, name)| fits(name)).map(|(action, _)| *action).collect();
    if named.is_empty() && !WITHOUT_REQUESTS.into_iter().any(fits) {
        return Err(format!("the action {text:?} is not known"));
    }
    Ok(named.into_iter().fold(actions, Actions::with))
}

fn resource(arn: &str, bucket: &str) -> Read<Pattern> {
    let refused = || {
        format!(
            "the resource {arn:?} is not in this bucket: expected arn:aws:s3:::{bucket} or arn:aws:s3:::{bucket}/*"
        )
    };
    let path = if arn == "*" { arn } else { arn.strip_prefix(S3_ARN).ok_or_else(refused)? };
    let of_bucket = pattern(path.split('/').next().unwrap_or_default(), true)?;
    if of_bucket.matches(bucket, Some(bucket)) { pattern(path, true) } else { Err(refused()) }
}

/// Reads a text with variables, and with wildcards if it has those.
fn pattern(text: &str, has_wildcards: bool) -> Read<Pattern> {
    let (mut pattern, mut rest) = (Pattern::default(), text);
    while let Some(first) = rest.chars().next() {
        let (piece, bytes) = match rest
            .strip_prefix("${")
            .map(|inner| inner.split_once('}').map(|(name, _)| name))
        {
            Some(Some(name @ ("*" | "?" | "$"))) => (Piece::Text(name.into()), name.len() + 3),
            Some(Some(name)) if name.eq_ignore_ascii_case("aws:username") => (Piece::User, name.len() + 3),
            Some(_) => {
                return Err(format!("{text:?} has a variable that is not known: expected ${{aws:username}}"));
            }
            None if has_wildcards && first == '*' => (Piece::Any, 1),
            None if has_wildcards && first == '?' => (Piece::One, 1),
            None => (Piece::Text(first.into()), first.len_utf8()),
        };
        pattern.push(piece);
        rest = &rest[bytes..];
    }
    Ok(pattern)
}
