"""The pages of other sites: they can use forms and links that they were given, and never the console's login."""

import functools
import http.server
import threading

import pytest
from harness import data


@pytest.fixture
def site(tmp_path):
    """The address of a web site of its own, which has one empty page."""
    (tmp_path / "index.html").write_text("<!doctype html><meta charset=utf-8><body>")
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=tmp_path)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_another_site_cannot_act_with_the_login_or_frame_the_console(log_in, team, site):
    page = log_in("root", "buckets").page.context.new_page()
    page.goto(site)
    with page.expect_response(f"{team.url}/v1/buckets/forged") as forged:
        page.evaluate("url => fetch(url, {method: 'POST', mode: 'no-cors', credentials: 'include', body: `{\"action\": \"create-bck\"}`})"
                      ".catch(() => {})", f"{team.url}/v1/buckets/forged")
    assert forged.value.status in (401, 403) and team.ask("root", "HEAD", "/v1/buckets/forged").status == 404
    with page.expect_console_message(lambda said: "frame-ancestors" in said.text):
        page.evaluate("src => { document.body.append(Object.assign(document.createElement('iframe'), {src})) }", team.url)


def test_another_site_uploads_by_a_form_and_reads_a_range(browser, team, site):
    s3, content, page = team.s3("ann"), data.content("form", 2 << 20), browser.new_page(ignore_https_errors=True)
    done = {"success_action_redirect": f"{site}/"}
    form = s3.generate_presigned_post("home", "ann/${filename}", done, [done])
    page.goto(site)
    page.evaluate("""({url, fields}) => {
        const made = (tag, properties) => Object.assign(document.createElement(tag), properties);
        const form = document.body.appendChild(made('form', {action: url, method: 'post', enctype: 'multipart/form-data'}));
        form.append(...Object.entries(fields).map(([name, value]) => made('input', {type: 'hidden', name, value})));
        form.append(made('input', {type: 'file', name: 'file'}), made('button', {textContent: 'Send', name: 'submit'}));
    }""", form)
    page.set_input_files("[type=file]", [{"name": "bild ü.png", "mimeType": "image/png", "buffer": content}])
    page.click("button")
    page.wait_for_url(f"{site}/?bucket=home&key=*")
    link = s3.generate_presigned_url("get_object", {"Bucket": "home", "Key": "ann/bild ü.png"})
    # Browsers ask first before they send a range from the end.
    read = """link => fetch(link, {headers: {Range: 'bytes=-8'}, cache: 'no-store'}).then(
        async answer => [answer.status, answer.headers.get('Content-Range'), [...new Uint8Array(await answer.arrayBuffer())]],
        () => 'blocked')"""
    assert page.evaluate(read, link) == "blocked"
    rule = {"AllowedOrigins": [site], "AllowedMethods": ["GET"], "AllowedHeaders": ["Range"], "ExposeHeaders": ["Content-Range"]}
    team.s3("root").put_bucket_cors(Bucket="home", CORSConfiguration={"CORSRules": [rule]})
    assert page.evaluate(read, link) == [206, f"bytes {len(content) - 8}-{len(content) - 1}/{len(content)}", list(content[-8:])]
    s3.delete_object(Bucket="home", Key="ann/bild ü.png")
    page.close()
