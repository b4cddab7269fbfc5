"""Adds the state of the rig to the report of a test that has failed, because the rig ends with the run."""

import pytest


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed:
        report.sections.append(("the rig", item.module.state()))
    return report
