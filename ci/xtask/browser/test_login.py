"""The three ways to log in, the life of a session, and the first view of each user."""

import json
import urllib.parse

from harness.nginx import TRUSTED_PROXIES, nginx
from harness.node import Node
from harness.team import refusal
from playwright.sync_api import expect


def stored(console):
    return console.page.evaluate("JSON.stringify([{...localStorage}, {...sessionStorage}, document.cookie])")


def test_a_key_becomes_a_session_that_survives_a_reload_and_ends_in_all_tabs(visit, team):
    console, (key, secret) = visit(team.url), team.keys["root"]
    console.submit("Log in", {"Access key ID": key, "Secret key": "wrong"}, console.main)
    expect(console.page.get_by_role("alert")).to_have_text("The secret key does not match this access key ID.")
    console.check("login", "dark")
    console.log_in(key, secret)
    console.page.reload()
    console.expect_title("Overview")
    assert secret not in stored(console) and console.page.context.cookies() == []
    other = console.page.context.new_page()
    other.goto(f"{team.url}/metrics/live#users")
    other.get_by_role("button", name="Log out").click()
    console.expect_title("Log in")
    assert json.loads(stored(console)) == [{}, {}, ""]


def test_a_token_logs_in_with_a_wrong_clock_and_its_session_ends_with_its_user(visit, team):
    team.add("guest", "--read", "ais://home")
    console = visit(team.url)
    console.page.clock.set_system_time("2020-01-01")
    console.click("Use a token")
    console.submit("Log in", {"Token": team.tokens["guest"]}, console.main)
    console.expect_title("ais://home")
    console.page.reload()
    console.expect_title("ais://home")
    assert team.tokens["guest"] not in stored(console)
    team.must("DELETE", "/v1/users/guest")
    console.follow("Jobs")
    expect(console.page.get_by_role("alert")).to_have_text("Your session has expired. Log in again.")


def test_a_refusal_is_shown_although_the_clocks_of_nodes_differ(visit, team):
    console, sent = visit(team.url), []

    def refuse(route):
        sent.append(route.request)
        route.fulfill(status=403, headers={"Date": f"Wed, 01 Jan 2020 00:0{len(sent) % 2}:00 GMT"})

    console.page.route(lambda url: "AssumeRole" in url, refuse)
    console.click("Use a token")
    console.submit("Log in", {"Token": "any"}, console.main)
    expect(console.page.get_by_role("alert")).to_contain_text("access denied")
    assert len(sent) == 3


def through_provider(visit, url, email):
    console = visit(url)
    settings = json.loads(console.page.locator("html").get_attribute("data-settings"))
    console.allowed += (settings["provider"]["issuer"],)
    console.click("Continue with 127.0.0.1")
    console.page.fill("[name=login]", email)
    console.page.fill("[name=password]", "any")
    console.click("Sign-in")
    console.click("Continue")
    return console


def test_the_provider_logs_in_the_users_that_the_configuration_names(visit, team):
    console = through_provider(visit, f"{team.url}/#jobs", "ann@example.org")
    console.expect_title("Jobs")
    expect(console.page.get_by_role("banner")).to_contain_text("ann")
    assert urllib.parse.urlsplit(console.page.url).query == ""
    stranger = through_provider(visit, team.url, "eve@example.org")
    expect(stranger.page.get_by_role("alert")).to_be_visible()
    stranger.expect_title("Log in")
    assert "weir." not in stored(stranger)
    # Another site cannot log the user in to an account of its choice.
    stranger.page.goto(f"{team.url}/?code=foreign&state=foreign")
    expect(stranger.page.get_by_role("alert")).to_contain_text("did not begin that login")


def test_after_a_logout_the_provider_asks_for_the_password_again(visit, team):
    for answer in ("Yes, sign me out", "No, stay signed in"):
        console = through_provider(visit, team.url, "ann@example.org")
        console.click("Log out")
        console.click(answer)
        console.click("Continue with 127.0.0.1")
        expect(console.page.locator("[name=password]")).to_be_visible()


def test_an_administrator_logs_in_from_a_trusted_network(visit, authority, tmp_path):
    networks = [{"network": "127.0.0.1/32", "user": "lab", "access": "read"}]
    node = Node(tmp_path, auth={"tokens": True, "trusted_networks": networks, "trusted_proxies": TRUSTED_PROXIES})
    try:
        node.start()
        with nginx(tmp_path / "nginx", [node.url], authority) as proxy:
            console = visit(proxy.url)
            console.follow("Log in")
            console.click("Use a token")
            console.check("optional-login")
            console.submit("Log in", {"Token": node.token()}, console.main)
            console.follow("Users")
            console.expect_title("Users")
            console.click("Log out")
            console.follow("Log in", "Continue without logging in", "Buckets")
            console.expect_title("Buckets")
            console.page.close()
    finally:
        node.stop()


def test_a_user_makes_and_revokes_its_own_keys_and_no_retry_makes_another(log_in, team):
    team.add("dora", "--read", "ais://home")
    console = log_in("dora", "keys")
    sent = console.lose_response(lambda request: request.method == "POST")
    console.click("Create key")
    console.submit("Create")
    expect(console.dialog.get_by_role("alert")).to_contain_text("may have taken effect")
    assert len(sent) == 1
    console.submit("Create")
    key = team.keys["dora"] = [console.dialog.get_by_label(label, exact=True).input_value() for label in ("Access key ID", "Secret key")]
    console.confirm("Close")
    expect(console.row("Revoke")).to_have_count(2)
    console.check("own-keys", "narrow")
    assert refusal(team.s3("dora").list_objects_v2, Bucket="home") is None
    console.click(f"Revoke key {key[0]}")
    console.confirm("Revoke")
    assert refusal(team.s3("dora").list_objects_v2, Bucket="home") == "InvalidAccessKeyId"


def test_a_user_with_one_prefix_lands_there_and_sees_only_its_controls(log_in, team):
    for name in ("ann/old/1", "ann/old/deep/2", "ann/notes.txt", "bob/diary.txt"):
        team.must("PUT", f"/s3/home/{name}", b"text")
    console = log_in("ann")
    console.expect_title("ann")
    console.expect_names(["notes.txt", "old/"])
    expect(console.page.get_by_role("navigation", name="Views").get_by_role("link")).to_have_text(["Buckets", "Jobs", "My keys"])
    expect(console.main.get_by_role("button")).to_have_text(["Upload"])
    expect(console.main.get_by_role("navigation", name="Bucket")).to_have_count(0)
    console.select("ann/old/")
    console.check("one-prefix", "narrow")
    console.click("Delete")
    console.confirm("Delete", {"Type “delete” to confirm": "delete"})
    console.expect_notice("Deletion done: 2 objects")
    console.expect_names(["notes.txt"])
    console.follow("ais://home")
    console.expect_title("ais://home")
    console.expect_names(["ais://home/ann/"])
    expect(console.main.get_by_role("button")).to_have_count(0)
    console.follow("Buckets")
    expect(console.row("ais://home/ann/")).to_contain_text("4 B")
    expect(console.main.get_by_role("button")).to_have_text(["Go to…"])
    console.click("Go to…")
    console.confirm("Go", {"Address": "ais://home/bob/"})
    console.expect_title("bob")
    console.expect_names(["ais://home/ann/"])
