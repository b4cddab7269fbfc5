//! AWS's Security Token Service: it gives the credential of a role.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

use http::{Method, Uri};
use percent_encoding::utf8_percent_encode;
use quick_xml::Reader;
use quick_xml::events::Event;
use sha2::{Digest, Sha256};

use super::environment::Environment;
use super::files::Section;
use super::http::{Ask, Service};
use super::sigv4::{self, Signable};
use super::{Keys, answer, files};
use crate::OriginError;
use crate::endpoint::QUERY;

/// A role to assume.
pub(super) struct Role<'a> {
    pub(super) arn: &'a str,
    /// Name of the session, for AWS's audit log.
    pub(super) session: Option<&'a str>,
    pub(super) external_id: Option<&'a str>,
    pub(super) seconds: Option<&'a str>,
    pub(super) region: Option<&'a str>,
}

impl<'a> Role<'a> {
    /// The role of a profile.
    pub(super) fn of(profile: &'a Section, environment: &'a Environment) -> Option<Self> {
        let get = |name: &str| profile.get(name).map(String::as_str);
        Some(Self {
            arn: get("role_arn")?,
            session: get("role_session_name"),
            external_id: get("external_id"),
            seconds: get("duration_seconds"),
            region: get("region").or_else(|| region(environment)),
        })
    }

    /// The role that the environment names for a web identity (EKS, IRSA).
    pub(super) fn of_environment(environment: &'a Environment) -> Option<Self> {
        Some(Self {
            arn: environment.get("AWS_ROLE_ARN")?,
            session: environment.get("AWS_ROLE_SESSION_NAME"),
            external_id: None,
            seconds: None,
            region: region(environment),
        })
    }

    /// Assumes the role with the credential of another identity.
    pub(super) async fn assume(&self, environment: &Environment, keys: &Keys) -> Result<Keys, OriginError> {
        self.ask(environment, "AssumeRole", &[], Some(keys)).await
    }

    /// Assumes the role with the token in a file. Kubernetes replaces the file, so it is read each time.
    pub(super) async fn assume_by_token(
        &self,
        environment: &Environment,
        path: &str,
    ) -> Result<Keys, OriginError> {
        let missing = || OriginError::Config {
            place: path.to_owned(),
            got: "no file; expected a web identity token".into(),
        };
        let token = files::text(Path::new(path))?.ok_or_else(missing)?;
        self.ask(environment, "AssumeRoleWithWebIdentity", &[("WebIdentityToken", token.trim())], None).await
    }

    async fn ask(
        &self,
        environment: &Environment,
        action: &str,
        more: &[(&str, &str)],
        keys: Option<&Keys>,
    ) -> Result<Keys, OriginError> {
        let session = self.session.map_or_else(|| format!("weir-{}", std::process::id()), str::to_owned);
        let fields = [
            ("Action", action),
            ("Version", "2011-06-15"),
            ("RoleArn", self.arn),
            ("RoleSessionName", &session),
        ];
        let optional = [("ExternalId", self.external_id), ("DurationSeconds", self.seconds)];
        let optional = optional.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let pair = |(name, value): (&str, &str)| format!("{name}={}", utf8_percent_encode(value, QUERY));
        let fields = fields.into_iter().chain(optional).chain(more.iter().copied());
        let body = fields.map(pair).collect::<Vec<_>>().join("&");

        let url = environment.service("STS", || public(self.region)) + "/";
        let host =
            url.parse::<Uri>().ok().and_then(|uri| Some(uri.authority()?.to_string())).unwrap_or_default();
        let kind = "application/x-www-form-urlencoded; charset=utf-8";
        let mut headers = vec![("content-type", kind.to_owned())];
        if let Some(keys) = keys {
            let signable = Signable {
                method: "POST",
                host: &host,
                path: "/",
                query: "",
                headers: &headers,
                payload: &hex::encode(Sha256::digest(&body)),
                region: self.region.unwrap_or("us-east-1"),
                service: "sts",
                now: SystemTime::now(),
            };
            let signed = sigv4::sign(&signable, keys);
            headers.extend(signed);
        }
        // The signature covers this header, so it must be sent in this form.
        headers.push(("host", host));
        let (status, answer) =
            Ask { method: Method::POST, url: &url, headers, body, service: Service::Remote(environment) }
                .send()
                .await?;
        let place = || format!("role {} at {url}", self.arn);
        let words = words(&answer);
        let word = |name: &str| words.get(name).cloned().unwrap_or_default();
        if crate::verdict::is_down(status, &word("Code")) {
            return Err(OriginError::Unreachable { endpoint: url, got: status.to_string() });
        }
        if !status.is_success() {
            return Err(OriginError::Config {
                place: place(),
                got: format!("{status} {}: {}", word("Code"), word("Message")),
            });
        }
        let (id, secret) = (word("AccessKeyId"), word("SecretAccessKey"));
        if id.is_empty() || secret.is_empty() {
            return Err(OriginError::Config {
                place: place(),
                got: "a response without a credential".into(),
            });
        }
        let ends = answer::instant(&word("Expiration"))
            .map_err(|got| OriginError::Config { place: place(), got })?;
        Ok(Keys { id, secret, session: words.get("SessionToken").cloned(), ends: Some(ends) })
    }
}

fn region(environment: &Environment) -> Option<&str> {
    environment.first(&["AWS_REGION", "AWS_DEFAULT_REGION"])
}

/// The public endpoint of a region. Without a region, the global one.
fn public(region: Option<&str>) -> String {
    match region {
        None => "https://sts.amazonaws.com".into(),
        Some(region) if region.starts_with("cn-") => format!("https://sts.{region}.amazonaws.com.cn"),
        Some(region) => format!("https://sts.{region}.amazonaws.com"),
    }
}

/// Maps each element name of an XML document to its text. In STS's answers, each element that this node needs occurs
/// only once.
fn words(xml: &[u8]) -> BTreeMap<String, String> {
    let (mut reader, mut words, mut name) = (Reader::from_reader(xml), BTreeMap::new(), String::new());
    while let Ok(event) = reader.read_event() {
        match event {
            Event::Start(tag) => name = String::from_utf8_lossy(tag.local_name().as_ref()).into_owned(),
            Event::Text(text) if !name.is_empty() => {
                let text = text.decode().unwrap_or_default();
                words.entry(name.clone()).or_insert_with(String::new).push_str(text.trim());
            }
            Event::End(_) => name.clear(),
            Event::Eof => break,
            _ => {}
        }
    }
    words
}
