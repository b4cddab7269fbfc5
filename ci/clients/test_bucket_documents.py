"""Expiry, CORS, forms and tags on a cluster, set by boto3 and by `weir`."""

import datetime
import json

import pytest
from harness import data
from harness.files import found
from harness.losses import until
from harness.minio import direct
from harness.origin import Origin

pytest.importorskip("boto3")
requests = pytest.importorskip("requests")
from harness.team import TOKEN_KEY, Team, refusal  # noqa: E402

SITE = "https://label.example"
PAST = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)


@pytest.fixture(scope="module")
def team(assemble):
    origin = Origin()
    origin.make("far", "x", 10)
    team = Team(assemble("documents", hosts=3, shards=1, tokens=True, token_key=TOKEN_KEY, origins=[origin.url]).nodes)
    team.add("labeller", "--write", "ais://forms/in/")
    team.create("forms")
    yield team
    origin.stop()


@pytest.fixture(scope="module")
def s3(team):
    return team.s3("root")


def names(s3, bucket):
    return {entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", [])}


def rules(*all_rules):
    return {"Rules": [{"ID": f"rule {n}", "Status": "Enabled", **rule} for n, rule in enumerate(all_rules)]}


@pytest.mark.parametrize("kind, props", [
    ("plain", {}), ("mirrored", {"mirror": {"enabled": True, "copies": 2}}),
    ("replicas", {"ec": {"enabled": True, "parity_slices": 1, "objsize_limit": -1}}),
])
def test_rules_expire_their_objects_and_uploads_and_no_others(team, s3, kind, props):
    team.weir("s3", "set", "day_seconds=1")
    team.must("POST", f"/v1/buckets/{kind}?provider=ais", {"action": "create-bck", "value": props})
    goes = {**{f"tmp/{n} ü+": {} for n in range(12)}, "tagged": {"Tagging": "life=short&x=y"}, "sized/large": {"Body": b"x" * 101}}
    stays = {"tmp": {}, "other": {"Tagging": "life=long"}, "sized/small": {"Body": b"x" * 100}, "young/a": {}, "off/a": {}}
    for name, more in (goes | stays).items():
        s3.put_object(Bucket=kind, Key=name, **more)
    for name in ("tmp/open", "open"):
        s3.create_multipart_upload(Bucket=kind, Key=name)
    day = {"Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket=kind, LifecycleConfiguration=rules(
        {"Filter": {"Prefix": "tmp/"}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}, **day},
        {"Filter": {"Tag": {"Key": "life", "Value": "short"}}, "Expiration": {"Date": PAST}},
        {"Filter": {"And": {"Prefix": "sized/", "ObjectSizeGreaterThan": 100}}, **day},
        {"Filter": {"Prefix": "young/"}, "Expiration": {"Days": 3650}},
        {"Filter": {"Prefix": "off/"}, "Status": "Disabled", **day}))
    assert 'rule-id="rule%203"' in s3.head_object(Bucket=kind, Key="young/a")["Expiration"].replace("rule 3", "rule%203")
    assert "Expiration" not in s3.head_object(Bucket=kind, Key="off/a")
    until("the objects expire", lambda: not names(s3, kind) & goes.keys())
    until("the upload ends", lambda: [upload["Key"] for upload in s3.list_multipart_uploads(Bucket=kind)["Uploads"]] == ["open"])
    disks = [disk for node in team.nodes for disk in node.mountpaths]
    until("no copy is left", lambda: not found(disks, f"@ais/{kind}/%ob/tmp*/*"))
    s3.delete_bucket_lifecycle(Bucket=kind)
    assert names(s3, kind) == stays.keys()


def test_an_object_that_is_overwritten_during_an_expiry_stays(team, s3):
    team.weir("s3", "set", "day_seconds=1")
    team.create("raced")
    all_names = [f"{n:04}" for n in range(400)]
    for name in all_names:
        team.must("PUT", f"/s3/raced/{name}", b"old")
    small = {"Filter": {"ObjectSizeLessThan": 4}, "Expiration": {"Date": PAST}}
    s3.put_bucket_lifecycle_configuration(Bucket="raced", LifecycleConfiguration=rules(small))
    # Each name is small and then large again, so passes of the job meet it in both states.
    for name in all_names[::2] * 2:
        team.must("PUT", f"/s3/raced/{name}", b"old")
        team.must("PUT", f"/s3/raced/{name}", b"large")
    until("the others expire", lambda: not names(s3, "raced") & set(all_names[1::2]))
    s3.delete_bucket_lifecycle(Bucket="raced")
    assert names(s3, "raced") == set(all_names[::2])


def test_the_answers_that_terraform_compares_with_its_plan(node):
    s3, tags = direct(node.url), [{"Key": "team", "Value": "vision"}]
    s3.create_bucket(Bucket="planned", CreateBucketConfiguration={"Tags": tags})
    assert s3.get_bucket_tagging(Bucket="planned")["TagSet"] == tags
    s3.put_bucket_lifecycle_configuration(Bucket="planned", LifecycleConfiguration=rules({"Filter": {}, "Expiration": {"Days": 9}}))
    assert s3.get_bucket_lifecycle_configuration(Bucket="planned")["TransitionDefaultMinimumObjectSize"] == "all_storage_classes_128K"
    s3.delete_bucket(Bucket="planned")


def test_rules_that_cannot_be_kept_are_refused(team, s3):
    day = {"Filter": {}, "Expiration": {"Days": 1}}
    with pytest.raises(s3.exceptions.ClientError, match="weir cache"):
        s3.put_bucket_lifecycle_configuration(Bucket="far", LifecycleConfiguration=rules(day))
    assert "weir cache" in team.run("bucket", "lifecycle", "set", "s3://far", json.dumps(rules(day))).stderr
    cold = {"Filter": {}, "Transitions": [{"Days": 30, "StorageClass": "GLACIER"}]}
    assert refusal(s3.put_bucket_lifecycle_configuration, Bucket="forms", LifecycleConfiguration=rules(cold)) == "NotImplemented"


@pytest.mark.parametrize("bucket, name", [("forms", "x"), ("far", "x")])
def test_a_site_that_a_rule_names_may_read_answers_and_errors(team, s3, bucket, name):
    s3.put_object(Bucket="forms", Key="x", Body=b"0123456789")
    rule = {"AllowedOrigins": ["https://*.example"], "AllowedMethods": ["GET"], "AllowedHeaders": ["range"], "ExposeHeaders": ["ETag"]}
    team.weir("bucket", "cors", "set", f"{'s3' if bucket == 'far' else 'ais'}://{bucket}", json.dumps({"CORSRules": [rule]}))
    for node in range(3):
        def preflight(site, method, header, node=node):
            asked = [("Origin", site), ("Access-Control-Request-Method", method), ("Access-Control-Request-Headers", header)]
            return team.ask(None, "OPTIONS", f"/s3/{bucket}/{name}", headers=asked, node=node).status

        assert preflight(SITE, "GET", "Range") == 200
        assert [preflight(SITE, "PUT", "range"), preflight(SITE, "GET", "x-other"), preflight(SITE + ".org", "GET", "range")] == [403] * 3
        for user, key, status in (("root", name, 200), ("root", "absent", 404), (None, name, 403)):
            answer = team.ask(user, "GET", f"/s3/{bucket}/{key}", headers=[("Origin", SITE)], node=node)
            allowed = [value for field, value in answer.headers if field == "access-control-allow-origin"]
            assert (answer.status, allowed) == (status, [SITE]) and "Origin" in answer.header("vary"), answer
        other = team.ask("root", "GET", f"/s3/{bucket}/{name}", headers=[("Origin", "https://other.org")], node=node)
        assert other.header("access-control-allow-origin") is None


def post(form, content, file="a.bin", **changes):
    return requests.post(form["url"], data=form["fields"] | changes, files={"file": (file, content)}, timeout=60, allow_redirects=False)


@pytest.mark.parametrize("size", [0, 1000, 3 * data.MIB + 1])
def test_a_form_stores_its_file_through_any_node(team, s3, size):
    # The end of the content looks like the start of a boundary.
    content = (data.content("form", size) + b"\r\n--")[-size:] if size else b""
    for node in range(3):
        fields = {"x-amz-meta-label": "cat", "Content-Type": "image/png"}
        form = team.s3("labeller", node).generate_presigned_post("forms", "in/${filename}", fields, [{k: v} for k, v in fields.items()])
        answer = post(form, content, f"bild ü {size}.png")
        assert answer.status_code == 204, answer.text
        got = s3.get_object(Bucket="forms", Key=f"in/bild ü {size}.png")
        assert (got["Body"].read(), got["Metadata"], got["ContentType"]) == (content, {"label": "cat"}, "image/png")
        s3.delete_object(Bucket="forms", Key=f"in/bild ü {size}.png")


def test_a_form_that_breaks_its_terms_stores_nothing(team, s3):
    before = names(s3, "forms")
    for node in range(3):
        sign = team.s3("labeller", node).generate_presigned_post
        form = sign("forms", "in/terms", Conditions=[["content-length-range", 10, 300_000]])
        for answer, code in [
            (post(form, b"x" * 9), "EntityTooSmall"), (post(form, b"x" * 300_001), "EntityTooLarge"),
            (post(form, b"x" * 10, key="in/other"), "AccessDenied"), (post(form, b"x" * 10, **{"x-amz-meta-more": "x"}), "AccessDenied"),
            (post(form, b"x" * 10, **{"x-amz-signature": "0" * 64}), "SignatureDoesNotMatch"),
            (post(sign("forms", "in/late", ExpiresIn=-5), b"x"), "AccessDenied"), (post(sign("forms", "outside"), b"x"), "AccessDenied"),
            (post({"url": form["url"], "fields": {"key": "in/unsigned"}}, b"x"), "AccessDenied"),
        ]:
            assert f"<Code>{code}<" in answer.text, (node, answer.text)
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::forms/*.exe"}
    s3.put_bucket_policy(Bucket="forms", Policy=json.dumps({"Statement": [deny]}))
    assert post(sign("forms", "in/${filename}"), b"x", "a.exe").status_code == 403
    assert names(s3, "forms") == before


def test_signature_version_2_needs_its_setting(team, s3):
    old = team.s3("root", signature="s3")
    form = old.generate_presigned_post("forms", "old ü")
    link = old.generate_presigned_url("get_object", {"Bucket": "forms", "Key": "old ü"})
    assert "signature_v2" in post(form, b"old").text and "signature_v2" in requests.get(link, timeout=60).text
    team.weir("s3", "set", "signature_v2=true")
    assert post(form, b"old").status_code == 204 and requests.get(link, timeout=60).content == b"old"
    assert requests.get(link.replace("/old", "/odd"), timeout=60).status_code == 403
    assert refusal(old.list_buckets) == "InvalidRequest"


def test_content_that_a_browser_would_run_is_put_into_a_sandbox(team, s3):
    for kind in ("text/html", "image/svg+xml", "TEXT/HTML; charset=utf-8", "application/xhtml+xml"):
        s3.put_object(Bucket="forms", Key="page", Body=b"<script></script>", ContentType=kind)
        for node in range(3):
            assert "sandbox" in team.must("GET", "/s3/forms/page", node=node).header("content-security-policy"), kind
    s3.put_object(Bucket="forms", Key="page", Body=b"<script></script>", ContentType="text/plain")
    assert "sandbox" in team.must("GET", "/s3/forms/page?response-content-type=text/html").header("content-security-policy")


def test_weir_sets_and_shows_each_document_in_the_form_of_the_aws_command(team, s3):
    team.create("shown")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::shown/*"}
    for kind, document, read in [
        ("policy", {"Statement": [deny]}, lambda: json.loads(s3.get_bucket_policy(Bucket="shown")["Policy"])),
        ("cors", {"CORSRules": [{"AllowedOrigins": [SITE], "AllowedMethods": ["GET", "POST"], "MaxAgeSeconds": 60}]},
         lambda: {"CORSRules": s3.get_bucket_cors(Bucket="shown")["CORSRules"]}),
        ("lifecycle", rules({"Filter": {"Prefix": "a&<b>/"}, "Expiration": {"Days": 7}}),
         lambda: {"Rules": s3.get_bucket_lifecycle_configuration(Bucket="shown")["Rules"]}),
        ("public-access-block", dict.fromkeys(["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"], True),
         lambda: s3.get_public_access_block(Bucket="shown")["PublicAccessBlockConfiguration"]),
    ]:
        team.weir("bucket", kind, "set", "ais://shown", "-", stdin=json.dumps(document))
        assert read() == json.loads(team.weir("bucket", kind, "show", "ais://shown")) == document
        team.weir("bucket", kind, "rm", "ais://shown")
        with pytest.raises(s3.exceptions.ClientError, match="NoSuch"):
            read()
    team.weir("bucket", "tags", "set", "ais://shown", "team=größe", "cost=a=b")
    assert {tag["Key"]: tag["Value"] for tag in s3.get_bucket_tagging(Bucket="shown")["TagSet"]} == {"team": "größe", "cost": "a=b"}
    assert "größe" in team.weir("bucket", "tags", "show", "ais://shown")


def test_every_answer_of_a_bucket_with_rules_varies_by_site(team, s3):
    s3.put_object(Bucket="forms", Key="image", Body=b"x")
    s3.put_bucket_cors(Bucket="forms", CORSConfiguration={"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]})
    # Later reads take the path for hot objects.
    for node in [0, 1, 2] * 4:
        assert [value for field, value in team.must("GET", "/s3/forms/image", node=node).headers if field == "vary"] == ["Origin"]
    asked = [("Origin", SITE), ("Access-Control-Request-Method", "GET"), ("Access-Control-Request-Headers", ",".join("a" * 5000))]
    assert team.ask(None, "OPTIONS", "/s3/forms/image", headers=asked).status == 400


def test_the_name_of_a_file_reaches_every_field(team, s3):
    form = team.s3("labeller").generate_presigned_post("forms", "in/${filename}", {"x-amz-meta-was": "${filename}"},
                                                       [["starts-with", "$x-amz-meta-was", ""]])
    assert post(form, b"x", "cat.jpg").status_code == 204
    assert s3.head_object(Bucket="forms", Key="in/cat.jpg")["Metadata"] == {"was": "cat.jpg"}
    assert post(form, b"x", "directory/").status_code == 400


def test_the_query_of_a_link_counts_like_its_headers(team, s3):
    from botocore.auth import S3SigV4QueryAuth
    from botocore.awsrequest import AWSRequest
    from botocore.credentials import Credentials

    def put(node, **parameters):
        request = AWSRequest("PUT", f"{team.nodes[node].url}/forms/in/linked", params={
            name.replace("_", "-"): value for name, value in parameters.items()})
        S3SigV4QueryAuth(Credentials(*team.keys["labeller"]), "s3", "us-east-1").add_auth(request)
        return requests.put(request.url, data=b"cat", timeout=60).status_code

    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::forms/*",
            "Condition": {"StringEquals": {"s3:x-amz-storage-class": "GLACIER"}}}
    s3.put_bucket_policy(Bucket="forms", Policy=json.dumps({"Statement": [deny]}))
    for node in range(3):
        # AWS's SDK for JavaScript adds the checksum of an empty body.
        assert put(node, x_amz_meta_label=f"cat {node}", x_amz_storage_class="STANDARD_IA", x_amz_tagging="a=b",
                   x_amz_checksum_crc32="AAAAAA==", x_amz_sdk_checksum_algorithm="CRC32") == 200
        head = s3.head_object(Bucket="forms", Key="in/linked")
        assert (head["Metadata"], head["StorageClass"]) == ({"label": f"cat {node}"}, "STANDARD_IA")
        assert s3.get_object_tagging(Bucket="forms", Key="in/linked")["TagSet"] == [{"Key": "a", "Value": "b"}]
        assert (put(node, x_amz_storage_class="GLACIER"), put(node, x_amz_checksum_crc32="AQIDBA==")) == (403, 400)
