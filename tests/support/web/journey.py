"""What a user does in the UI, for tests on both the fake cluster and the lab."""

from __future__ import annotations

import re

from playwright.sync_api import Frame, Page, expect

from tests.support.web.browser import Visit, navigate, wait_loaded
from tests.support.web.dialogs import change, confirm, fill, press

TAB_COUNT = 10


def sign_in_with_link(visit: Visit, link: str) -> Page:
    """Open a link that ``blixard ui`` has printed, at the visit's address of the node."""
    page = visit.open(link.strip().splitlines()[0].partition("#")[2])
    expect(page.get_by_role("heading", name="Overview", level=1)).to_be_visible()
    assert "code=" not in page.url
    return page


def create_vm(page: Page, name: str, image: str, host: str, description: str = "") -> None:
    """Create a small VM with the form, and wait on its page until it runs."""
    navigate(page, "/create-vm")
    fill(page, **{"spec.name": name, "spec.description": description, "spec.memory_mib": "0.125"})
    page.locator('[name="spec.image"]').select_option(image)
    page.locator('[name="on_node"]').select_option(host)
    expect(page.locator("[data-equivalent=ansible]")).to_contain_text(f"name: {name}")
    wait_loaded(page)
    page.locator("[data-confirm]").click()
    expect(page.get_by_role("heading", name=name, level=1)).to_be_visible()
    expect(page.locator(".page-heading")).to_contain_text("Running")


def open_console(page: Page, name: str) -> Frame:
    """Show a VM's serial console, and return its document once it accepts input."""
    navigate(page, f"/vms/{name}/console")
    frame = page.locator("iframe").element_handle().content_frame()
    assert frame is not None
    expect(frame.get_by_role("status")).to_have_text("Connected")
    return frame


def type_line(console: Frame, line: str) -> None:
    """Type a line into a serial console."""
    console.locator(".xterm-screen").click()
    console.page.keyboard.type(f"{line}\n")


def migrate(page: Page, target: str) -> None:
    """Migrate the VM whose page is shown, and wait until the migration has completed."""
    press(page, "Migrate")
    dialog = change(page, "vm.migrate")
    dialog.get_by_label("Target host").select_option(target)
    plan = dialog.get_by_role("group", name="Plan")
    expect(plan).to_contain_text(f"→ {target}")
    expect(plan).to_contain_text(re.compile(r"Data path(Native TLS|Tunnel\w)"))
    confirm(dialog)
    name = page.get_by_role("heading", level=1).inner_text()
    panel = page.get_by_role("region", name="Operations panel")
    expect(panel).to_contain_text(re.compile(f"Migrate {name}.*Completed"))
    expect(page.locator(".page-heading")).to_contain_text("Running")


def drain(page: Page, host: str, vm: str) -> None:
    """Drain a host whose plan names the VM, and wait until the host is drained."""
    navigate(page, f"/hosts/{host}")
    press(page, "Drain")
    dialog = change(page, "host.drain")
    fill(dialog, reason="new kernel")
    expect(dialog.get_by_role("table", name="Planned steps")).to_contain_text(vm)
    confirm(dialog)
    expect(page.get_by_text(f"{host} is drained")).to_be_visible()


def open_tabs(visit: Visit, route: str) -> list[Page]:
    """Open `TAB_COUNT` tabs, which get their token from a tab that is already signed in."""
    tabs = [visit.open_loaded(route) for _ in range(TAB_COUNT)]
    for tab in tabs:
        expect(tab.get_by_role("navigation", name="Main")).to_be_visible()
    return tabs


def allow_lost_connection(visit: Visit) -> None:
    """Accept the errors that Chromium itself logs for a server that does not answer."""
    visit.allow(r"net::ERR_|WebSocket connection to .* failed|status of 50[34] ")
