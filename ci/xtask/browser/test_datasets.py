"""A look into datasets: previews, the samples of shards, and names and contents that try to run."""

import gzip
import io
import ssl
import tarfile
import urllib.request
import zipfile

import contents
import pytest
from playwright.sync_api import expect

SCRIPT = "<script>document.title = 'ran in ' + origin</script>"
MARKUP = '<img src=x onerror="document.title=1">'
# Each name, and the links that lead to it.
HOSTILE = {f"{MARKUP}.txt": [f"{MARKUP}.txt"], "a/../b": ["a/", "../", "b"], "per%2Fcent+&#?*": ["per%2Fcent+&#?*"],
           "größe\\ ": ["größe\\"], "k" * 300: ["k" * 300], "photo\u202egpj.exe\n": ["photo\\u202egpj.exe\\u000a"]}
SAMPLES = 30


@pytest.fixture(scope="module")
def put(team):
    s3 = team.s3("root")
    team.create("sets")
    return lambda name, body, **more: s3.put_object(Bucket="sets", Key=name, Body=body, **more)


def show(console, name):
    console.page.goto(f"{console.url}/#object/{name}")
    console.expect_title(name.rsplit("/", 1)[1])


def test_each_kind_of_content_has_a_preview(log_in, put):
    files = {"a.png": contents.png(1), "a.wav": contents.wav(), "a.webm": contents.webm(), "a.bin": b"\0\1weir",
             "a.json": b'{"id":12345678901234567890,"tags":["a:b",{}]}', "a.txt": "größe\n".encode() * 50_000}
    for name, body in files.items():
        put(name, body)
    console = log_in("root", "object/ais://sets/a.png")
    expect(console.main.get_by_role("img")).to_have_js_property("naturalWidth", contents.WIDTH)
    show(console, "ais://sets/a.wav")
    expect(console.main.locator("audio")).to_have_js_property("duration", 1)
    show(console, "ais://sets/a.webm")
    expect(console.main.locator("video")).to_have_js_property("videoWidth", contents.WIDTH)
    show(console, "ais://sets/a.bin")
    expect(console.main.locator("pre")).to_contain_text("00 01 77 65 69 72")
    show(console, "ais://sets/a.txt")
    expect(console.main).to_contain_text("The first 128 KiB of 391 KiB.")
    show(console, "ais://sets/a.json")
    assert console.main.locator("pre").inner_text() == '{\n  "id": 12345678901234567890,\n  "tags": [\n    "a:b",\n    {}\n  ]\n}'
    console.check("object", "dark")


def packed(kind, members):
    if kind == "zip":
        with zipfile.ZipFile(out := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as archive:
            for name, body in members.items():
                archive.writestr(name, body)
        return out.getvalue()
    tar = contents.tar(members, tarfile.GNU_FORMAT if kind == "gnu.tar" else tarfile.PAX_FORMAT)
    return gzip.compress(tar) if kind == "tgz" else tar


def test_the_samples_of_a_shard_come_page_by_page(log_in, put):
    keys = [f"{n:04}" for n in range(SAMPLES - 1)] + ["ü" * 80 + "<img src=x onerror=alert(1)>"]
    members = {}
    for n, key in enumerate(keys):
        members |= {f"{key}.cls": f"<b>class {n}</b>".encode(), f"{key}.png": contents.png(n)}
    console = log_in("root", "buckets")
    for kind in ("pax.tar", "gnu.tar", "tgz", "zip"):
        put(f"shard.{kind}", packed(kind, members))
        show(console, f"ais://sets/shard.{kind}")
        tiles = console.main.locator(".gallery li")
        expect(tiles.locator("strong")).to_have_text(keys[:24])
        expect(tiles.locator("img")).to_have_count(24)
        if kind == "pax.tar":
            console.check("shard")
        console.click("Next")
        expect(tiles.locator("strong")).to_have_text(keys[24:])
        expect(tiles.last).to_contain_text(f"<b>class {SAMPLES - 1}</b>")
        console.click(f"Open {keys[-1]}.png")
        expect(console.dialog.get_by_role("img")).to_have_js_property("naturalWidth", contents.WIDTH)
        assert console.download("Download", console.dialog) == contents.png(SAMPLES - 1)
        console.confirm("Close")
    console.click("Previous")
    expect(tiles).to_have_count(24)
    for name, body, problem in (("cut.tar", packed("tar", members)[:2000], "the tar ends within"), ("text.tar", b"no tar " * 999, "header"),
                                ("text.tgz", b"no tar", "damaged")):
        put(name, body)
        show(console, f"ais://sets/{name}")
        expect(console.main.get_by_role("alert")).to_contain_text(problem)


def test_a_compressed_shard_of_an_origin_opens_after_a_prefetch(log_in, team, origin):
    origin.make("packed")
    urllib.request.urlopen(urllib.request.Request(f"{origin.url}/packed/a.tgz", packed("tgz", {"1.cls": b"cat"}), method="PUT"))
    console = log_in("root", "object/s3://packed/a.tgz")
    expect(console.main).to_contain_text("Prefetch it to see its samples.")
    console.click("Prefetch")
    expect(console.main.locator(".gallery li")).to_contain_text("cat")


def test_names_stay_text_and_reach_their_objects(log_in, put):
    for name in HOSTILE:
        put(f"odd/{name}", name.encode(), Metadata={"note": "<b>bold</b>"})
    console = log_in("root", "folder/ais://sets/odd/")
    expect(console.main.locator("a.entry")).to_have_count(len(HOSTILE))
    console.check("names", "narrow")
    for name, links in HOSTILE.items():
        console.follow(*links)
        expect(console.main).to_contain_text("<b>bold</b>")
        expect(console.main.locator("pre")).to_have_text(name)
        assert console.download("Download") == name.encode()
        assert console.page.locator("img, b").count() == 0
        console.follow("odd")
    console.page.get_by_label("Select all on this page").check()
    console.click("Delete")
    console.confirm("Delete", {"Type “delete” to confirm": "delete"})
    expect(console.main).to_contain_text("Nothing is here.")


def test_content_never_runs_in_the_origin_of_the_console(log_in, put):
    put("page.html", SCRIPT.encode(), ContentType="text/html")
    put("page.png", SCRIPT.encode(), ContentType="text/html")
    put("image.svg", f'<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9">{SCRIPT}</svg>'.encode(), ContentType="image/svg+xml")
    console = log_in("root", "object/ais://sets/page.png")
    expect(console.main).to_contain_text("cannot read it as image")
    show(console, "ais://sets/image.svg")
    expect(console.main.get_by_role("img")).to_have_js_property("naturalWidth", 9)
    assert console.main.get_by_role("img").get_attribute("src").startswith("data:")
    show(console, "ais://sets/page.html")
    expect(console.main.locator("pre")).to_have_text(SCRIPT)
    assert console.page.title() == "page.html · Weir"
    console.click("Share")
    expect(console.dialog).to_contain_text("This presigned URL expires with your session.")
    link = console.dialog.get_by_label("Link", exact=True).input_value()
    assert urllib.request.urlopen(link, context=ssl.create_default_context()).read() == SCRIPT.encode()
    tab = console.page.context.new_page()
    tab.goto(link)
    assert tab.title() == "ran in null"
    assert tab.evaluate("() => { try { return localStorage.length } catch (error) { return error.name } }") == "SecurityError"


def test_a_bucket_that_s3_cannot_name_works_too(log_in, team):
    team.must("POST", "/v1/buckets/sets?namespace=%23lab", {"action": "create-bck"})
    console = log_in("root", "buckets")
    console.follow("ais://#lab/sets")
    console.click("Upload")
    # Each node owns some of these.
    names = [f"{n}.wav" for n in range(6)]
    console.confirm("Upload", {"Files": [{"name": name, "mimeType": "audio/wav", "buffer": contents.wav()} for name in names]})
    console.expect_names(names)
    console.follow("0.wav")
    expect(console.main.locator("audio")).to_have_js_property("duration", 1)


def test_cut_tars_and_texts_of_windows_show_what_they_have(log_in, put):
    whole = io.BytesIO()
    with tarfile.open(fileobj=whole, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for number in range(3):
            member = tarfile.TarInfo(f"{number}.txt")
            member.size = 512
            archive.addfile(member, io.BytesIO(b"x" * 512))
    console = log_in("root")
    for name, size, words in [("in-header.tar", 2100, "within a header"), ("in-data.tar", 2700, "within its member")]:
        put(name, whole.getvalue()[:size])
        show(console, f"ais://sets/{name}")
        expect(console.main.get_by_role("alert")).to_contain_text(words)
        expect(console.main.locator(".gallery li")).to_have_count(2)
    for encoding in ("utf-16", "cp1252", "utf-8-sig"):
        put(f"{encoding}.csv", "größe;café".encode(encoding))
        show(console, f"ais://sets/{encoding}.csv")
        expect(console.page.get_by_role("region", name="Content")).to_have_text("größe;café")
