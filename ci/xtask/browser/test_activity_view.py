"""The view of the load by user, bucket and client, and of the daily totals."""

from playwright.sync_api import expect


def test_activity_shows_the_load_and_the_savings(log_in, team, origin):
    origin.make("saving", "a", 1 << 20)
    for _ in range(4):
        team.must("GET", "/s3/saving/a")
    console = log_in("root")
    console.page.get_by_role("link", name="Activity").click()
    console.expect_title("Activity")
    for card, text in ("Load by bucket", "iB/s"), ("Totals by bucket", "4 MiB"):
        expect(console.main.locator(".card").filter(has_text=card).get_by_role("row").filter(has_text="s3://saving")).to_contain_text(text)
    console.check("activity")
