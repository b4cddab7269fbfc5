//! Reads the sessions that the AWS CLI saves. It uses their keys until they expire, without a call that the proxy could see.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use sha1::{Digest as _, Sha1};
use weir_origin::AwsRole;

/// The ID and the secret of each key in `dir` that is of this role. A profile cannot narrow a role by a session policy.
pub(super) fn keys_of(role: &AwsRole, dir: &Path) -> impl Iterator<Item = (String, String)> {
    fs::read_dir(dir).into_iter().flatten().flatten().filter_map(move |entry| {
        let saved: Value = serde_json::from_slice(&fs::read(entry.path()).ok()?).ok()?;
        let is_of_role = match role {
            AwsRole::Assumed { arn } | AwsRole::WebIdentity { arn, .. } => {
                saved["AssumedRoleUser"]["Arn"].as_str()?.starts_with(&sessions_of(arn)?)
            }
            // Only the file's name tells the role: see botocore's `SSOCredentialFetcher`.
            AwsRole::Sso { account, role, start_url, session } => {
                let login = session.as_ref().map_or(("startUrl", start_url), |name| ("sessionName", name));
                let call = json!(BTreeMap::from([("accountId", account), ("roleName", role), login]));
                entry.file_name() == *format!("{}.json", hex::encode(Sha1::digest(call.to_string())))
            }
        };
        let field = |name: &str| saved["Credentials"][name].as_str().map(str::to_owned);
        field("AccessKeyId").zip(field("SecretAccessKey")).filter(|_| is_of_role)
    })
}

/// The beginning of the ARNs of a role's sessions, which lack the role's path.
fn sessions_of(role: &str) -> Option<String> {
    let (account, path) = role.split_once(":role/")?;
    Some(format!("{}:assumed-role/{}/", account.replacen(":iam:", ":sts:", 1), path.rsplit('/').next()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_sessions_of_the_role_count() {
        let dir = tempfile::tempdir().unwrap();
        for (file, id, arn) in [
            ("a", "own", "arn:aws:sts::1:assumed-role/r/s"),
            ("b", "longer name", "arn:aws:sts::1:assumed-role/r2/s"),
            ("c", "other account", "arn:aws:sts::2:assumed-role/r/s"),
            // botocore gives these names to the role `r` of the account 1, at the URL `u` and in the session `s`.
            ("b809296235cfdf511b4763beec7d4a67566d2231", "at the URL", ""),
            ("c5a16f1e78f48dca91be86ba2e308f4d622bae1b", "in the session", ""),
        ] {
            let saved = json!({"Credentials": {"AccessKeyId": id, "SecretAccessKey": "s"}, "AssumedRoleUser": {"Arn": arn}});
            fs::write(dir.path().join(format!("{file}.json")), saved.to_string()).unwrap();
        }
        let sso = |role: &str, session: Option<&str>| AwsRole::Sso {
            account: "1".into(),
            role: role.into(),
            start_url: "u".into(),
            session: session.map(Into::into),
        };
        for (role, expected) in [
            (AwsRole::Assumed { arn: "arn:aws:iam::1:role/path/r".into() }, &["own"][..]),
            (sso("r", None), &["at the URL"]),
            (sso("r", Some("s")), &["in the session"]),
            (sso("other", None), &[]),
        ] {
            assert_eq!(Vec::from_iter(keys_of(&role, dir.path()).map(|(id, _)| id)), expected, "{role:?}");
        }
    }
}
