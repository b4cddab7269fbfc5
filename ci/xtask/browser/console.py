"""The console as a user sees it: controls by their roles and names."""

import functools
import os
import pathlib
import re
import urllib.parse

from harness.data import SHORT
from playwright.sync_api import expect

WAIT_MS = 60_000
LOOKS = {"light": (1280, 800, "light"), "dark": (1280, 800, "dark"), "narrow": (360, 740, "light")}
# A notice goes away by itself, so a slow test needs a record of it.
RECORD_NOTICES = """window.notices = [];
new MutationObserver(changes => changes.filter(change => change.target.matches?.('.notices'))
    .forEach(change => change.addedNodes.forEach(notice => notices.push(notice.textContent))))
    .observe(document, {childList: true, subtree: true})"""
expect.set_options(timeout=WAIT_MS)


@functools.cache
def axe():
    return (pathlib.Path(os.environ["NODE_PATH"]) / "axe-core" / "axe.min.js").read_text()


class Console:
    """One tab. `faults` has the errors of its scripts, and its requests to other sites."""

    def __init__(self, browser, url):
        parts = urllib.parse.urlsplit(url)
        self.url, self.faults, self.requests = f"{parts.scheme}://{parts.netloc}", [], []
        self.page = browser.new_context(ignore_https_errors=True, locale="en-GB").new_page()
        self.page.set_default_timeout(WAIT_MS)
        self.page.add_init_script(RECORD_NOTICES)
        self.page.on("pageerror", lambda error: self._fault(str(error)))
        # The browser also reports each refused request, and the console expects some.
        self.expected = "status of 4"
        self.page.on("console", lambda said: said.type == "error" and not re.search(self.expected, said.text) and self._fault(said.text))
        self.page.on("request", self._note)
        self.allowed = (self.url, f"blob:{self.url}", "data:")
        self.main, self.dialog = self.page.get_by_role("main"), self.page.get_by_role("dialog")
        self._look("light")
        self.page.goto(url)

    def _fault(self, text):
        if self.page.url.startswith(self.url):
            self.faults.append(text)

    def _note(self, request):
        self.requests.append(urllib.parse.urlsplit(request.url).path)
        # A proxy logs URLs. Only links to objects, and the link of `weir presign` to the overview, may have a credential.
        is_link = request.method == "GET" and self.requests[-1].startswith(("/s3/", "/v1/objects/", "/metrics/live"))
        if not request.url.startswith(self.allowed) or "X-Amz-" in request.url and not is_link:
            self._fault(request.url)

    def _look(self, look):
        width, height, colours = LOOKS[look]
        self.page.set_viewport_size({"width": width, "height": height})
        self.page.emulate_media(color_scheme=colours)

    def lose_response(self, fits):
        """The first request that `fits` takes effect, but the page gets a proxy's 502. Returns the list of such requests."""
        self.expected, seen = f"{self.expected}|status of 502", []

        def handle(route):
            if fits(route.request):
                seen.append(route.request)
                if len(seen) == 1:
                    assert route.fetch().ok
                    return route.fulfill(status=502)
            return route.fallback()

        self.page.route("**", handle)
        return seen

    def log_in(self, key, secret):
        self.submit("Log in", {"Access key ID": key, "Secret key": secret}, self.main)
        expect(self.button("Log out")).to_be_visible()

    def button(self, name, within=None):
        return (within or self.page).get_by_role("button", name=name, exact=True)

    def click(self, name, within=None):
        self.idle(name, within).click()

    def idle(self, name, within=None):
        """A button that takes input. It ignores input until its last action has ended, which is a frame after its dialog closes."""
        button = self.button(name, within)
        expect(button).not_to_have_attribute("aria-busy", "true")
        return button

    def follow(self, *names):
        for name in names:
            self.page.get_by_role("link", name=name, exact=True).first.click()

    def fill(self, fields, within):
        for label, value in fields.items():
            control = within.get_by_label(label, exact=True).or_(within.get_by_role("combobox", name=label, exact=True))
            if isinstance(value, bool):
                control.set_checked(value)
            elif isinstance(value, list):
                control.set_input_files(value)
            elif control.evaluate("control => control.tagName") == "SELECT":
                control.select_option(label=value)
            else:
                control.fill(value)

    def submit(self, verb, fields=None, within=None):
        self.fill(fields or {}, within or self.dialog)
        self.click(verb, within or self.dialog)

    def confirm(self, verb, fields=None):
        """Submits the dialog, which must then close."""
        self.submit(verb, fields)
        expect(self.dialog).to_have_count(0)

    def select(self, *names):
        for name in names:
            self.page.get_by_label(f"Select {name}", exact=True).check()

    def row(self, text):
        return self.main.get_by_role("row").filter(has_text=text)

    def entry(self, name):
        """The row of a listing that has this name."""
        return self.main.get_by_role("row").filter(has=self.page.get_by_role("link", name=name, exact=True))

    def expect_title(self, text):
        expect(self.page.get_by_role("heading", level=1)).to_have_text(text)

    def expect_names(self, names):
        expect(self.main.locator("a.entry")).to_have_text(names)

    def expect_notice(self, text):
        """Waits until a notice has appeared since the last call. Dismisses all notices, which may cover a control."""
        self.page.evaluate("""async ([text, waitMs]) => {
            for (const end = performance.now() + waitMs; !notices.some(notice => notice.includes(text)); ) {
                if (performance.now() > end) throw new Error(`expected ${text} among ${notices}`);
                await new Promise(requestAnimationFrame);
            }
            notices.length = 0;
            document.querySelectorAll('.notice:not(.busy) button').forEach(button => button.click());
        }""", [text, WAIT_MS])

    def download(self, name, within=None):
        with self.page.expect_download() as download:
            (within or self.page).get_by_role("button", name=name).click()
        return download.value.path().read_bytes()

    def check(self, screen, look="light"):
        """Takes pictures of a screen, and lets axe-core judge it. The short form takes only the given look."""
        shots = pathlib.Path(os.environ["WEIR_SHOTS"])
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(axe())
        for each in [look] if SHORT else LOOKS:
            self._look(each)
            self.page.screenshot(path=shots / f"{screen}-{each}.png", full_page=self.dialog.count() == 0)
            assert self.page.evaluate("document.documentElement.scrollWidth <= innerWidth"), f"{screen} is too wide in {each}"
            found = self.page.evaluate("axe.run({resultTypes: ['violations'], preload: false}).then(result => result.violations)")
            findings = [(rule["id"], node["html"], node["failureSummary"]) for rule in found for node in rule["nodes"]]
            assert not findings, f"{screen} in {each}: {findings}"
        self._look("light")
