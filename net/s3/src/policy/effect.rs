//! Finds the statements of a policy that do less than their author believes.

use weir_types::policy::{Action, Actions, Key, Pattern, Policy, Statement, Test, Who};

/// A statement with more actions than this probably has wildcards, which cover objects and the bucket by accident.
const LISTED_MAX: usize = 8;

/// Whether a resource of the statement can be the subject of this action.
fn has_resource(statement: &Statement, bucket: &str, action: Action) -> bool {
    let (objects, resources) = (format!("{bucket}/"), &statement.resources);
    // Some user may have the bucket's name.
    let is_named = |pattern: &Pattern| match (action.is_on_objects(), resources.is_inverted) {
        (true, false) => pattern.may_match_below(&objects, Some(bucket)) && pattern.fixed() != Some(&objects),
        (true, true) => pattern.covers(&objects, None),
        (false, false) => pattern.matches(bucket, Some(bucket)),
        (false, true) => pattern.matches(bucket, None),
    };
    resources.named.iter().any(is_named) != resources.is_inverted
}

/// Whether requests with this action can have the fact.
fn has_fact(action: Action, key: &Key) -> bool {
    match key {
        Key::Prefix => action.is_listing(),
        Key::Parameter(name) if name != "versionId" => action.is_listing(),
        Key::Parameter(_) | Key::ObjectTag(_) | Key::RequestTag(_) | Key::RequestTagKeys => {
            action.is_on_objects()
        }
        _ => true,
    }
}

/// Why a statement can never apply, as the rest of a sentence.
pub(super) fn never_applies(statement: &Statement, bucket: &str) -> Option<String> {
    let actions = || statement.actions.named().map(|(action, _)| action);
    let (first, name) = statement.actions.named().next()?;
    let fitting = Vec::from_iter(actions().filter(|action| has_resource(statement, bucket, *action)));
    if fitting.is_empty() {
        return Some(format!("can never apply: {}", wants_resource(bucket, first, name)));
    }
    let is_idle = |key: &Key| !fitting.iter().any(|action| has_fact(*action, key));
    let idle = statement.conditions.iter().find(|condition| is_idle(&condition.key))?;
    Some(match idle.key {
        Key::Prefix => format!(
            "tests s3:prefix, which only listings have: name objects by the resource arn:aws:s3:::{bucket}/PREFIX*"
        ),
        _ => "has a condition key that no request with its actions and resources has".into(),
    })
}

fn wants_resource(bucket: &str, action: Action, name: &str) -> String {
    let objects = if action.is_on_objects() { "/*" } else { "" };
    format!("s3:{name} needs a resource as arn:aws:s3:::{bucket}{objects}")
}

/// One sentence for each statement that S3 accepts, or an earlier release has accepted, and that probably misses its aim.
pub(crate) fn doubts(policy: &Policy, is_remote: bool, is_user: &dyn Fn(&str) -> bool) -> Vec<String> {
    let Ok(written) = super::read(policy.text.as_bytes(), &policy.bucket) else { return Vec::new() };
    let of_statement = |(number, statement): (usize, &Statement)| {
        let doubt = never_applies(statement, &policy.bucket)
            .or_else(|| of_denial(statement, &policy.bucket, is_remote, is_user))?;
        Some(format!("statement {number} of the policy {doubt}"))
    };
    let is_suspended = written.statements.len() > policy.statements.len();
    let suspended =
        is_suspended.then(|| "the policy allows nothing after a restore, until it is set again".to_owned());
    suspended.into_iter().chain((1..).zip(&written.statements).filter_map(of_statement)).collect()
}

fn of_denial(
    statement: &Statement,
    bucket: &str,
    is_remote: bool,
    is_user: &dyn Fn(&str) -> bool,
) -> Option<String> {
    if statement.allows {
        return None;
    }
    let texts_of = |key: Key| {
        let tests = statement.conditions.iter().filter(move |condition| condition.key == key);
        let patterns =
            tests.flat_map(
                |condition| if let Test::Matches(patterns) = &condition.test { &patterns[..] } else { &[] },
            );
        patterns.filter_map(Pattern::fixed)
    };
    let principals = statement
        .principals
        .named
        .iter()
        .filter_map(|who| if let Who::Named(name) = who { Some(name.as_str()) } else { None });
    // A person who logs in by OIDC is known by an address in lower case, and need not be a user.
    let is_person = |name: &str| name.contains('@') && name == name.to_ascii_lowercase();
    let stranger = principals.chain(texts_of(Key::UserName)).find(|name| !is_user(name) && !is_person(name)).map(|name| {
        format!("names {name:.100?}, who is no user: that means only a token's subject or a configured key of exactly this name")
    });
    let star = || {
        let prefix = texts_of(Key::Prefix).find(|prefix| prefix.contains('*'))?;
        Some(format!("compares the prefix with exactly {prefix:.100?}: only StringLike has wildcards"))
    };
    let no_objects = || {
        let is_idle =
            statement.actions == Actions::ALL && !has_resource(statement, bucket, Action::GetObject);
        is_idle.then(|| format!("denies nothing about objects: add the resource arn:aws:s3:::{bucket}/*"))
    };
    let idle = || {
        let mut actions =
            Some(statement.actions.named()).filter(|_| statement.actions.named().count() <= LISTED_MAX)?;
        let (action, name) = actions.find(|(action, _)| !has_resource(statement, bucket, *action))?;
        Some(format!("does not deny s3:{name}: {}", wants_resource(bucket, action, name)))
    };
    let folder = || {
        let folder =
            statement.resources.named.iter().filter_map(Pattern::fixed).find(|text| text.ends_with('/'))?;
        Some(format!("has the resource {folder:.100?}, which is one key: add * for the keys below it"))
    };
    let encryption = || {
        let demands = statement.conditions.iter().any(|condition| {
            matches!(&condition.key, Key::S3Field(name) if name.starts_with("x-amz-server-side-encryption"))
                && condition.if_absent
                && (condition.is_negated || condition.test == Test::Always(false))
        });
        (demands && !is_remote)
            .then(|| "demands encryption, which ais:// buckets refuse: without disks_encrypted, it denies every write".to_owned())
    };
    stranger.or_else(star).or_else(no_objects).or_else(idle).or_else(folder).or_else(encryption)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(members: &str) -> Result<Vec<String>, String> {
        let principal = if members.contains("Principal") { "" } else { r#""Principal": "*","# };
        let text = format!(
            r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "Deny", {principal} {members}}}}}"#
        );
        let policy = super::super::parse(text.replace('@', "arn:aws:s3:::b").as_bytes(), "b");
        policy
            .map(|policy| doubts(&policy, false, &|name| name == "ann"))
            .map_err(|error| error.message.into())
    }

    #[test]
    fn a_statement_that_can_never_apply_is_refused() {
        for members in [
            r#""Action": "s3:DeleteObject", "Resource": "@""#,
            r#""Action": "s3:DeleteObject", "Resource": "@/""#,
            r#""Action": "s3:ListBucket", "Resource": "@/*""#,
            r#""Action": "s3:GetObject", "NotResource": "@/*""#,
            r#""Action": "s3:GetObject", "Resource": "@/*", "Condition": {"StringLike": {"s3:prefix": "a*"}}"#,
            r#""Action": "s3:*", "Resource": "@/*", "Condition": {"StringLike": {"s3:prefix": "a*"}}"#,
            r#""Action": "s3:ListBucket", "Resource": "@", "Condition": {"StringLike": {"s3:ExistingObjectTag/a": "a"}}"#,
        ] {
            assert!(judged(members).is_err_and(|why| why.contains("statement 1")), "{members}");
        }
    }

    #[test]
    fn an_allow_that_can_never_apply_is_named() {
        let text = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::b"}}"#;
        let policy = super::super::parse(text.as_bytes(), "b").unwrap();
        assert!(doubts(&policy, false, &|_| true).concat().contains("can never apply"));
    }

    #[test]
    fn a_doubtful_denial_is_named_and_a_sound_one_is_not() {
        for (members, named) in [
            (r#""Principal": {"AWS": "Ann"}, "Action": "s3:*", "Resource": "@/*""#, "\"Ann\""),
            (r#""Action": ["s3:ListBucket", "s3:GetObject"], "Resource": "@""#, "s3:GetObject"),
            (r#""Action": "s3:*", "Resource": "@""#, "nothing about objects"),
            (
                r#""Action": "s3:*", "Resource": "*", "Condition": {"StringEquals": {"aws:username": "Ann"}}"#,
                "no user",
            ),
            (
                r#""Action": "s3:ListBucket", "Resource": "@", "Condition": {"StringEquals": {"s3:prefix": "a/*"}}"#,
                "StringLike",
            ),
            (r#""Action": "s3:GetObject", "Resource": "@/dir/""#, "b/dir/"),
            (
                r#""Action": "s3:PutObject", "Resource": "@/*", "Condition": {"Null": {"s3:x-amz-server-side-encryption": true}}"#,
                "every write",
            ),
            (r#""Principal": {"AWS": "ann"}, "Action": "s3:*", "Resource": "@/*""#, ""),
            (r#""Action": "s3:Get*", "Resource": "@/${aws:username}/*""#, ""),
            (r#""Action": "s3:DeleteObject", "Resource": "@*""#, ""),
            (
                r#""Action": "s3:*", "Resource": "*", "Condition": {"NumericLessThan": {"s3:TlsVersion": 1.2}}"#,
                "",
            ),
        ] {
            let said = judged(members).unwrap().concat();
            assert!(said.contains(named) && said.is_empty() == named.is_empty(), "{members}: {said}");
        }
    }
}
