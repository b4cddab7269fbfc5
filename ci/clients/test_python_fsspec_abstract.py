"""fsspec's own tests for file systems."""

import uuid

import fsspec
import pytest
from fsspec.tests import abstract


class TestWeir(abstract.AbstractFixtures, abstract.AbstractCopyTests, abstract.AbstractGetTests, abstract.AbstractPutTests,
               abstract.AbstractOpenTests, abstract.AbstractPipeTests):
    @pytest.fixture(scope="class")
    @classmethod
    def fs(cls, node):
        fs = fsspec.filesystem("weir", endpoint=node.url)
        fs.client.create_bucket("ais://abstract")
        return fs

    @pytest.fixture
    def fs_path(self):
        return f"ais/abstract/{uuid.uuid4()}"

    @pytest.fixture
    def supports_empty_directories(self):
        return False
