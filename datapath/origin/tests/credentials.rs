//! Every source of credentials, each with a fake of its service on loopback: the right key must reach the origin.
//!
//! All variables come from the tests. They name the address of every service, so nothing here depends on the host, and
//! no request can reach a real metadata service.

use std::os::unix::fs::PermissionsExt;

use futures_executor::block_on;
use weir_origin::{
    Credentials, OriginConfig, OriginError, Origins, OriginsConfig, OriginsHandle, RemoteBucket,
};
use weir_types::{Bucket, BucketName, ObjectName, Provider};

use crate::fake;
use crate::fake::Fake;

/// The fakes of AWS's services, an S3 endpoint, and a home directory.
struct World {
    aws: Fake,
    s3: Fake,
    home: tempfile::TempDir,
}

impl World {
    fn new() -> Self {
        Self { aws: Fake::start(fake::aws), s3: Fake::start(fake::s3), home: tempfile::tempdir().unwrap() }
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.home.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    fn origin(&self, credentials: Credentials, variables: &[(&str, &str)]) -> OriginConfig {
        let home = self.home.path().display().to_string();
        let fixed = [
            ("HOME", home.as_str()),
            ("AWS_ENDPOINT_URL", &self.aws.url),
            // A request for one of AWS's public endpoints ends at the fake.
            ("HTTPS_PROXY", &self.aws.url),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &self.aws.url),
        ];
        let environment = fixed.iter().chain(variables).copied().collect();
        OriginConfig { credentials, environment, ..OriginConfig::s3(&self.s3.url) }
    }
}

fn start(origin: OriginConfig) -> (Origins, OriginsHandle) {
    let origins =
        Origins::start(OriginsConfig { origins: vec![origin], ..OriginsConfig::default() }).unwrap();
    let handle = origins.handle();
    (origins, handle)
}

fn bucket() -> RemoteBucket {
    RemoteBucket::of(&Bucket::global(Provider::Aws, BucketName::new("same").unwrap()))
}

/// The ETag of a test object. The fake S3 makes the ETag from the access key that signed the request.
fn seen(handle: &OriginsHandle, bucket: &RemoteBucket) -> Result<String, OriginError> {
    block_on(handle.head(bucket, &ObjectName::new("o").unwrap())).map(|facts| facts.etag.unwrap_or_default())
}

#[test]
fn the_key_of_each_source_arrives() {
    let world = World::new();
    let token = world.write("token", "web-token\n");
    world.write(
        ".aws/credentials",
        "[keys]\naws_access_key_id = FILE\naws_secret_access_key = s\naws_session_token = t\n",
    );
    // The name of a cached login is the SHA-1 of its session's name.
    let login = r#"{"accessToken":"login","expiresAt":"2999-01-01T00:00:00Z"}"#;
    world.write(".aws/sso/cache/ee0bfd2552fbd840c02cc48b6e823320543c450f.json", login);
    world.write(
        ".aws/config",
        &format!(
            "[profile role]\nrole_arn = reader\nsource_profile = keys\nregion = eu-west-1\n\
             [profile twice]\nrole_arn = second\nsource_profile = role\n\
             [profile itself]\nrole_arn = own\nsource_profile = itself\naws_access_key_id = SELF\naws_secret_access_key = s\n\
             [profile process]\ncredential_process = /bin/sh -c \"echo '{{\\\"Version\\\":1,\\\"AccessKeyId\\\":\\\"PROCESS\\\",\\\"SecretAccessKey\\\":\\\"s\\\"}}'\"\n\
             [profile ec2]\nrole_arn = r\ncredential_source = Ec2InstanceMetadata\n\
             [profile ecs]\nrole_arn = r\ncredential_source = EcsContainer\n\
             [profile env]\nrole_arn = r\ncredential_source = Environment\n\
             [profile web]\nrole_arn = r\nweb_identity_token_file = {token}\n\
             [profile sso]\nsso_session = corp\nsso_account_id = 12\nsso_role_name = admin\n\
             [sso-session corp]\nsso_region = eu-west-1\nsso_start_url = https://start.example\n\
             [profile left]\nsso_session = other\nsso_account_id = 12\nsso_role_name = admin\n\
             [sso-session other]\nsso_region = eu-west-1\nsso_start_url = https://start.example\n\
             [profile empty]\nregion = x\n\
             [profile circle]\nrole_arn = r\nsource_profile = circle2\n[profile circle2]\nrole_arn = r\nsource_profile = circle\n\
             [profile person]\nrole_arn = r\nsource_profile = keys\nmfa_serial = m\n\
             [profile login]\nlogin_session = arn:aws:iam::1:user/ann\n\
             [profile half-sso]\nsso_session = corp\nsso_role_name = admin\n\
             [profile half-web]\nweb_identity_token_file = {token}\n\
             [profile half-role]\nsource_profile = keys\n\
             [profile options]\nrole_arn = r\nsource_profile = keys\nexternal_id = .external.\nduration_seconds = 900\n\
             [profile refused]\nrole_arn = error-AccessDenied\nsource_profile = keys\n\
             [profile behind-person]\nrole_arn = r\nsource_profile = person\n\
             [profile keys]\ncredential_process = /bin/false\n\
             [profile fails]\ncredential_process = /bin/false\n"
        ),
    );
    let check = |credentials: Credentials, variables: &[(&str, &str)], expected: Result<&str, &str>| {
        let (_running, handle) = start(world.origin(credentials.clone(), variables));
        match (seen(&handle, &bucket()), expected) {
            (Ok(key), Ok(expected)) => assert_eq!(key, expected, "{credentials:?} {variables:?}"),
            (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{part}: {error}"),
            (got, _) => panic!("{credentials:?} {variables:?}: {got:?}, expected {expected:?}"),
        }
    };
    let profile = |name: &str| Credentials::Profile(name.into());
    check(profile("keys"), &[], Ok("FILE+t"));
    check(profile("role"), &[], Ok("reader-by-FILE+role"));
    check(profile("twice"), &[], Ok("second-by-reader-by-FILE+role"));
    check(profile("itself"), &[], Ok("own-by-SELF+role"));
    check(profile("process"), &[], Ok("PROCESS"));
    check(profile("ec2"), &[], Ok("r-by-INSTANCE+role"));
    let task = format!("{}/task", world.aws.url);
    check(profile("ecs"), &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &task)], Ok("r-by-CONTAINER+role"));
    check(profile("ecs"), &[], Err("no credential for the role"));
    check(profile("options"), &[], Ok("r.external.900-by-FILE+role"));
    check(profile("refused"), &[], Err("says STS"));
    let keys = [("AWS_ACCESS_KEY_ID", "ENV"), ("AWS_SECRET_ACCESS_KEY", "s")];
    check(profile("env"), &keys, Ok("r-by-ENV+role"));
    check(profile("web"), &[], Ok("r-by-web-token+role"));
    check(profile("sso"), &[], Ok("SSO-login+sso"));
    check(profile("left"), &[], Err("aws sso login --profile left"));
    check(profile("empty"), &[], Err("no credential"));
    check(profile("absent"), &[], Err("no such profile"));
    check(profile("circle"), &[], Err("lead back"));
    check(profile("person"), &[], Err("mfa_serial"));
    check(profile("fails"), &[], Err("/bin/false ended with"));

    // The whole chain takes the first source that is configured.
    let web = [("AWS_WEB_IDENTITY_TOKEN_FILE", token.as_str()), ("AWS_ROLE_ARN", "irsa")];
    let pod = format!("{}/pod", world.aws.url);
    let pod = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", pod.as_str()),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &token),
    ];
    check(Credentials::Chain, &[keys[0], keys[1], web[0], web[1], ("AWS_PROFILE", "keys")], Ok("ENV"));
    check(Credentials::Chain, &[web[0], web[1], ("AWS_PROFILE", "keys")], Ok("irsa-by-web-token+role"));
    check(Credentials::Chain, &[web[0], web[1], ("AWS_PROFILE", "role")], Ok("reader-by-FILE+role"));
    check(profile("keys"), &[web[0], web[1], ("AWS_PROFILE", "keys")], Ok("FILE+t"));
    check(
        Credentials::Chain,
        &[("AWS_ACCESS_KEY_ID", ""), ("AWS_PROFILE", ""), pod[0], pod[1]],
        Ok("POD-web-token"),
    );
    check(Credentials::Chain, &[web[0], web[1], pod[0], pod[1]], Ok("irsa-by-web-token+role"));
    check(Credentials::Chain, &pod, Ok("POD-web-token"));
    check(Credentials::Chain, &[], Ok("INSTANCE"));
    // The environment's profile may be there only for its region.
    for credentials in [Credentials::Chain, profile("empty")] {
        check(credentials, &[pod[0], pod[1], ("AWS_PROFILE", "empty")], Ok("POD-web-token"));
    }
    // A profile that names an identity never becomes the host's role.
    for (name, why) in [
        ("login", "aws login --profile login"),
        ("person", "mfa_serial"),
        ("behind-person", "mfa_serial"),
        ("left", "aws sso login"),
        ("refused", "AccessDenied"),
        ("half-sso", "sso_role_name, but no complete"),
        ("half-web", "web_identity_token_file, but no complete"),
        ("half-role", "source_profile, but no complete"),
    ] {
        check(Credentials::Chain, &[pod[0], pod[1], ("AWS_PROFILE", name)], Err(why));
    }
    check(Credentials::Chain, &[pod[0], pod[1], ("AWS_DEFAULT_PROFILE", "keys")], Ok("FILE+t"));
    check(Credentials::Chain, &[("AWS_PROFILE", "absent")], Err("no such profile"));
    check(Credentials::Chain, &[("AWS_EC2_METADATA_DISABLED", "true")], Err("anonymous"));
    // This address leads to the fake, but is neither loopback nor a container's endpoint.
    let foreign = task.replace("127.0.0.1", "0.0.0.0");
    check(Credentials::Chain, &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &foreign)], Err("allowed IP address"));
    // If a configured source fails, the search fails too. It does not fall back to another identity.
    let gone = [("AWS_WEB_IDENTITY_TOKEN_FILE", "/nonexistent"), web[1]];
    check(Credentials::Chain, &gone, Err("/nonexistent"));
    check(Credentials::Chain, &[web[0]], Err("expected AWS_ROLE_ARN"));
    check(Credentials::Chain, &[web[0], ("AWS_ROLE_ARN", "error-InvalidIdentityToken")], Err("says STS"));
    check(Credentials::Chain, &[keys[0]], Err("half a key"));
    let absent = format!("{}/absent", world.aws.url);
    check(Credentials::Chain, &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &absent)], Err("404"));
    let broken = world.write("broken", "[default]\nno value\n");
    check(Credentials::Chain, &[("AWS_CONFIG_FILE", &broken)], Err("line 2"));
    let directory = world.home.path().to_str().unwrap();
    check(Credentials::Chain, &[("AWS_SHARED_CREDENTIALS_FILE", directory)], Err(directory));
}

#[test]
fn a_token_goes_to_the_configured_service() {
    let (world, own) = (World::new(), Fake::start(fake::aws));
    let (token, url) = (world.write("token", "t"), &own.url);
    let login = r#"{"accessToken":"login","expiresAt":"2999-01-01T00:00:00Z"}"#;
    world.write(".aws/sso/cache/ee0bfd2552fbd840c02cc48b6e823320543c450f.json", login);
    let web = format!("role_arn = r\nweb_identity_token_file = {token}");
    world.write(
        ".aws/config",
        &format!(
            "[default]\nendpoint_url = {url}\naws_access_key_id = FILE\naws_secret_access_key = s\n\
             [profile all]\n{web}\nendpoint_url = {url}\nuse_fips_endpoint = true\n\
             [profile split]\n{web}\nendpoint_url = {}\nservices = own\n\
             [profile role]\nrole_arn = r\nsource_profile = default\nservices = own\n\
             [profile sso]\nsso_session = corp\nsso_account_id = 12\nsso_role_name = admin\nservices = own\n\
             [sso-session corp]\nsso_region = eu-west-1\nsso_start_url = https://start.example\n\
             [services own]\nsts =\n  endpoint_url = {url}\nsso =\n  endpoint_url = {url}\n\
             [profile public]\n{web}\n",
            world.aws.url
        ),
    );
    let key = |variables: &[(&str, &str)]| {
        let variables = [&[("AWS_ENDPOINT_URL", "")], variables].concat();
        seen(&start(world.origin(Credentials::Chain, &variables)).1, &bucket())
    };
    for (variables, expected) in [
        (&[("AWS_WEB_IDENTITY_TOKEN_FILE", token.as_str()), ("AWS_ROLE_ARN", "pod")][..], "pod-by-t+role"),
        (&[("AWS_PROFILE", "all")], "r-by-t+role"),
        (&[("AWS_PROFILE", "split")], "r-by-t+role"),
        (&[("AWS_PROFILE", "role")], "r-by-FILE+role"),
        (&[("AWS_PROFILE", "sso")], "SSO-login+sso"),
        (&[("AWS_PROFILE", "public"), ("AWS_ENDPOINT_URL_STS", url)], "r-by-t+role"),
    ] {
        assert_eq!(key(variables).unwrap(), expected, "{variables:?}");
    }
    assert_eq!(world.aws.asked(), [""; 0]);
    // The proxy refuses each tunnel.
    let ignored = ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true");
    for (profile, host) in [("split", "sts"), ("all", "sts-fips.us-east-1")] {
        key(&[("AWS_PROFILE", profile), ignored]).unwrap_err();
        assert_eq!(world.aws.asked().pop(), Some(format!("CONNECT {host}.amazonaws.com:443")));
    }
}

#[test]
fn an_outage_of_sts_is_no_error_of_the_configuration() {
    let world = World::new();
    let token = world.write("token", "t");
    let variables =
        [("AWS_WEB_IDENTITY_TOKEN_FILE", token.as_str()), ("AWS_ROLE_ARN", "error-IDPCommunicationError")];
    let error = seen(&start(world.origin(Credentials::Chain, &variables)).1, &bucket()).unwrap_err();
    assert!(matches!(error, OriginError::Unreachable { .. }), "{error:?}");
}

#[test]
fn the_metadata_service_of_another_cloud_is_no_source() {
    let (world, other) =
        (World::new(), Fake::start(|_| ("405 Method Not Allowed", String::new(), String::new())));
    let variables = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", other.url.as_str())];
    let (_running, handle) = start(world.origin(Credentials::ChainOrAnonymous, &variables));
    assert_eq!(seen(&handle, &bucket()).unwrap(), "");
    assert_eq!(other.asked(), ["PUT /latest/api/token"]);
}

#[test]
fn a_rotated_file_is_read_again() {
    fn s3(asked: &fake::Asked) -> fake::Answer {
        match asked.line.ends_with("/later") && asked.head.contains("Credential=OLD") {
            true => ("400 Bad Request", "Content-Length: 300\r\n".into(), String::new()),
            false => fake::s3(asked),
        }
    }
    let world = World { s3: Fake::start(s3), ..World::new() };
    let rotate = |id: &str| {
        world.write(
            ".aws/credentials",
            &format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = s\n"),
        )
    };
    rotate("OLD");
    let (_running, handle) = start(world.origin(Credentials::Chain, &[]));
    assert_eq!(seen(&handle, &bucket()).unwrap(), "OLD");
    rotate("NEW");
    let facts = block_on(handle.head(&bucket(), &ObjectName::new("later").unwrap())).unwrap();
    assert_eq!(facts.etag.as_deref(), Some("NEW"));
}

#[test]
fn a_login_is_renewed_with_its_refresh_token() {
    let world = World::new();
    world.write(
        ".aws/config",
        "[profile sso]\nsso_session = corp\nsso_account_id = 12\nsso_role_name = admin\n\
         [sso-session corp]\nsso_region = eu-west-1\nsso_start_url = https://start.example\n",
    );
    let log_in = |refresh_token: &str| {
        let login = serde_json::json!({
            "accessToken": "old", "expiresAt": "2020-01-01T00:00:00Z", "refreshToken": refresh_token,
            "clientId": "id", "clientSecret": "secret", "registrationExpiresAt": "2999-01-01T00:00:00Z",
        });
        world.write(".aws/sso/cache/ee0bfd2552fbd840c02cc48b6e823320543c450f.json", &login.to_string())
    };
    let key = || seen(&start(world.origin(Credentials::Profile("sso".into()), &[])).1, &bucket());
    let path = log_in("first");
    // The AWS CLI creates the file with this mode.
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!([key().unwrap(), key().unwrap()], ["SSO-renewed+sso"; 2]);
    assert_eq!(world.aws.asked().iter().filter(|line| *line == "POST /token").count(), 1);
    let saved: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    assert_eq!([&saved["refreshToken"], &saved["clientSecret"]], ["second", "secret"]);
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    log_in("withdrawn");
    let refused = key().unwrap_err().to_string();
    assert!(refused.contains("invalid_grant") && refused.contains("aws sso login"), "{refused}");
}

#[test]
fn a_session_of_aws_login_is_used() {
    let world = World::new();
    world.write(".aws/config", "[default]\nlogin_session = arn:aws:iam::1:user/ann\n");
    let login = serde_json::json!({
        "accessToken": {
            "accessKeyId": "ANN", "secretAccessKey": "s", "sessionToken": "t", "accountId": "1",
            "expiresAt": "2999-01-01T00:00:00Z",
        },
        "tokenType": "aws_sigv4", "refreshToken": "r", "idToken": "i", "clientId": "c", "dpopKey": "k",
    });
    // The name of the file is the SHA-256 of the session.
    let name = "429756750eb589f374f4ec73f6d954aa2c9998b0cd0b45a3555e8fdc95322547";
    world.write(&format!(".aws/login/cache/{name}.json"), &login.to_string());
    assert_eq!(seen(&start(world.origin(Credentials::Chain, &[])).1, &bucket()).unwrap(), "ANN+t");
}

#[test]
fn many_requests_share_one_search() {
    let world = World::new();
    let (_running, handle) = start(world.origin(Credentials::Chain, &[]));
    let heads: Vec<_> = (0..64).map(|_| handle.head(&bucket(), &ObjectName::new("o").unwrap())).collect();
    for head in heads {
        assert_eq!(block_on(head).unwrap().etag.as_deref(), Some("INSTANCE"));
    }
    let asked = world.aws.asked().iter().filter(|line| line.contains("node-role")).count();
    assert_eq!(asked, 1);
}

#[test]
fn two_accounts_have_buckets_of_one_name() {
    let world = World::new();
    let keys = |name: &str| format!("[{name}]\naws_access_key_id = {name}\naws_secret_access_key = s\n");
    world.write(".aws/credentials", &["one", "two", "secret"].map(keys).concat());
    let second = Fake::start(fake::s3);
    let profiles = vec!["one".to_owned(), "two".to_owned()];
    let node = Credentials::key("node", "s");
    let first = OriginConfig { profiles, ..world.origin(node, &[]) };
    let other = OriginConfig { endpoint: second.url.clone(), profiles: Vec::new(), ..first.clone() };
    let config = OriginsConfig { origins: vec![first, other], ..OriginsConfig::default() };
    let running = Origins::start(config).unwrap();
    let handle = running.handle();
    let at = |profile: &str, url: &str| bucket().at(&url.replace("//", &format!("//{profile}@")));
    for _ in 0..3 {
        assert_eq!(seen(&handle, &bucket()).unwrap(), "node");
        assert_eq!(seen(&handle, &at("one", &world.s3.url)).unwrap(), "one");
        assert_eq!(seen(&handle, &at("two", &world.s3.url)).unwrap(), "two");
        assert_eq!(seen(&handle, &at("two", "//")).unwrap(), "two");
    }
    // A profile is used only where the configuration allows it.
    let before = (world.s3.asked().len(), second.asked().len());
    for bucket in [at("secret", &world.s3.url), at("secret", "//"), at("one", &second.url)] {
        let refused = seen(&handle, &bucket).unwrap_err().to_string();
        assert!(refused.contains("profiles"), "{refused}");
    }
    assert_eq!((world.s3.asked().len(), second.asked().len()), before);
}
