//! Requests about the cluster's users and their access keys. AIS keeps users in a server of its own, so these paths
//! and messages are Weir's. Only the list of withdrawn tokens is AIS's.

use serde::{Deserialize, Deserializer, Serialize};
use weir_http::{Method, percent_decode};
use weir_types::limits::RULES_MAX;
use weir_types::{Access, Bucket, BucketName, Keys, Namespace, Provider, Rule, Scope};

use crate::AisError;

/// Longest lifetime of a key that expires, in days.
const DAYS_MAX: u64 = 3650;
/// Days that a rotated key goes on working, if the request does not say it.
const KEPT_DAYS: u64 = 7;

/// The operation that the head of a request about users asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UsersOp {
    /// List users with their keys.
    List,
    /// Add a user.
    Add {
        /// The user's name.
        name: String,
    },
    /// Give a user other rights.
    Set {
        /// The user's name.
        name: String,
    },
    /// Remove a user with all keys.
    Remove {
        /// The user's name.
        name: String,
    },
    /// Make an access key.
    AddKey,
    /// Make a key that replaces another.
    RotateKey {
        /// ID of the key to replace.
        id: String,
    },
    /// Withdraw a key.
    RemoveKey {
        /// The key's ID.
        id: String,
    },
    /// Withdraw tokens.
    Withdraw,
    /// List the caller's self-service keys.
    OwnKeys,
    /// List the blocked names.
    Blocked,
    /// Block or unblock a user or a person.
    SetBlocked {
        /// The name.
        name: String,
        /// Whether its requests are refused.
        is_blocked: bool,
    },
}

/// A complete request about users.
#[derive(Clone, PartialEq)]
#[allow(missing_docs, reason = "the variants and fields are those of UsersOp")]
pub enum UsersOrder {
    List,
    Add { name: String, rules: Vec<Rule> },
    Set { name: String, rules: Vec<Rule> },
    Remove { name: String },
    AddKey(KeyOrder),
    RotateKey { id: String, days: Option<u64>, kept_days: u64 },
    RemoveKey { id: String },
    Withdraw { tokens: Vec<String>, verify: bool },
    OwnKeys,
    Blocked,
    SetBlocked { name: String, is_blocked: bool },
}

/// A client's request for a new access key. It has no `Debug`, because it may contain a secret.
#[derive(Clone, PartialEq)]
pub struct KeyOrder {
    /// Name of its user. Empty for a self-service key.
    pub user: String,
    /// Rules to which it is limited. `None`: it has all rights of its user.
    pub rules: Option<Vec<Rule>>,
    /// Days until it ends.
    pub days: Option<u64>,
    /// ID and secret, if they are not to be generated.
    pub known: Option<(String, String)>,
}

/// One right, as clients write and read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Right {
    /// `read`, `list`, `write`, `delete`, `admin`, `monitor`.
    pub allow: Vec<String>,
    /// A bucket, a directory as in `ais://data/train`, a raw prefix as in `ais://data/shard-*`, or `*`.
    pub on: String,
}

impl Right {
    /// The same right with its directory or prefix spelled out, as [`rights`] shows it.
    pub fn explicit(self) -> Vec<Self> {
        let Ok(Some((bucket, name))) = place(&self.on) else { return vec![self] };
        let prefixes = Keys::named(&bucket, &name).prefixes;
        let right = |prefix: &String| Self { allow: self.allow.clone(), on: shown(&bucket, prefix) };
        prefixes.iter().map(right).collect()
    }
}

fn shown(bucket: &Bucket, prefix: &str) -> String {
    if prefix.is_empty() { bucket.to_string() } else { Keys::uri_of(bucket, prefix) }
}

/// A user in a list. `K` lets a client keep the JSON of each key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserJson<K = KeyJson> {
    /// Name.
    pub name: String,
    /// When the user was added.
    pub created: String,
    /// Rights of the user.
    #[serde(deserialize_with = "listed_rights")]
    pub rights: Vec<Right>,
    /// The user's keys.
    pub keys: Vec<K>,
}

/// A key in a list, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyJson {
    /// Access key ID.
    pub id: String,
    /// When it was made.
    pub created: String,
    /// When it ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ends: Option<String>,
    /// Whether it has ended.
    pub ended: bool,
    /// Whether its holder created it, and not an administrator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub self_service: bool,
    /// Rights of the key, if it has fewer than its user.
    #[serde(default, deserialize_with = "listed_rights", skip_serializing_if = "Option::is_none")]
    pub rights: Option<Vec<Right>>,
}

/// A new key. No other answer has the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewKeyJson {
    /// Access key ID.
    pub id: String,
    /// Its user.
    pub user: String,
    /// The secret.
    pub secret: String,
    /// When it ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ends: Option<String>,
}

/// The body of [`UsersOp::Add`] and [`UsersOp::Set`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs, reason = "docs/internals/admin-api.md describes the fields")]
pub struct UserMsg {
    pub rights: Vec<Right>,
}

/// The body of [`UsersOp::AddKey`].
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs, reason = "docs/internals/admin-api.md describes the fields")]
pub struct KeyMsg {
    #[serde(default)]
    pub user: String,
    pub rights: Option<Vec<Right>>,
    pub days: Option<u64>,
    pub id: Option<String>,
    pub secret: Option<String>,
}

/// The body of [`UsersOp::RotateKey`].
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[allow(missing_docs, reason = "docs/internals/admin-api.md describes the fields")]
pub struct RotateMsg {
    pub days: Option<u64>,
    pub kept_days: Option<u64>,
}

/// AIS's list of withdrawn tokens. It has more fields, which only matter between its own nodes.
#[derive(Serialize, Deserialize)]
#[allow(missing_docs, reason = "docs/internals/admin-api.md describes the fields")]
pub struct TokenList {
    pub tokens: Vec<String>,
    /// Weir's addition. AuthN sends the tokens of all its clusters to each, and expects no error.
    #[serde(default)]
    pub verify: bool,
}

/// Reads the rights in a response. Unlike those in a request, they may have the fields of a later release.
fn listed_rights<'de, D: Deserializer<'de>, T: From<Vec<Right>>>(from: D) -> Result<T, D::Error> {
    #[derive(Deserialize)]
    struct Listed {
        allow: Vec<String>,
        on: String,
    }
    let rights = Vec::deserialize(from)?.into_iter().map(|Listed { allow, on }| Right { allow, on });
    Ok(Vec::from_iter(rights).into())
}

/// Recognises a request below `/v1/users`, `/v1/blocked` or `/v1/keys`. `rest` is the path after that.
pub(crate) fn route(method: Method, level: &str, rest: &str) -> Result<UsersOp, AisError> {
    let name = percent_decode(rest.trim_end_matches('/'))?.into_owned();
    let refused = |allow| Err(AisError::Method { method: method.as_str(), allow });
    Ok(match (level, name.is_empty(), method) {
        ("users", true, Method::Get) => UsersOp::List,
        ("users", true, _) => return refused("GET"),
        ("users", false, Method::Post) => UsersOp::Add { name },
        ("users", false, Method::Put) => UsersOp::Set { name },
        ("users", false, Method::Delete) => UsersOp::Remove { name },
        ("users", false, _) => return refused("POST, PUT, DELETE"),
        ("blocked", true, Method::Get) => UsersOp::Blocked,
        ("blocked", true, _) => return refused("GET"),
        ("blocked", false, Method::Put | Method::Delete) => {
            UsersOp::SetBlocked { name, is_blocked: method == Method::Put }
        }
        ("blocked", false, _) => return refused("PUT, DELETE"),
        (_, true, Method::Get) => UsersOp::OwnKeys,
        (_, true, Method::Post) => UsersOp::AddKey,
        (_, true, _) => return refused("GET, POST"),
        (_, false, Method::Post) => UsersOp::RotateKey { id: name },
        (_, false, Method::Delete) => UsersOp::RemoveKey { id: name },
        (_, false, _) => return refused("POST, DELETE"),
    })
}

impl UsersOrder {
    /// Completes a request with its body.
    pub fn read(op: UsersOp, body: &[u8]) -> Result<Self, AisError> {
        Ok(match op {
            UsersOp::List => Self::List,
            UsersOp::OwnKeys => Self::OwnKeys,
            UsersOp::Blocked => Self::Blocked,
            UsersOp::SetBlocked { name, is_blocked } => Self::SetBlocked { name, is_blocked },
            UsersOp::Add { name } => Self::Add { name, rules: rules(&json::<UserMsg>(body)?.rights)? },
            UsersOp::Set { name } => Self::Set { name, rules: rules(&json::<UserMsg>(body)?.rights)? },
            UsersOp::Remove { name } => Self::Remove { name },
            UsersOp::AddKey => {
                let KeyMsg { user, rights, days, id, secret } = json(body)?;
                let known = match (id, secret) {
                    (None, None) => None,
                    (Some(id), Some(secret)) => Some((id, secret)),
                    _ => return Err(AisError::Bad("expected both \"id\" and \"secret\", or none".into())),
                };
                let rules = rights.map(|rights| rules(&rights)).transpose()?;
                Self::AddKey(KeyOrder { user, rules, days: check_days(days)?, known })
            }
            UsersOp::RotateKey { id } => {
                let msg = if body.is_empty() { RotateMsg::default() } else { json(body)? };
                let kept_days = msg.kept_days.unwrap_or(KEPT_DAYS).min(DAYS_MAX);
                Self::RotateKey { id, days: check_days(msg.days)?, kept_days }
            }
            UsersOp::RemoveKey { id } => Self::RemoveKey { id },
            UsersOp::Withdraw => {
                let TokenList { tokens, verify } = json(body)?;
                Self::Withdraw { tokens, verify }
            }
        })
    }
}

/// The error of the parser quotes the body, which may have a secret. So the answer only says where it is wrong.
pub(crate) fn json<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, AisError> {
    crate::MessageSize::of(body).check("the body")?;
    serde_json::from_slice(body).map_err(|error| {
        let what = match error.classify() {
            serde_json::error::Category::Data => "a field is missing, unknown, or of another type",
            _ => "expected JSON",
        };
        AisError::Bad(format!("invalid body: {what} (line {}, column {})", error.line(), error.column()))
    })
}

fn check_days(days: Option<u64>) -> Result<Option<u64>, AisError> {
    match days {
        Some(days) if !(1..=DAYS_MAX).contains(&days) => {
            Err(AisError::Bad(format!("a key may live 1 to {DAYS_MAX} days, got {days}")))
        }
        days => Ok(days),
    }
}

/// The name of each right, the access that it gives within buckets, and the access that it adds on the cluster itself.
const WORDS: [(&str, Access, Access); 6] = [
    ("read", Access(Access::GET.0 | Access::HEAD_OBJECT.0), Access::SHOW_CLUSTER),
    ("list", Access::LIST_OBJECTS, Access::LIST_BUCKETS),
    ("write", Access(Access::PUT.0 | Access::APPEND.0 | Access::UPDATE_OBJECT.0), Access::CREATE_BUCKET),
    ("delete", Access::DELETE_OBJECT, Access::DESTROY_BUCKET),
    ("admin", ADMIN_OF_BUCKET, Access::ADMIN),
    ("monitor", Access(0), Access::MONITOR),
];

/// All access within a bucket except promote, which reads files of the targets' hosts.
const ADMIN_OF_BUCKET: Access = Access((Access::LIST_BUCKETS.0 - 1) & !Access::PROMOTE.0);
/// The access to rename objects and buckets. A user who may both write and delete gets it.
const MOVES: [Access; 2] = [Access::MOVE_OBJECT, Access::MOVE_BUCKET];

/// Converts rights, as clients write them, into rules.
pub fn rules(rights: &[Right]) -> Result<Vec<Rule>, AisError> {
    let mut rules: Vec<Rule> = Vec::new();
    let add =
        |rules: &mut Vec<Rule>, rule: Rule| match rules.iter_mut().find(|known| known.scope == rule.scope) {
            Some(known) => known.access = known.access | rule.access,
            None => rules.push(rule),
        };
    for right in rights {
        let (mut in_buckets, mut on_cluster) = (Access(0), Access(0));
        for word in &right.allow {
            let (_, more, above) = WORDS.iter().find(|(name, ..)| name == word).ok_or_else(|| {
                AisError::Bad(format!(
                    "no permission is called {word:?}: expected read, list, write, delete, admin or monitor"
                ))
            })?;
            (in_buckets, on_cluster) = (in_buckets | *more, on_cluster | *above);
        }
        if in_buckets.allows(Access::PUT | Access::DELETE_OBJECT) {
            (in_buckets, on_cluster) = (in_buckets | MOVES[0], on_cluster | MOVES[1]);
        }
        match place(&right.on)? {
            None if on_cluster.allows(Access::ADMIN) => add(&mut rules, Rule::everywhere(Access::ALL)),
            None if on_cluster == Access::MONITOR => add(&mut rules, Rule::everywhere(on_cluster)),
            None => add(
                &mut rules,
                Rule::everywhere(in_buckets | on_cluster | Access::HEAD_BUCKET | Access::LIST_BUCKETS),
            ),
            Some(_) if on_cluster.allows(Access::MONITOR) => {
                return Err(AisError::Bad(format!(
                    "{:?}: monitor is a permission on the cluster: expected *",
                    right.on
                )));
            }
            Some((_, prefix)) if in_buckets.allows(ADMIN_OF_BUCKET) && !prefix.is_empty() => {
                return Err(AisError::Bad(format!("{:?}: only whole buckets have administrators", right.on)));
            }
            Some((bucket, name)) => {
                // Even a user with rights on only a prefix must be able to check that the bucket exists, and to see it
                // in lists.
                add(&mut rules, Rule::within(bucket.clone(), "", Access::HEAD_BUCKET | Access::LIST_BUCKETS));
                for prefix in Keys::named(&bucket, &name).prefixes {
                    add(&mut rules, Rule::within(bucket.clone(), prefix, in_buckets));
                }
            }
        }
        if rules.len() > RULES_MAX {
            return Err(AisError::Bad(format!(
                "too many permissions: expected at most {RULES_MAX} buckets and prefixes together; the bucket of a prefix \
                 counts too"
            )));
        }
    }
    Ok(rules)
}

/// Converts rules back into rights. It omits the auxiliary rules that [`rules`] adds.
pub fn rights(rules: &[Rule]) -> Vec<Right> {
    let right = |rule: &Rule| {
        let (on, is_everywhere) = match &rule.scope {
            Scope::Cluster => ("*".to_owned(), true),
            Scope::Bucket { bucket, prefix } => (shown(bucket, prefix), false),
        };
        let has = |(_, in_buckets, on_cluster): &&(&str, Access, Access)| {
            let needed = if is_everywhere { *in_buckets | *on_cluster } else { *in_buckets };
            needed != Access(0) && rule.access.allows(needed)
        };
        // An administrator has all other rights as well.
        let words: Vec<&str> = match WORDS.iter().filter(has).map(|(word, ..)| *word).collect::<Vec<_>>() {
            all if all.contains(&"admin") => vec!["admin"],
            some => some,
        };
        (!words.is_empty()).then(|| Right { allow: words.into_iter().map(str::to_owned).collect(), on })
    };
    rules.iter().filter_map(right).collect()
}

/// The bucket that is displayed as this text.
pub fn bucket_named(text: &str) -> Option<Bucket> {
    Some(place(text).ok()??.0)
}

/// Reads `PROVIDER://BUCKET[/PREFIX]`; `None` for `*`.
pub(crate) fn place(text: &str) -> Result<Option<(Bucket, String)>, AisError> {
    if text == "*" {
        return Ok(None);
    }
    let bad =
        || AisError::Bad(format!("{text:?}: expected a bucket as in ais://data or ais://data/train/, or *"));
    let (scheme, rest) = text.split_once("://").ok_or_else(bad)?;
    if weir_types::OriginKind::with_alias(scheme).is_some() {
        return place(&format!("ais://@{scheme}/{rest}"));
    }
    let provider = Provider::parse(scheme).filter(|_| !scheme.is_empty()).ok_or_else(bad)?;
    let (namespace, rest) = match rest.starts_with(['@', '#']) {
        true => {
            let (namespace, rest) = rest.split_once('/').ok_or_else(bad)?;
            (Namespace::parse(namespace).ok_or_else(bad)?, rest)
        }
        false => (Namespace::default(), rest),
    };
    let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    Ok(Some((Bucket { provider, namespace, name: BucketName::new(name)? }, prefix.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn right(allow: &[&str], on: &str) -> Right {
        Right { allow: allow.iter().map(|&word| word.to_owned()).collect(), on: on.into() }
    }

    #[test]
    fn rights_are_read_back_as_they_were_written() {
        for given in [
            vec![right(&["admin"], "*")],
            vec![right(&["read", "list"], "*")],
            vec![right(&["read", "list"], "ais://data"), right(&["write", "delete"], "ais://data/ann/")],
            vec![right(&["write"], "s3://backup")],
            vec![right(&["monitor"], "*"), right(&["read"], "s3://backup")],
            vec![right(&["list", "monitor"], "*")],
            vec![right(&["admin"], "ais://#ns/data")],
            vec![right(&["read"], "ais://data/ü b/**"), right(&["list"], "s3://data")],
        ] {
            assert_eq!(rights(&rules(&given).unwrap()), given);
        }
    }

    #[test]
    fn a_name_is_a_directory_and_a_stored_prefix_keeps_its_meaning() {
        let stored = |on| rules(&[right(&["read"], on)]).unwrap().pop().unwrap().scope;
        let scope = |prefix: &str| Scope::Bucket {
            bucket: bucket_named("ais://data").unwrap(),
            prefix: prefix.into(),
        };
        assert_eq!(stored("ais://data/ann"), scope("ann/"));
        assert_eq!(stored("ais://data/ann*"), scope("ann"));
        let old = Rule {
            scope: scope("ann"),
            ..rules(&[right(&["read"], "ais://data/x/")]).unwrap().pop().unwrap()
        };
        assert_eq!(rights(&[old]), [right(&["read"], "ais://data/ann*")]);
        assert_eq!(right(&["read"], "ais://data/ann").explicit(), [right(&["read"], "ais://data/ann/")]);
    }

    #[test]
    fn monitoring_adds_no_other_access() {
        assert_eq!(rules(&[right(&["monitor"], "*")]).unwrap(), [Rule::everywhere(Access(1 << 32))]);
    }

    #[test]
    fn wrong_rights_are_named() {
        for (given, words) in [
            (right(&["reed"], "*"), "\"reed\""),
            (right(&["read"], "data"), "ais://data"),
            (right(&["read"], "ais://"), "bucket name"),
            (right(&["read"], "://data"), "ais://data"),
            (right(&["admin"], "ais://data/x"), "whole buckets"),
            (right(&["monitor"], "ais://data"), "expected *"),
        ] {
            let error = rules(&[given]).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn bodies_are_checked_and_never_quoted() {
        let read = |body: &str| UsersOrder::read(UsersOp::AddKey, body.as_bytes());
        assert!(read(r#"{"user":"ann","days":90}"#).is_ok());
        assert!(read(r#"{"user":"ann","id":"K","secret":"hush-hush"}"#).is_ok());
        for body in [
            "",
            r#"{"user":"ann","secret":"hush-hush"}"#,
            r#"{"user":"ann","days":0}"#,
            r#"{"user":"ann","days":"hush-hush"}"#,
            r#"{"user":"ann","hush-hush":1}"#,
            r#"{"user":"ann","secret":"hush-hush"#,
        ] {
            let error = read(body).err().map(|error| (error.status(), error.to_string()));
            assert!(matches!(&error, Some((400, text)) if !text.contains("hush")), "{body}: {error:?}");
        }
        assert!(UsersOrder::read(UsersOp::RotateKey { id: "K".into() }, b"").is_ok());
        let list = br#"{"tokens":["a.b.c"],"version":"3"}"#;
        assert!(
            matches!(UsersOrder::read(UsersOp::Withdraw, list), Ok(UsersOrder::Withdraw { tokens, verify: false }) if tokens.len() == 1)
        );
    }
}
