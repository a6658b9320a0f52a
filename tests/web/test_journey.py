"""The main path through the UI on the fake cluster. tests/system/lab/test_web_ui.py has guests."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import expect

from blixard.model.vm import WaitCondition
from tests.support.web import journey, sample_data
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import row
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow


@pytest.fixture
def name(cluster: WebCluster) -> Iterator[str]:
    yield "journey"
    cluster.client.delete_vm("journey", force=True)
    cluster.client.wait_vm("journey", [WaitCondition.ABSENT])


@pytest.mark.smoke
def test_user_signs_in_creates_a_vm_and_migrates_it(ui: Ui, cluster: WebCluster, name: str) -> None:
    page = journey.sign_in_with_link(ui.visit(), cluster.client.create_sign_in_link().url)
    journey.create_vm(page, name, sample_data.IMAGE, "n2")
    journey.migrate(page, "n3")
    assert cluster.client.vm(name).node == "n3"


def test_ten_tabs_stay_current(ui: Ui, cluster: WebCluster) -> None:
    """A browser opens six connections to a server, so no tab may keep one occupied."""
    ui.open("/images")
    tabs = journey.open_tabs(ui.visits[0], "/images")
    cluster.client.upload_image(cluster.root / "debian-12.img", "tabs", "1")
    for tab in tabs:
        expect(row(tab, "Images", "tabs:1")).to_be_visible()
    cluster.client.delete_image("tabs", "1")
