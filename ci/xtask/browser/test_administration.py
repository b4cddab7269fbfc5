"""Daily administration: buckets, uploads, deletions, documents, users and keys."""

import json

from harness import data
from harness.team import refusal
from playwright.sync_api import expect


def file(name, body):
    return {"name": name, "mimeType": "image/png", "buffer": body}


def test_the_life_of_a_bucket(log_in, team):
    console, s3 = log_in("root", "buckets"), team.s3("root")
    console.click("Create bucket")
    console.submit("Create", {"Name": "home"})
    expect(console.dialog.get_by_role("alert")).to_contain_text("already exists")
    console.confirm("Create", {"Name": "work"})
    console.expect_title("ais://work")

    content = data.content("upload", 3 * data.MIB)
    for files, replaces, notice in (([file("größe #1.png", content), file("b", b"")], False, "Uploaded 2 files."),
                                    ([file("größe #1.png", b"other")], False, "Kept 1 existing object."),
                                    ([file("b", b"new")], True, "Uploaded 1 file.")):
        console.click("Upload")
        console.confirm("Upload", {"Files": files, "Replace objects that exist": replaces})
        console.expect_notice(notice)
    stored = s3.get_object(Bucket="work", Key="größe #1.png")
    assert (stored["ContentType"], stored["Body"].read()) == ("image/png", content)

    # As a template, the first folder would stand for the second.
    for name in ("run{1..2}/a", "run1/"):
        s3.put_object(Bucket="work", Key=name, Body=b"")
    console.page.get_by_label("Filter by prefix").fill("run")
    console.expect_names(["run1/", "run{1..2}/"])
    console.select("run{1..2}/")
    console.click("Delete")
    console.submit("Delete", {"Type “delete” to confirm": "no"})
    expect(console.dialog.get_by_role("alert")).to_be_visible()
    console.check("delete", "narrow")
    console.confirm("Delete", {"Type “delete” to confirm": "delete"})
    console.expect_names(["run1/"])
    console.page.get_by_label("Filter by prefix").fill("")
    console.follow("b")
    expect(console.main.locator("pre")).to_have_text("new")
    console.click("Delete")
    console.confirm("Delete")
    console.expect_names(["größe #1.png", "run1/"])

    console.follow("Buckets")
    expect(console.row("ais://work")).to_contain_text("3 MiB")
    console.check("buckets", "dark")
    console.page.get_by_label("Filter by name").fill("wor")
    console.expect_names(["ais://work"])
    console.follow("ais://work", "Bucket settings")
    console.click("Delete bucket")
    console.confirm("Delete", {"Type “work” to confirm": "work"})
    console.expect_title("Buckets")
    assert refusal(s3.list_objects_v2, Bucket="work") == "NoSuchBucket"


def test_each_document_is_set_from_its_example_and_saved_as_it_is_shown(log_in, team):
    team.create("papers")
    console = log_in("root", "settings/ais://papers")
    kinds = {"Policy": "policy", "Lifecycle": "lifecycle", "CORS": "cors", "Public access block": "publicAccessBlock", "Tags": "tagging"}
    for title, kind in kinds.items():
        saved = []
        for verb in ("Add", "Edit"):
            console.click(f"{verb}: {title}")
            console.confirm("Save")
            console.expect_notice("Saved.")
            saved.append(team.must("GET", f"/v1/documents/papers/{kind}").body)
        assert saved[0] == saved[1] != b""
    console.click("Edit: Policy")
    deny = {"Effect": "Deny", "Principal": {"AWS": "anm"}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::papers/*"}
    console.dialog.get_by_role("textbox").fill(json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    console.confirm("Save")
    console.expect_notice("Saved.")
    expect(console.main.get_by_role("alert")).to_contain_text("anm")
    console.check("settings")
    console.click("Remove: Policy")
    console.confirm("Remove")
    assert team.must("GET", "/v1/documents/papers/policy").status == 204


def test_a_monitoring_user_gets_nothing_else(log_in, team):
    console = log_in("root", "users")
    console.click("Add user")
    console.confirm("Add", {"Name": "prometheus", "monitor": True})
    expect(console.main).to_contain_text("Metrics and overview")
    [rights] = (user["rights"] for user in json.loads(team.must("GET", "/v1/users").body) if user["name"] == "prometheus")
    assert rights == [{"allow": ["monitor"], "on": "*"}]
    team.must("DELETE", "/v1/users/prometheus")


def test_buckets_show_their_redundancy(log_in, team):
    schemes = {"single": ({"ec": {"parity_slices": 0}}, "None"),
               "twice": ({"ec": {"enabled": True, "objsize_limit": -1, "parity_slices": 1}}, "2 replicas")}
    for name, (props, _) in schemes.items():
        team.must("POST", f"/v1/buckets/{name}?provider=ais", {"action": "create-bck", "value": props})
    console = log_in("root", "buckets")
    for name, (_, shown) in schemes.items():
        expect(console.row(f"ais://{name}")).to_contain_text(shown)
        team.must("DELETE", f"/s3/{name}")


def new_key(console):
    key = tuple(console.dialog.get_by_label(label, exact=True).input_value() for label in ("Access key ID", "Secret key"))
    console.confirm("Close")
    return key


def test_the_life_of_a_user(log_in, team):
    console = log_in("root", "users")
    console.click("Add user")
    console.confirm("Add", {"Name": "cleo", "Bucket or folder, or * for everything": "ais://home/cleo/"})
    console.click("Create key: cleo")
    console.submit("Create", {"Days until it expires": "30"})
    first = team.keys["cleo"] = new_key(console)
    put = {"Bucket": "home", "Key": "shared/a", "Body": b""}
    assert refusal(team.s3("cleo").put_object, **put) == "AccessDenied"
    console.click("Edit permissions: cleo")
    console.click("Add a permission")
    console.fill({"Bucket or folder, or * for everything": "ais://home/shared/", "write": True}, console.dialog.get_by_role("group").last)
    console.check("rights", "narrow")
    console.confirm("Save")
    assert refusal(team.s3("cleo").put_object, **put) is None

    console.click(f"Replace key {first[0]}")
    console.submit("Replace")
    second = new_key(console)
    expect(console.row(second[0])).to_be_visible()
    console.check("users", "dark")
    console.click(f"Revoke key {first[0]}")
    console.confirm("Revoke")
    assert refusal(team.s3("cleo").put_object, **put) == "InvalidAccessKeyId"
    team.keys["cleo"] = second
    assert refusal(team.s3("cleo").put_object, **put) is None
    console.page.get_by_label("Filter by name or key").fill(second[0])
    expect(console.main.get_by_role("heading", level=2)).to_have_text(["cleo"])
    console.click("Remove: cleo")
    console.confirm("Remove")
    expect(console.main).to_contain_text("No user has this name or key.")


def test_the_keyboard_alone_logs_in_selects_and_deletes(visit, team):
    team.create("keys")
    for name in "ab":
        team.must("PUT", f"/s3/keys/{name}", b"")
    console = visit(f"{team.url}/#buckets")
    keyboard = console.page.keyboard

    def reach(control, key="Tab"):
        expect(control).to_be_visible()
        for _ in range(60):
            if control.evaluate("control => control === document.activeElement"):
                return
            keyboard.press(key)
        raise AssertionError(f"{key} does not reach {control}")

    for label, text in zip(("Access key ID", "Secret key"), team.keys["root"], strict=True):
        reach(console.page.get_by_label(label))
        keyboard.insert_text(text)
    keyboard.press("Enter")
    reach(console.page.get_by_role("link", name="ais://keys"))
    keyboard.press("Enter")
    reach(console.page.get_by_label("Select a", exact=True))
    keyboard.press("Space")
    reach(console.button("Delete"), "Shift+Tab")
    keyboard.press("Enter")
    expect(console.button("Cancel")).to_be_focused()
    keyboard.press("Escape")
    expect(console.dialog).to_have_count(0)
    expect(console.idle("Delete")).to_be_focused()
    keyboard.press("Enter")
    reach(console.button("Delete", console.dialog))
    keyboard.press("Enter")
    console.expect_names(["b"])


def test_no_dialog_undoes_the_change_of_somebody_else(log_in, team):
    def rights():
        return next(user["rights"] for user in json.loads(team.must("GET", "/v1/users").body) if user["name"] == "cleo")

    team.add("cleo", "--admin")
    console = log_in("root", "users")
    expect(console.button("Edit permissions: cleo")).to_be_visible()
    team.weir("user", "set", "cleo", "--read", "ais://home/line\nbreak/")
    revoked = rights()
    console.click("Edit permissions: cleo")
    console.confirm("Save")
    assert rights() == revoked
    console.click("Edit permissions: cleo")
    expect(console.dialog).to_be_visible()
    team.weir("user", "set", "cleo", "--read", "ais://home/other/")
    console.submit("Save")
    expect(console.dialog.get_by_role("alert")).to_contain_text("changed this meanwhile")

    team.create("edited")
    console.page.goto(f"{console.url}/#settings/ais://edited")
    console.click("Add: Tags")
    expect(console.dialog).to_be_visible()
    team.weir("bucket", "tags", "set", "ais://edited", "owner=cleo")
    console.submit("Save")
    expect(console.dialog.get_by_role("alert")).to_contain_text("changed this meanwhile")


def test_a_slow_request_keeps_its_dialog_and_the_object_of_another_writer(log_in, team):
    console, held = log_in("root", "buckets"), []

    def hold(method):
        console.page.route(lambda url: "/slow-" in url,
                           lambda route: held.append(route) if route.request.method == method else route.fallback())

    def release():
        while not held:
            console.page.wait_for_timeout(10)
        return held.pop().continue_

    hold("POST")
    console.click("Create bucket")
    console.submit("Create", {"Name": "slow-work"})
    go_on = release()
    expect(console.button("Cancel")).to_be_disabled()
    console.page.keyboard.press("Escape")
    console.page.keyboard.press("Escape")
    go_on()
    console.expect_title("ais://slow-work")

    hold("PUT")
    console.click("Upload")
    console.confirm("Upload", {"Files": [file("a", b"of the browser")]})
    go_on = release()
    team.must("PUT", "/s3/slow-work/a", b"of another writer")
    go_on()
    console.expect_notice("Kept 1 existing object.")
    assert team.must("GET", "/s3/slow-work/a").body == b"of another writer"


def test_odd_names_and_a_missing_bucket_get_one_clear_error(log_in):
    console = log_in("root", "folder/ais://never-made")
    expect(console.page.get_by_role("alert")).to_have_count(1)
    expect(console.main.get_by_role("button")).to_have_text(["Try again"])
    console.follow("Users")
    console.click("Add user")
    console.submit("Add", {"Name": "..", "Bucket or folder, or * for everything": "*"})
    expect(console.dialog).to_contain_text("choose another one")
    console.page.keyboard.press("Escape")
    console.click("Remove: root")
    expect(console.dialog).to_contain_text("You are logged in as this user")


def test_a_user_who_may_not_read_uploads_new_names_and_keeps_old_ones(log_in, team):
    team.create("inbox")
    team.must("PUT", "/s3/inbox/old", b"first")
    team.add("sender", "--read", "ais://inbox")
    team.must("PUT", "/v1/users/sender", json.dumps({"rights": [{"allow": ["write", "list"], "on": "ais://inbox"}]}).encode())
    console = log_in("sender", "folder/ais://inbox")
    console.click("Upload")
    console.confirm("Upload", {"Files": [{"name": name, "mimeType": "text/plain", "buffer": b"second"} for name in ("old", "ol")]})
    console.expect_notice("Uploaded 1 file. Kept 1 existing object.")
    assert [team.must("GET", f"/s3/inbox/{name}").body for name in ("old", "ol")] == [b"first", b"second"]
