"""The live page in a real browser: on a desktop, on a phone and in the dark, in health and with a problem."""

import json
import os
import pathlib
import signal
import subprocess
import urllib.request

import pytest
from harness.ports import free_port
from playwright.sync_api import expect

WEIR = os.environ["WEIR_BIN"]
SHOTS = pathlib.Path(os.environ["WEIR_SHOTS"])
PHONE, DESKTOP = {"width": 360, "height": 740}, {"width": 1280, "height": 900}
WAIT_MS = 60_000


class Cluster:
    def __init__(self, directory):
        port = free_port(9)
        self.url = f"http://127.0.0.1:{port}"
        command = [WEIR, "playground", "--dir", directory, "--port", str(port), "--shards", "1", "--gateways", "1", "--targets", "2"]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stdin=subprocess.DEVNULL, text=True)
        for line in self.process.stdout:
            if "Ctrl-C" in line:
                return
        raise AssertionError("the playground ended")

    def weir(self, *arguments):
        environment = {**os.environ, "WEIR_ENDPOINT": self.url}
        return subprocess.run([WEIR, *arguments], env=environment, check=True, capture_output=True, text=True).stdout

    def state(self):
        request = urllib.request.Request(f"{self.url}/metrics/live", headers={"Accept": "application/json"})
        return json.load(urllib.request.urlopen(request))

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        self.process.wait(60)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("playground"))
    yield cluster
    cluster.stop()


def opened(browser, cluster, size, colours):
    """The page, which must report no error and load nothing from elsewhere."""
    page = browser.new_page(viewport=size, color_scheme=colours)
    page.faults = []
    page.on("console", lambda message: page.faults.append(message.text) if message.type == "error" else None)
    page.on("pageerror", lambda error: page.faults.append(str(error)))
    page.on("request", lambda request: None if request.url.startswith(cluster.url) else page.faults.append(request.url))
    page.goto(f"{cluster.url}/metrics/live")
    expect(page.locator("#disks tbody tr")).to_have_count(4, timeout=WAIT_MS)
    return page


def checked(page, name):
    SHOTS.mkdir(parents=True, exist_ok=True)
    page.screenshot(path=SHOTS / f"{name}.png", full_page=True)
    assert page.faults == []
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), "the page is wider than the screen"
    # Contrast of all texts by WCAG 2.1: 4.5 and more can be read by people with poor sight.
    weak = page.evaluate("""() => {
        const light = colour => {
            const parts = colour.match(/[\\d.]+/g).slice(0, 3).map(c => c / 255)
                .map(c => c <= 0.03928 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4);
            return 0.2126 * parts[0] + 0.7152 * parts[1] + 0.0722 * parts[2];
        };
        const behind = element => {
            for (; element; element = element.parentElement) {
                const colour = getComputedStyle(element).backgroundColor;
                if (!/, 0\\)$/.test(colour)) return colour;
            }
            return 'rgb(255, 255, 255)';
        };
        return [...document.querySelectorAll('body *')]
            .filter(e => e.offsetParent && [...e.childNodes].some(n => n.nodeType === 3 && n.data.trim()))
            .map(e => [light(getComputedStyle(e).color), light(behind(e)), e.textContent])
            .map(([a, b, text]) => [(Math.max(a, b) + 0.05) / (Math.min(a, b) + 0.05), text])
            .filter(([contrast]) => contrast < 4.5);
    }""")
    assert weak == []


def work_until_drawn(page, charts, work):
    """A step of the history has ten seconds, and needs work in it."""
    drawn = "at => [...document.querySelectorAll(at + ' svg')].every(svg => svg.querySelector('path.get').getAttribute('d'))"
    for _ in range(120):
        if page.evaluate(drawn, charts):
            return
        work()
        page.wait_for_timeout(500)
    raise AssertionError(f"a chart of {charts} stays empty")


def test_a_cluster_under_load(browser, cluster):
    cluster.weir("create", "ais://load")
    page = opened(browser, cluster, DESKTOP, "light")
    expect(page.locator("#state")).to_have_text("all well")
    expect(page.locator("#remote")).to_be_hidden()
    work_until_drawn(page, "#charts", lambda: cluster.weir(
        "load", "mixed", "--endpoint", cluster.url, "--bucket", "load", "--size", "64KiB", "--names", "50",
        "--prefill", "--duration", "5s", "--connections", "4"))
    assert sum(cluster.state()["history"]["gets"]) > 0
    # The values under the pointer.
    box = page.locator("svg").first.bounding_box()
    page.mouse.move(box["x"] + 10, box["y"] + 10)
    assert "ago" in page.locator(".axis").first.inner_text()
    page.mouse.move(0, 0)
    checked(page, "desktop-light")
    checked(opened(browser, cluster, DESKTOP, "dark"), "desktop-dark")
    checked(opened(browser, cluster, PHONE, "light"), "phone-light")


def test_the_cache_of_a_remote_bucket(browser, cluster):
    def read():
        request = urllib.request.Request(f"{cluster.url}/s3/sample/shard-000.bin", headers={"Range": "bytes=0-999"})
        assert len(urllib.request.urlopen(request).read()) == 1000

    read()
    page = opened(browser, cluster, DESKTOP, "light")
    work_until_drawn(page, "#cache-charts", read)
    expect(page.locator("#cache tbody tr")).to_contain_text("s3://sample")
    checked(page, "desktop-cache")
    checked(opened(browser, cluster, PHONE, "dark"), "phone-dark-cache")


def test_a_problem_and_its_remedy(browser, cluster):
    page = opened(browser, cluster, PHONE, "dark")
    disk = cluster.state()["disks"][0]
    cluster.weir("mountpath", "disable", "--no-resilver", disk["path"], "--node", disk["node"])
    page.wait_for_selector("#problems li", timeout=WAIT_MS)
    problem = page.inner_text("#problems li")
    assert disk["path"] in problem and f"weir mountpath enable {disk['path']} --node {disk['node']}" in problem
    assert page.inner_text("#state") == "1 warning" and page.title().startswith("(1)")
    checked(page, "phone-dark-problem")
    # The remedy works as it is shown.
    cluster.weir(*page.inner_text("#problems li code").split()[1:])
    expect(page.locator("#state")).to_have_text("all well", timeout=WAIT_MS)
