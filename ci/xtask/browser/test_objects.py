"""Objects in a real browser: every function of the page with a login, and forms and links from another web origin."""

import contextlib
import functools
import http.server
import threading
import urllib.request

import pytest
from harness import data
from harness.cluster import Cluster
from harness.origin import Origin
from harness.team import TOKEN_KEY, Team
from playwright.sync_api import expect
from test_page import DESKTOP, PHONE, WAIT_MS, checked

HOSTILE = ['<img src=x onerror="document.title=1">.txt', "a/../b", "per%2Fcent+&#?.bin", " größe ", "k" * 300]
SCRIPT = b"<script>document.title = 'ran in ' + origin</script>"
expect.set_options(timeout=WAIT_MS)


@pytest.fixture(scope="module")
def team(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        origin = Origin()
        stack.callback(origin.stop)
        origin.make("far", "weights.bin", 20 * data.MIB, version="v7")
        cluster = Cluster(tmp_path_factory.mktemp("objects"), hosts=2, tokens=True, token_key=TOKEN_KEY, origins=[origin.url])
        stack.callback(cluster.stop)
        cluster.start()
        team = Team(cluster.nodes)
        team.add("ann", "--read", "ais://photos", "--write", "ais://photos/new/", "--read", "s3://far")
        s3 = team.s3("root")
        for bucket in ("photos", "closed"):
            s3.create_bucket(Bucket=bucket)
        for name in HOSTILE:
            s3.put_object(Bucket="photos", Key=f"odd/{name}", Body=name.encode(), Metadata={"note": "<b>bold</b>"})
        for n in range(205):
            team.must("PUT", f"/s3/photos/many/{n:03}", b"")
        s3.put_object(Bucket="photos", Key="page.html", Body=SCRIPT, ContentType="text/html")
        yield team


def logged_in(browser, team, key, secret, size=DESKTOP, colours="light"):
    page = browser.new_page(viewport=size, color_scheme=colours)
    page.faults = []
    page.on("pageerror", lambda error: page.faults.append(str(error)))
    # The browser also reports each refused request, and these tests provoke some.
    page.on("console", lambda said: said.type == "error" and "status of 40" not in said.text and page.faults.append(said.text))
    page.on("request", lambda sent: sent.url.removeprefix("blob:").startswith(team.url) or page.faults.append(sent.url))
    page.goto(f"{team.url}/metrics/live")
    page.fill("#key", key)
    page.fill("#secret", secret)
    page.click("#login button")
    return page


def follow(page, *texts):
    for text in texts:
        page.locator("#entries a").filter(has_text=text).first.click()


def downloaded(page):
    with page.expect_download() as download:
        page.click("#download")
    return download.value.path().read_bytes()


def test_a_login_gives_the_rights_of_its_user(browser, team):
    page = logged_in(browser, team, team.keys["ann"][0], "wrong")
    expect(page.locator("#refused")).to_contain_text("signature")
    checked(page, "login-refused")
    page.fill("#secret", team.keys["ann"][1])
    page.click("#login button")
    page.click("#to-objects")
    expect(page.locator("#entries a")).to_have_text(["ais://photos", "s3://far"])
    expect(page.locator("#entries tbody tr").first).to_contain_text("in 211 objects")
    checked(page, "buckets")
    page.fill("#place", "ais://closed")
    page.click("#go button")
    expect(page.locator("#message")).to_have_class("bad")
    page.click("#logout")
    expect(page.locator("#message")).to_have_text("Log in to see this.")
    page = logged_in(browser, team, *team.keys["root"])
    expect(page.locator("#disks tbody tr")).to_have_count(4)
    checked(page, "cluster-logged-in")


@pytest.mark.parametrize("credential", ["key", "token"])
def test_names_stay_text_and_their_objects_are_downloaded(browser, team, credential):
    login = (*team.keys["ann"], DESKTOP, "light") if credential == "key" else ("", team.tokens["ann"], PHONE, "dark")
    page = logged_in(browser, team, *login)
    page.click("#to-objects")
    follow(page, "photos", "odd/")
    expect(page.locator("#entries a")).to_have_count(len(HOSTILE))
    checked(page, f"names-{credential}")
    for name in HOSTILE:
        follow(page, *(["a/", "../", "b"] if name == "a/../b" else [name.strip()]))
        expect(page.locator("#facts")).to_contain_text("<b>bold</b>")
        assert downloaded(page) == name.encode()
        page.locator("#crumbs a", has_text="odd").click()
    assert page.title() != "1" and page.locator("img").count() == 0
    page.locator("#crumbs a", has_text="photos").click()
    follow(page, "many/")
    expect(page.locator("#entries a")).to_have_count(200)
    page.click("#more")
    expect(page.locator("#entries a")).to_have_count(205)
    expect(page.locator("#more")).to_be_hidden()
    assert page.faults == []


def test_an_upload_follows_the_rights_and_asks_before_it_replaces(browser, team):
    page = logged_in(browser, team, *team.keys["ann"])
    page.click("#to-objects")
    follow(page, "photos")
    files = [{"name": name, "mimeType": "image/png", "buffer": data.content(name, size)}
             for name, size in (("größe #1.png", 3 << 20), ("b", 0))]
    expect(page.locator("#uploading")).to_be_visible()
    page.set_input_files("#files", files[1:])
    expect(page.locator("#message")).to_contain_text("0 of 1 were stored")
    page.fill("#place", "photos/new/")
    page.click("#go button")
    expect(page.locator("#entries")).to_contain_text("Nothing is here.")
    page.set_input_files("#files", files)
    expect(page.locator("#message")).to_have_text("2 of 2 stored.")
    checked(page, "uploaded")
    page.on("dialog", lambda dialog: dialog.dismiss())
    page.set_input_files("#files", [files[0] | {"buffer": b"other"}])
    expect(page.locator("#message")).to_have_text("0 of 1 stored.")
    assert team.s3("root").get_object(Bucket="photos", Key="new/größe #1.png")["Body"].read() == files[0]["buffer"]


def test_the_cache_state_and_a_link_to_share(browser, team):
    page = logged_in(browser, team, *team.keys["ann"])
    page.click("#to-objects")
    follow(page, "far", "weights.bin")
    expect(page.locator("#facts")).to_contain_text("nothing of it")
    page.click("#share")
    assert urllib.request.urlopen(page.input_value("#link")).read() == data.content("weights.bin", 20 * data.MIB)
    checked(page, "object")
    for _ in range(100):
        page.locator("#crumbs a", has_text="far").click()
        follow(page, "weights.bin")
        expect(page.locator("#facts")).to_contain_text("v7")
        if "all of it" in page.inner_text("#facts"):
            break
    assert "all of it" in page.inner_text("#facts")
    page.fill("#place", "photos/")
    page.click("#go button")
    follow(page, "page.html")
    page.click("#share")
    page.goto(page.input_value("#link"))
    assert page.title() == "ran in null"


@pytest.fixture
def site(tmp_path):
    """The address of a web site of its own, which has one empty page."""
    (tmp_path / "index.html").write_text("<!doctype html><meta charset=utf-8><body>")
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=tmp_path)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_another_site_uploads_by_a_form_and_reads_a_range(browser, team, site):
    s3, content, page = team.s3("ann"), data.content("form", 2 << 20), browser.new_page()
    done = {"success_action_redirect": f"{site}/"}
    form = s3.generate_presigned_post("photos", "new/${filename}", done, [done])
    page.goto(site)
    page.evaluate("""({url, fields}) => {
        const made = (tag, properties) => Object.assign(document.createElement(tag), properties);
        const form = document.body.appendChild(made('form', {action: url, method: 'post', enctype: 'multipart/form-data'}));
        form.append(...Object.entries(fields).map(([name, value]) => made('input', {type: 'hidden', name, value})));
        form.append(made('input', {type: 'file', name: 'file'}), made('button', {textContent: 'Send', name: 'submit'}));
    }""", form)
    page.set_input_files("[type=file]", [{"name": "bild ü.png", "mimeType": "image/png", "buffer": content}])
    page.click("button")
    page.wait_for_url(f"{site}/?bucket=photos&key=*")
    link = s3.generate_presigned_url("get_object", {"Bucket": "photos", "Key": "new/bild ü.png"})
    # Browsers ask first before they send a range from the end.
    read = """link => fetch(link, {headers: {Range: 'bytes=-8'}, cache: 'no-store'}).then(
        async answer => [answer.status, answer.headers.get('Content-Range'), [...new Uint8Array(await answer.arrayBuffer())]],
        () => 'blocked')"""
    assert page.evaluate(read, link) == "blocked"
    rule = {"AllowedOrigins": [site], "AllowedMethods": ["GET"], "AllowedHeaders": ["Range"], "ExposeHeaders": ["Content-Range"]}
    team.s3("root").put_bucket_cors(Bucket="photos", CORSConfiguration={"CORSRules": [rule]})
    assert page.evaluate(read, link) == [206, f"bytes {len(content) - 8}-{len(content) - 1}/{len(content)}", list(content[-8:])]
