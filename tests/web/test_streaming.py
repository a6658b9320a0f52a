"""The page of a VM that streams its image."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect

from blixard.model.image import ImageStreaming
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.images.held_back import hold_back_fill
from tests.support.web.accessibility import assert_accessible
from tests.support.web.browser import Visit
from tests.support.web.cluster import web_cluster

pytestmark = [pytest.mark.slow, pytest.mark.long]


def test_page_shows_the_progress_until_the_disk_is_local(browser: Browser, tmp_path: Path) -> None:
    image, flag = tmp_path / "image", tmp_path / "hold-back"
    image.write_bytes(os.urandom(2 << 20))
    flag.touch()
    with (
        web_cluster(filled=False, prelude=hold_back_fill(flag)) as cluster,
        Visit(browser, cluster.origin()) as visit,
    ):
        client = cluster.client
        client.upload_image(image, "debian", "13")
        spec = VmSpec(name="web", image="debian", image_streaming=ImageStreaming.ENABLED)
        client.create_vm(spec, power=Power.RUNNING, on_node="n3")
        client.wait_vm("web", [WaitCondition.RUNNING])
        page = visit.open("/vms/web", token=cluster.tokens["viewer"])
        progress = page.get_by_role("progressbar", name="debian:13 to n3")
        expect(progress).to_be_visible()
        expect(page.get_by_text(re.compile(r"KiB of 2(\.0)? MiB")).last).to_be_visible()
        assert_accessible(page)
        flag.unlink()
        client.cancel_image_transfer("debian", "13", node="n3")
        expect(progress).to_have_count(0)
