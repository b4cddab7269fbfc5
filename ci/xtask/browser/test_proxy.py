"""The console behind proxies whose configuration differs from the guide's, and uploads over a bad connection."""

import hashlib

import pytest
from harness import data
from harness.nginx import nginx
from harness.readers import wait_for
from playwright.sync_api import expect

CONTENT = data.content("parts", 9 * data.MIB)


@pytest.fixture
def upload(tmp_path):
    """Uploads a file of two parts."""
    (tmp_path / "big.png").write_bytes(CONTENT)

    def upload(console):
        console.click("Upload")
        console.confirm("Upload", {"Files": [tmp_path / "big.png"]})

    return upload


def test_a_proxy_may_compress_and_buffer_and_its_log_has_no_credential(visit, team, authority, tmp_path, upload):
    team.create("zipped")
    changes = {"gzip off;": "gzip on; gzip_types *; gzip_min_length 0;", "buffering off": "buffering on", '"$uri"': '"$request"'}
    with nginx(tmp_path, [team.nodes[0].url], authority, changes=changes) as proxy:
        console = visit(f"{proxy.url}/#folder/ais://zipped")
        console.log_in(*team.keys["root"])
        upload(console)
        console.expect_notice("Uploaded 1 file.")
        for name, body in {"empty.json": b"", "a.json": b'["a text that is worth compressing"]'}.items():
            team.must("PUT", f"/s3/zipped/{name}", body, [("Content-Type", "application/json")])
            console.page.goto(f"{proxy.url}/#object/ais://zipped/{name}")
            expect(console.main).to_contain_text(f"Size{len(body)} B")
        expect(console.main.locator("pre")).to_contain_text("worth compressing")
        console.page.close()
    assert "partNumber=2" in proxy.access_log.read_text() and "X-Amz" not in proxy.access_log.read_text()


def test_the_login_names_a_proxy_that_drops_the_port(visit, team, authority, tmp_path):
    with nginx(tmp_path, [team.nodes[0].url], authority, changes={"$http_host": "$host"}) as proxy:
        console, cause = visit(proxy.url), f"changes the Host header from 127.0.0.1:{proxy.port} to 127.0.0.1,"
        console.submit("Log in", dict(zip(("Access key ID", "Secret key"), team.keys["root"], strict=True)), console.main)
        expect(console.page.get_by_role("alert")).to_contain_text(cause)
        console.check("host")
        console.page.reload()
        console.click("Use a token")
        console.submit("Log in", {"Token": team.tokens["root"]}, console.main)
        expect(console.page.get_by_role("alert")).to_contain_text(cause)


@pytest.mark.parametrize("bucket", ["ais://parts", "ais://%23lab/parts", "s3://far-parts"])
def test_an_upload_repeats_only_the_part_that_failed(log_in, team, origin, upload, bucket):
    name, query = bucket.rsplit("/", 1)[1], "namespace=%23lab" if "lab" in bucket else f"provider={bucket.partition(':')[0]}"
    if bucket.startswith("s3"):
        origin.make(name)
    else:
        team.must("POST", f"/v1/buckets/{name}?{query}", {"action": "create-bck"})
    console, hashes = log_in("root", f"folder/{bucket}"), []
    console.expected += "|ERR_CONNECTION_RESET"
    console.page.on("request", lambda request: request.method == "PUT" and hashes.append(request.headers["x-amz-content-sha256"]))
    broken = []
    console.page.route(lambda url: "partNumber=2" in url,
                       lambda route: route.fallback() if broken else broken.append(route) or route.abort("connectionreset"))
    upload(console)
    console.expect_notice("Uploaded 1 file.")
    first, second = (hashlib.sha256(part).hexdigest() for part in (CONTENT[:8 * data.MIB], CONTENT[8 * data.MIB:]))
    assert sorted(hashes) == sorted([first, second, second])
    assert team.must("GET", f"/v1/objects/{name}/big.png?{query}").body == CONTENT


@pytest.mark.parametrize("end", ["cancel", "logout", "leave", "conflict"])
def test_an_upload_that_does_not_complete_leaves_no_parts(log_in, team, upload, end):
    team.create(end)
    console, s3, held, warnings = log_in("root", f"folder/ais://{end}"), team.s3("root"), [], []
    console.page.route(lambda url: "partNumber=2" in url, lambda route: held.append(route))
    upload(console)
    wait_for(lambda: console.page.wait_for_timeout(10) or held)
    assert len(s3.list_multipart_uploads(Bucket=end)["Uploads"]) == 1
    team.must("PUT", f"/s3/{end}/big.png", b"of another writer")
    if end in ("cancel", "logout"):
        console.click("Cancel" if end == "cancel" else "Log out")
        console.expect_notice("Cancelled. Uploaded 0 files.")
    elif end == "leave":
        console.page.on("dialog", lambda dialog: warnings.append(dialog.type) or dialog.accept())
        console.page.reload()
        assert warnings == ["beforeunload"]
    else:
        held[0].continue_()
        console.expect_notice("Kept 1 existing object.")
    wait_for(lambda: console.page.wait_for_timeout(10) or "Uploads" not in s3.list_multipart_uploads(Bucket=end))
    assert team.must("GET", f"/s3/{end}/big.png").body == b"of another writer"


def test_an_upload_in_a_namespace_keeps_the_object_of_another_writer(log_in, team, upload):
    team.must("POST", "/v1/buckets/raced?namespace=%23lab", {"action": "create-bck"})
    console, target = log_in("root", "folder/ais://%23lab/raced"), "/v1/objects/raced/big.png?namespace=%23lab"

    def overtake(route):
        team.must("PUT", target, b"of another writer")
        route.continue_()

    console.page.route(lambda url: "partNumber=2" in url, overtake)
    upload(console)
    console.expect_notice("Kept 1 existing object.")
    assert team.must("GET", target).body == b"of another writer"
