//! Knows the access keys with which a request has the identity of the run, and so that of the cache.
//!
//! Most sources give every process the same key. STS and IAM Identity Center give each its own, so the proxy watches them
//! issue the keys of the run's role, or finds them among the sessions of the AWS CLI.

use std::collections::{BTreeMap, VecDeque};

use http::Uri;
use parking_lot::Mutex;
use weir_auth::{ForeignSecret, ForeignSignature};
use weir_origin::{AwsRole, port, split_aws_host};
use weir_xml::Element;

use super::direct::peek;
use super::store::host;
use super::{ENTRIES_MAX, Proxy, Request, Response, cli_sessions};

/// The parameters of STS that change no permission. A session policy or a tag would.
const NEUTRAL: [&str; 7] =
    ["Action", "Version", "RoleArn", "RoleSessionName", "DurationSeconds", "ExternalId", "WebIdentityToken"];

pub(super) struct Identity {
    role: Option<AwsRole>,
    /// The latest access keys that are judged, with the secrets of the run's own.
    keys: Mutex<VecDeque<(String, Option<ForeignSecret>)>>,
    /// The first long-term key of the run's source. The lock lets one request at a time ask that source.
    long_term: tokio::sync::Mutex<Option<String>>,
}

impl Identity {
    pub(super) fn new(role: Option<AwsRole>) -> Self {
        Self { role, keys: Mutex::default(), long_term: tokio::sync::Mutex::default() }
    }

    pub(super) fn has_role(&self) -> bool {
        self.role.is_some()
    }

    fn judged(&self, signature: &ForeignSignature) -> Option<bool> {
        let mut keys = self.keys.lock();
        let (_, secret) = keys.iter_mut().rfind(|(id, _)| *id == signature.key_id)?;
        Some(secret.as_mut().is_some_and(|secret| signature.is_made_with(secret)))
    }

    fn note(&self, id: String, secret: Option<String>) {
        let mut keys = self.keys.lock();
        if keys.len() >= ENTRIES_MAX {
            keys.pop_front();
        }
        keys.push_back((id, secret.map(ForeignSecret::new)));
    }

    /// Asks the run's source for its key, which may have been renewed. The error says why there is none.
    async fn renew(&self, long_term: &mut Option<String>) -> Result<(), String> {
        let found = weir_origin::aws_keys()
            .await
            .map_err(|error| format!("weir run has no usable credentials ({error})"))?;
        let keys = found.ok_or("weir run has found no credentials")?;
        // The cache follows the source in its own time, so it could have either identity.
        if !keys.is_temporary && *long_term.get_or_insert_with(|| keys.id.clone()) != keys.id {
            self.keys.lock().clear();
            return Err("the key of the run's profile was replaced".into());
        }
        self.note(keys.id, Some(keys.secret));
        Ok(())
    }
}

impl Proxy {
    /// Whether a request is signed with a key of the run's identity.
    pub(super) async fn is_own(&self, signature: &ForeignSignature) -> bool {
        let identity = &self.identity;
        if let Some(is_own) = identity.judged(signature) {
            return is_own;
        }
        let mut long_term = identity.long_term.lock().await;
        let mut renewed = Ok(());
        match (identity.judged(signature), &identity.role) {
            (Some(_), _) => {}
            (None, None) => renewed = identity.renew(&mut long_term).await,
            (None, Some(role)) => {
                let dir = std::env::home_dir().unwrap_or_default().join(".aws/cli/cache");
                cli_sessions::keys_of(role, &dir).for_each(|(id, secret)| identity.note(id, Some(secret)));
            }
        }
        identity.judged(signature).unwrap_or_else(|| {
            identity.note(signature.key_id.clone(), None);
            let why = renewed.err().unwrap_or("it is not known to be of the run's identity".into());
            let text = format!(
                "reads with the access key {:.40} bypass the cache, because {why}. To cache them, export that key before weir run \
                 starts, as with `aws configure export-credentials --format env`",
                signature.key_id
            );
            self.warn("key", &text);
            false
        })
    }
}

/// Whether this is a host of STS or IAM Identity Center.
pub(super) fn is_issuer(url: &Uri) -> bool {
    let name = host(url);
    let is_at_aws = split_aws_host(&name).is_some();
    let named = ["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL_SSO", "AWS_ENDPOINT_URL"].map(std::env::var);
    let mut named = named.into_iter().filter_map(|url| url.ok()?.parse::<Uri>().ok());
    is_at_aws && ["sts.", "sts-fips.", "portal.sso."].iter().any(|start| name.starts_with(start))
        || named.any(|other| (host(&other), port(&other)) == (name.clone(), port(url)))
}

/// Sends a request on, and remembers the key in its response if that is one of the run's role.
pub(super) async fn answer(proxy: &Proxy, mut request: Request) -> Response {
    let form = peek(request.body_mut()).await.unwrap_or_default();
    let form = format!("{}&{}", request.uri().query().unwrap_or_default(), String::from_utf8_lossy(&form));
    let is_for_role = proxy.identity.role.as_ref().is_some_and(|role| asks_for(role, &form));
    let mut response = proxy.send_on(request).await;
    if is_for_role
        && response.status().is_success()
        && let Some((id, secret)) = peek(response.body_mut()).await.and_then(|document| key_in(&document))
    {
        proxy.identity.note(id, Some(secret));
    }
    response
}

/// Whether the parameters of a request ask for all permissions of this role.
fn asks_for(role: &AwsRole, form: &str) -> bool {
    let Ok(pairs) = weir_http::query_pairs(form).collect::<Result<BTreeMap<_, _>, _>>() else { return false };
    let has = |name: &str, value: &str| pairs.get(name).is_some_and(|found| found.trim() == value.trim());
    let assumes = |action, arn| {
        has("Action", action) && has("RoleArn", arn) && pairs.keys().all(|name| NEUTRAL.contains(&&**name))
    };
    match role {
        AwsRole::Assumed { arn } => assumes("AssumeRole", arn),
        // MinIO and Ceph take permissions from the token's claims.
        AwsRole::WebIdentity { arn, token_file } => {
            assumes("AssumeRoleWithWebIdentity", arn)
                && std::fs::read_to_string(token_file).is_ok_and(|token| has("WebIdentityToken", &token))
        }
        AwsRole::Sso { account, role, .. } => has("account_id", account) && has("role_name", role),
    }
}

/// The ID and the secret in a response of IAM Identity Center, which is JSON, or of STS, which is XML.
fn key_in(document: &[u8]) -> Option<(String, String)> {
    if let Ok(json) = serde_json::from_slice::<serde_json::Value>(document) {
        let field = |name: &str| json["roleCredentials"][name].as_str().map(str::to_owned);
        return field("accessKeyId").zip(field("secretAccessKey"));
    }
    let root = Element::parse(document).ok()?;
    let element = |name: &str| root.find(name).map(|found| found.text.clone());
    element("AccessKeyId").zip(element("SecretAccessKey"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_role_is_the_runs_own() {
        let token = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&token, "a.b\n").unwrap();
        let assumed = AwsRole::Assumed { arn: "arn:r".into() };
        let web =
            AwsRole::WebIdentity { arn: "arn:r".into(), token_file: token.path().display().to_string() };
        let sso =
            AwsRole::Sso { account: "1".into(), role: "r".into(), start_url: "u".into(), session: None };
        for (role, form, expected) in [
            (&assumed, "&Action=AssumeRole&RoleArn=arn%3Ar&RoleSessionName=s", true),
            (&assumed, "Action=AssumeRole&RoleArn=arn%3Aother", false),
            (&assumed, "Action=AssumeRole&RoleArn=arn%3Ar&Policy=%7B%7D", false),
            (&assumed, "Action=AssumeRole&RoleArn=arn%3Ar&Tags.member.1.Key=k", false),
            (&web, "Action=AssumeRoleWithWebIdentity&RoleArn=arn%3Ar&WebIdentityToken=a.b%0A&", true),
            (&web, "Action=AssumeRoleWithWebIdentity&RoleArn=arn%3Ar&WebIdentityToken=c.d", false),
            (&sso, "role_name=r&account_id=1&", true),
            (&sso, "role_name=r&account_id=2", false),
        ] {
            assert_eq!(asks_for(role, form), expected, "{form}");
        }
    }

    #[test]
    fn both_issuers_are_understood() {
        for document in [
            "<R><Credentials><AccessKeyId>id</AccessKeyId><SecretAccessKey>a&#43;b</SecretAccessKey></Credentials></R>",
            r#"{"roleCredentials": {"accessKeyId": "id", "secretAccessKey": "a+b"}}"#,
        ] {
            assert_eq!(key_in(document.as_bytes()), Some(("id".into(), "a+b".into())));
        }
        assert_eq!(key_in(b"<Error/>"), None);
    }
}
