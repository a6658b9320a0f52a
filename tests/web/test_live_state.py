"""Operations that are in progress, and pages whose node goes down."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from blixard.model.operation import OperationState
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.web.accessibility import assert_accessible
from tests.support.web.browser import Visit, wait_loaded
from tests.support.web.cluster import WebCluster, web_cluster
from tests.support.web.dialogs import change, confirm, press

pytestmark = pytest.mark.long

# Migrations of fake guests stay in progress until they are cancelled.
HOLD_MIGRATIONS = """
from blixard.hypervisor.fake.migration import FakeMigration
from tests.web.equivalents.faults import send_until_aborted
FakeMigration._send_live = send_until_aborted
"""


@pytest.fixture(scope="module")
def held(forked_programs: None) -> Iterator[WebCluster]:
    """A cluster whose migrations never end, with the VMs ``app`` on n2 and ``db`` on n3."""
    with web_cluster(filled=False, prelude=HOLD_MIGRATIONS) as cluster:
        (disk := cluster.root / "disk.raw").write_bytes(b"disk".ljust(2**20))
        cluster.client.upload_image(disk, "debian", "13")
        for name, node in (("app", "n2"), ("db", "n3")):
            spec = VmSpec(name=name, image="debian:13", memory_mib=64)
            cluster.client.create_vm(spec, power=Power.RUNNING, on_node=node)
            cluster.client.wait_vm(name, [WaitCondition.RUNNING])
        yield cluster


def test_an_operation_is_followed_and_cancelled(browser: Browser, held: WebCluster) -> None:
    with Visit(browser, held.origin()) as visit:
        page = visit.open("/vms", token=held.tokens["operator"])
        wait_loaded(page)
        operation = held.client.migrate_vm("app", "n1")
        panel = page.get_by_role("region", name="Operations panel")
        panel.get_by_role("link", name="Migrate app").click()
        expect(page.locator("[aria-current=step]")).to_have_text("Transferring")
        assert_accessible(page)

        press(page, "Cancel: Migrate app")
        confirm(change(page, "operation.cancel"))
        expect(page.locator(".page-heading")).to_contain_text("Cancelled")
        assert held.client.operation(operation.id).state is OperationState.CANCELLED
        assert held.client.vm("app").node == "n2"


def test_pages_report_a_lost_node_and_catch_up(browser: Browser, held: WebCluster) -> None:
    with Visit(browser, held.origin("n3")) as on_n3, Visit(browser, held.origin("n1")) as on_n1:
        on_n3.allow(r"net::ERR_|WebSocket connection to .* failed|status of 503")
        on_n1.allow("status of 503")
        stale = on_n3.open("/vms", token=held.tokens["viewer"])
        live = on_n1.open("/", token=held.tokens["operator"])
        wait_loaded(stale)
        wait_loaded(live)

        held.kill("n3")
        banner = stale.locator(".banner")
        expect(banner).to_contain_text("The connection to n3 is lost")
        expect(banner.get_by_role("link")).to_have_text(["n1", "n2"])
        expect(stale.locator("tr[data-vm=app]")).to_contain_text("Running")
        assert_accessible(stale)
        expect(live.get_by_text("Node n3 has been unreachable")).to_be_visible()

        held.client.rename_vm("app", "renamed")
        held.start("n3")
        expect(banner).to_have_count(0)
        expect(stale.locator("tr[data-vm] .vm-name a")).to_have_text(["db", "renamed"])
        expect(live.get_by_text("Node n3 has been unreachable")).to_have_count(0)
