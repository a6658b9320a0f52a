"""The shell, the overview and the parts that all screens share."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.web.accessibility import assert_accessible
from tests.support.web.browser import PHONE, Visit, navigate, wait_loaded
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import change, choose, confirm, press, row

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def visit(browser: Browser, cluster: WebCluster) -> Iterator[Visit]:
    with Visit(browser, cluster.origin()) as started:
        yield started


@pytest.fixture(scope="module")
def page(visit: Visit, cluster: WebCluster) -> Page:
    """One tab for all tests, because loading the page is their largest cost."""
    opened = visit.open(token=cluster.tokens["admin"])
    wait_loaded(opened)
    return opened


def test_the_overview_follows_the_cluster(page: Page, cluster: WebCluster) -> None:
    navigate(page, "/")
    cluster.client.cordon_node("n3", reason="new fans")
    try:
        finding = page.get_by_role("listitem").filter(has_text="Node n3 is cordoned, and accepts")
        expect(finding).to_contain_text("New fans")
        expect(row(page, "Hosts", "n3")).to_contain_text("Cordoned")
    finally:
        cluster.client.uncordon_node("n3")
    expect(finding).to_have_count(0)
    expect(page.get_by_role("meter", name="Memory of n1")).to_be_visible()


def test_search_and_menus_work_by_keyboard(page: Page) -> None:
    navigate(page, "/operations")
    page.keyboard.press("/")
    page.keyboard.type("web")
    results = page.get_by_role("listbox", name="Results")
    expect(results.get_by_role("option").first).to_contain_text("web-1")
    assert_accessible(page)
    page.keyboard.press("ArrowDown")
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("web-2")
    expect(page.locator("main")).to_be_focused()

    theme = page.get_by_role("button", name="Theme")
    theme.press("Enter")
    expect(page.get_by_role("menuitemradio", checked=True)).to_be_focused()
    page.keyboard.press("End")
    page.keyboard.press("Enter")
    expect(page.locator("html")).to_have_attribute("data-theme", "dark")
    expect(theme).to_be_focused()


def test_a_change_whose_reply_was_lost_is_applied_once(
    page: Page, visit: Visit, cluster: WebCluster
) -> None:
    request_ids = []

    def lose_reply(route: Route) -> None:
        request_ids.append(route.request.headers["blixard-request-id"])
        route.fetch()
        route.abort()

    def restarts() -> int:
        events = cluster.client.vm_events("web-3")
        return sum(event.method == "VmService/RestartVm" for event in events)

    before = restarts()
    visit.allow("net::ERR_FAILED")
    navigate(page, "/vms")
    choose(page, "Actions for web-3", "Restart")
    dialog = change(page, "vm.restart")
    page.route("**/RestartVm", lose_reply)
    dialog.locator("[data-confirm]").click()
    expect(dialog).to_contain_text("The result is unknown")
    page.unroute("**/RestartVm")
    confirm(dialog)

    assert len(request_ids) > 1
    assert len(set(request_ids)) == 1
    assert restarts() == before + 1
    expect(page.get_by_role("button", name="Actions for web-3")).to_be_focused()


def test_the_navigation_is_a_drawer_on_a_phone(page: Page) -> None:
    navigate(page, "/")
    wide = page.viewport_size
    assert wide is not None
    page.set_viewport_size(PHONE)
    expect(page.get_by_role("navigation", name="Main")).to_be_hidden()
    press(page, "Navigation")
    page.get_by_role("dialog").get_by_role("link", name="Virtual machines").click()
    expect(page.locator("h1")).to_have_text("Virtual machines")
    expect(page.get_by_role("dialog")).to_have_count(0)
    page.set_viewport_size(wide)


@pytest.mark.parametrize(
    ("module", "expression", "expected"),
    [
        ("lib/format", "[0, 1023.6, 1536].map(m.bytes)", ["0 B", "1 KiB", "1.5 KiB"]),
        ("lib/format", "[0.08, 59.6, 3725].map(m.duration)", ["80 ms", "1 min", "1 h 2 min"]),
        ("lib/format", "['shut_down', 'ListVms'].map(m.words)", ["Shut down", "List VMs"]),
        (
            "lib/diff",
            r"m.diffLines('a\nb\nc\n', 'a\nx\nc\nd').map((line) => line.kind[0] + line.text)",
            ["sa", "rb", "ax", "sc", "ad"],
        ),
        (
            "screens/vms/query",
            """m.replaceTerm('label:a="b c" state:paused', ['state'], 'state:running')""",
            "'label:a=b c' state:running",
        ),
        ("app/router", "m.href('vms', 'a/b', {q: 'node:n1', sort: ''})", "#/vms/a%2Fb?q=node:n1"),
        ("app/router", "m.matchPath('/vms/:name/:tab?', '/vms/a%2Fb')", {"name": "a/b"}),
        ("app/router", "m.matchPath('/vms/:name', '/vms/%')", None),
    ],
)
def test_pure_functions(page: Page, module: str, expression: str, expected: object) -> None:
    script = f"async (url) => {{ const m = await import(url); return {expression}; }}"
    assert page.evaluate(script, f"/ui/{module}.js") == expected


def test_the_store_follows_names_that_move_between_vms(page: Page) -> None:
    steps = [
        {"vms": [{"uuid": "1", "name": "a"}, {"uuid": "2", "name": "b"}]},
        {"vms": [{"uuid": "1", "name": "b"}, {"uuid": "2", "name": "a"}]},
        {"vms": [{"uuid": "3", "name": "a"}], "gone": ["2"]},
        {"vms": [{"uuid": "1", "name": "c"}]},
        {"vms": [{"uuid": "4", "name": "d"}], "reset": True},
    ]
    states = page.evaluate(
        """async (steps) => {
          const { applyMessage, EMPTY } = await import("/ui/store/updates.js");
          const none = { nodes: [], operations: [], images: [], volumes: [], changed: [] };
          let state = EMPTY;
          return steps.map(({ gone = [], ...step }) => {
            state = applyMessage(state, { ...none, ...step, removed: { ...none, vms: gone } });
            return [...state.vms].map(([name, vm]) => name + vm.uuid).sort().join(" ");
          });
        }""",
        steps,
    )
    assert states == ["a1 b2", "a2 b1", "a3 b1", "a3 c1", "d4"]
