"""The serial console and the screen, with simulated guests."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from blixard.model.vm import Graphics, Power, VmSpec, WaitCondition
from tests.support.web.browser import navigate
from tests.support.web.cluster import WebCluster
from tests.support.web.sample_data import IMAGE, MARKUP
from tests.web.conftest import Ui

pytestmark = pytest.mark.slow

NAME = "own-console"


def test_consoles_follow_a_migration_and_a_restart(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    spec = VmSpec(name=NAME, image=IMAGE, memory_mib=64, graphics=Graphics.VNC)
    client.create_vm(spec, power=Power.RUNNING, on_node="n2")
    try:
        page = ui.open(f"/vms/{NAME}/console", user="operator")
        frame = page.frame_locator("iframe")
        status, rows = frame.get_by_role("status").first, frame.locator(".xterm-rows")

        def echo(text: str) -> None:
            expect(status).to_have_text("Connected")
            frame.locator(".xterm-screen").click()
            page.keyboard.insert_text(f"echo {text}")
            page.keyboard.press("Enter")
            expect(rows.get_by_text(text, exact=True)).to_be_visible()

        echo(MARKUP)
        assert rows.evaluate("() => window.injected") is None
        client.wait_operation(client.migrate_vm(NAME, "n3").id)
        echo("migrated")
        client.stop_vm(NAME)
        expect(status).to_have_text(f"{NAME} is stopped")
        client.start_vm(NAME)
        echo("restarted")

        page.keyboard.press("Control+]")
        expect(frame.get_by_role("button", name="Full screen")).to_be_focused()
        with page.expect_popup() as opened:
            frame.get_by_role("button", name="Open in a new window").click()
        window = opened.value
        expect(window.locator(".xterm-rows")).to_contain_text("restarted")
        expect(window.get_by_role("status")).to_have_text("Connected")
        expect(status).to_have_text("Read-only")
        frame.get_by_role("button", name="Take over").click()
        expect(window.get_by_text("took over the console")).to_be_visible()
        echo("taken")
        expect(window.locator(".xterm-rows")).to_contain_text("taken")
        window.close()

        navigate(page, f"/vms/{NAME}/screen")
        canvas = frame.get_by_role("application", name=f"Screen of {NAME}")
        first = canvas.element_handle()
        client.wait_operation(client.migrate_vm(NAME, "n1").id)
        first.wait_for_element_state("hidden")
        expect(canvas).to_be_visible()
        expect(status).to_have_text("Connected")
    finally:
        client.delete_vm(NAME, force=True)
        client.wait_vm(NAME, [WaitCondition.ABSENT])
