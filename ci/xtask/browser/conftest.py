"""The browser that all tests share."""

import os
import shutil

import pytest
from playwright.sync_api import sync_playwright

# The browser shall speak to the node alone.
QUIET = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic", "--no-first-run"]
# No client library may ask the metadata service of a cloud for keys or a region.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"


@pytest.fixture(scope="module")
def browser():
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=QUIET)
        yield browser
        browser.close()
