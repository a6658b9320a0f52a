"""The overview's problems, and the advice on the pages of VMs and hosts, while hosts fail."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import expect

from blixard.model.pool import PoolSpec
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.remedies import FAST_FAILURE_DETECTION
from tests.support.waiting import wait_until
from tests.support.web import journey
from tests.support.web.accessibility import assert_accessible
from tests.support.web.browser import navigate
from tests.support.web.cluster import WebCluster, web_cluster
from tests.support.web.dialogs import change, confirm, press
from tests.web.conftest import Ui

pytestmark = pytest.mark.long


@pytest.fixture
def cluster() -> Iterator[WebCluster]:
    with web_cluster(filled=False, prelude=FAST_FAILURE_DETECTION) as started:
        client, root = started.client, started.root
        (root / "disk.img").write_bytes(b"x" * 65536)
        client.upload_image(root / "disk.img", "tiny", "1")
        (root / "nas").mkdir()
        client.set_pool(PoolSpec(name="nas", path=f"{root}/nas", shared=True, plain_directory=True))
        client.set_pool(PoolSpec(name="broken", path=f"{root}/missing"))
        wait_until(lambda: not any(node.problem for node in client.pool("nas").nodes))
        spec = VmSpec(name="pooled", image="tiny:1", memory_mib=64, pool="nas")
        client.create_vm(spec, power=Power.RUNNING, on_node="n3")
        client.wait_vm("pooled", [WaitCondition.RUNNING])
        client.drain_node("n2")
        yield started


def test_the_advice_follows_the_loss_of_hosts(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open("/hosts/n2")
    expect(page.get_by_text("you can shut the host down")).to_be_visible()
    cluster.kill("n3")
    expect(page.get_by_text("loses its quorum if you shut this host down")).to_be_visible()
    expect(page.get_by_text("Wait for n3 to return")).to_be_visible()

    navigate(page, "/")
    expect(page.get_by_text("blixard vm recover pooled", exact=True)).to_be_visible()
    expect(page.get_by_text("Pool broken is unavailable on n1, n2")).to_be_visible()
    for problem in cluster.client.problems().problems:
        expect(page.get_by_role("link", name=f"View: {problem.summary}")).to_be_visible()
    assert_accessible(page)
    size_mib = cluster.client.pool("nas").nodes[0].size_mib
    size = page.evaluate("async (size) => (await import('./lib/format.js')).mib(size)", size_mib)
    expect(page.get_by_role("link", name="Pool storage")).to_contain_text(f"of {size}")
    press(page, "Fail over: VM pooled")
    expect(page.get_by_label("I have made sure")).not_to_be_checked()
    press(page, "Cancel")

    page.get_by_role("link", name="View: VM pooled").click()
    expect(page.get_by_text("The VM is on a shared pool")).to_be_visible()
    expect(page.get_by_text("restore a backup")).to_have_count(0)
    press(page, "Fail over")
    dialog = change(page, "vm.failover")
    dialog.get_by_label("I have made sure").check()
    expect(dialog).to_contain_text("None: the disks are on a shared pool")
    confirm(dialog)
    assert cluster.client.vm("pooled").node == "n1"

    navigate(page, "/")
    journey.allow_lost_connection(ui.visits[0])
    cluster.kill("n2")
    page.reload()
    expect(page.get_by_text("Node n1 has no leader, and accepts no changes")).to_be_visible()
