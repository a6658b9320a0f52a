"""One session in Chromium on three lab hosts with a real guest, from sign-in to a power loss.

The tests build on each other, in the order of this file. WEB_UI_LAB names a running lab to use.
"""

from __future__ import annotations

import os
import random
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from blixard.model.cluster import Role
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.support.web import journey
from tests.support.web.accessibility import accessibility_findings, assert_accessible
from tests.support.web.browser import THEMES, Visit, chromium, navigate
from tests.support.web.dialogs import change, choose, confirm, press, row
from tests.support.web.sample_data import MARKUP
from tests.support.web.screens import routes
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

IMAGE_FILE = ROOT / ".cache/guest/tiny-debian.qcow2"
VM = "web1"
BOOT_TIMEOUT_MS = 300_000
SLOW_LINK = "tbf rate 2mbit burst 32kb latency 50ms"


@pytest.fixture(scope="module")
def env() -> Iterator[LabEnvironment]:
    with lab_environment("web-ui", os.environ.get("WEB_UI_LAB", "")) as created:
        yield created


@pytest.fixture(scope="module")
def browser(env: LabEnvironment) -> Iterator[Browser]:
    with chromium([host.address for host in env.hosts.values()]) as started:
        yield started


def visit_of(browser: Browser, env: LabEnvironment, node: str) -> Visit:
    origins = {name: f"https://{host.address}:8001" for name, host in env.hosts.items()}
    return Visit(browser, origins[node], other_origins=list(origins.values()))


@pytest.fixture(scope="module")
def visit(browser: Browser, env: LabEnvironment) -> Iterator[Visit]:
    with visit_of(browser, env, "node1") as started:
        yield started


@pytest.fixture(scope="module")
def page(env: LabEnvironment, visit: Visit) -> Page:
    return journey.sign_in_with_link(visit, env.first.run("blixard", "ui", "--role", "admin"))


@pytest.fixture(autouse=True)
def no_browser_errors(visit: Visit) -> Iterator[None]:
    yield
    visit.check()


@contextmanager
def slow_uplinks(env: LabEnvironment) -> Iterator[None]:
    for host in env.hosts.values():
        host.run("tc", "qdisc", "replace", "dev", "host0", "root", *SLOW_LINK.split())
    try:
        yield
    finally:
        for host in env.hosts.values():
            host.run("tc", "qdisc", "delete", "dev", "host0", "root")


def test_image_is_uploaded_and_a_vm_is_created_from_it(page: Page, env: LabEnvironment) -> None:
    navigate(page, "/images")
    press(page, "Upload image")
    dialog = change(page, "image.upload")
    dialog.get_by_label("File").set_input_files(IMAGE_FILE)
    dialog.get_by_label("Name").fill("tiny-debian")
    dialog.get_by_label("Version").fill("1")
    confirm(dialog)

    journey.create_vm(page, VM, "tiny-debian:1", "node2", description=MARKUP)
    assert env.client().vm(VM).node == "node2"
    expect(page.get_by_text(MARKUP).first).to_be_visible()
    assert page.evaluate("window.injected") is None


def test_console_keeps_its_shell_through_a_live_migration(page: Page, env: LabEnvironment) -> None:
    console = journey.open_console(page, VM)
    screen = console.locator(".xterm-rows")
    expect(screen).to_contain_text(":/#", timeout=BOOT_TIMEOUT_MS)
    journey.type_line(console, "n=$((6 * 7)); echo before-$n")
    expect(screen).to_contain_text("before-42")
    assert_accessible(console)

    journey.migrate(page, "node3")
    assert env.client().vm(VM).node == "node3"
    expect(console.get_by_role("status")).to_have_text("Connected")
    journey.type_line(console, "echo after-$n")
    expect(screen).to_contain_text("after-42")


def test_host_is_drained_and_uncordoned(page: Page, env: LabEnvironment) -> None:
    journey.drain(page, "node3", VM)
    assert env.client().vm(VM).node != "node3"

    press(page, "Uncordon")
    confirm(change(page, "host.uncordon"))
    # The drain may have chosen node1, which loses its power in the last test.
    env.migrate(env.client().vm(VM), "node3")
    navigate(page, "/hosts/node3/vms")
    expect(row(page, "VMs on node3", VM)).to_contain_text("Running")


def test_ten_tabs_stay_current(page: Page, visit: Visit, env: LabEnvironment) -> None:
    tabs = journey.open_tabs(visit, "/hosts")
    env.client().cordon_node("node3")
    for tab in tabs:
        expect(row(tab, "Hosts", "node3")).to_contain_text("Cordoned")
        tab.close()
    env.client().uncordon_node("node3")


def test_transfers_show_which_host_sends_an_image(
    page: Page, env: LabEnvironment, tmp_path: Path
) -> None:
    (tmp_path / "large.img").write_bytes(random.randbytes(24 << 20))
    env.client("node1").upload_image(tmp_path / "large.img", "large", "1")
    env.client().replicate_image("large", "1", 2)
    wait_until(lambda: len(env.client().image("large").holders) == 2, "the image has two replicas")
    (receiver,) = set(env.hosts) - set(env.client().image("large").holders)
    navigate(page, "/images/large/1")
    choose(page, "Actions", "Replicas and pins")
    page.get_by_label("All hosts").check()
    with slow_uplinks(env):
        confirm(change(page, "image.placement"))
        expect(page.get_by_role("img", name=re.compile(f"sends .* to {receiver}"))).to_be_visible()
        expect(page.get_by_role("progressbar", name=f"large:1 to {receiver}")).to_be_visible()
        assert_accessible(page)
    expect(row(page, "Replicas", receiver)).to_contain_text("Stored")


def test_no_screen_has_a_serious_accessibility_finding(page: Page, env: LabEnvironment) -> None:
    names = {"db-1": VM, "web-1": VM, "desktop": VM, "n1": "node3", "debian/13": "tiny-debian/1"}
    findings = []
    for sample_route in routes(env.client()):
        route = re.sub("|".join(names), lambda match: names[match[0]], sample_route)
        navigate(page, route)
        for theme in THEMES:
            page.emulate_media(color_scheme=theme)
            findings += [f"{route} ({theme}): {text}" for text in accessibility_findings(page)]
    assert not findings, "\n".join(findings)


def test_viewer_and_tenant_are_limited_and_a_revoked_token_is_signed_out(
    browser: Browser, env: LabEnvironment
) -> None:
    client = env.client()
    with visit_of(browser, env, "node2") as tenant:
        token = client.create_token("acme", Role.OPERATOR, tenants=["acme"])
        page = tenant.open_loaded(f"/vms/{VM}", token=token)
        expect(page.get_by_role("main")).to_contain_text("it belongs to another tenant")
        expect(page.get_by_role("link", name="Audit log")).to_have_count(0)

    with visit_of(browser, env, "node2") as viewer:
        token = client.create_token("viewer", Role.VIEWER)
        page = viewer.open_loaded(f"/vms/{VM}", token=token)
        expect(page.locator(".page-heading")).to_contain_text("Running")
        expect(page.get_by_role("button", name="Migrate")).to_have_count(0)
        viewer.check()

        viewer.allow("status of 401 ")
        client.revoke_token(token.split("_")[1])
        expect(page.get_by_text("Sign in again")).to_be_visible()


def test_user_continues_on_another_node_when_the_serving_host_loses_power(
    page: Page, visit: Visit, env: LabEnvironment
) -> None:
    navigate(page, "/hosts")
    journey.allow_lost_connection(visit)
    env.lab("kill", "node1")
    banner = page.get_by_role("status").filter(has_text="The connection to node1 is lost")
    banner.get_by_role("link", name="node2").click()

    page.get_by_label("API token").fill(env.environment["BLIXARD_TOKEN"])
    page.keyboard.press("Enter")
    expect(row(page, "Hosts", "node1")).to_contain_text("Unreachable")
    console = journey.open_console(page, VM)
    journey.type_line(console, "echo still-$n")
    expect(console.locator(".xterm-rows")).to_contain_text("still-42")
