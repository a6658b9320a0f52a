"""Forms parse typed values as the command and the modules do, or refuse them."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from blixard.model.vm import VmSpec, WaitCondition
from tests.collection.test_value_formats import SIZES, Rejected
from tests.support.programs.daemon import ROOT
from tests.support.web.browser import navigate
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import change, confirm, fill, press, row
from tests.support.web.sample_data import IMAGE
from tests.web.conftest import Ui
from tests.web.equivalents.case import run_commands

WEB = ROOT / "blixard/web"


def test_no_field_lets_the_browser_drop_characters() -> None:
    sources = [*WEB.glob("screens/**/*.js"), *WEB.glob("components/**/*.js")]
    assert sources and [path for path in sources if 'type="number"' in path.read_text()] == []


@pytest.mark.slow
def test_the_parsers_agree_with_the_command(ui: Ui) -> None:
    page = ui.browser.new_page()
    source = (WEB / "lib/parse.js").read_text()
    module = page.evaluate_handle(
        "source => import(`data:text/javascript,${encodeURIComponent(source)}`)", source
    )
    for text, expected in SIZES.items():
        parsed = module.evaluate("(module, text) => module.parseSize(text, 1)", text)
        if isinstance(expected, Rejected):
            assert expected in parsed["error"]
        else:
            assert parsed == {"value": expected}
    for text, pairs in {
        " a = b , c=d": {"a": "b", "c": "d"},
        "a=b c=d e": {"a": "b", "c": "d e"},
        "a": None,
        "a=b,a=c": None,
    }.items():
        assert module.evaluate("(module, text) => module.parseInlinePairs(text)", text) == pairs


@pytest.mark.long
@pytest.mark.slow
def test_the_vm_form_refuses_a_comma_and_trims_labels(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    client.create_vm(VmSpec(name="typed", image=IMAGE, memory_mib=64))
    try:
        page = ui.open("/edit-vm/typed")
        fill(page, **{"spec.labels": "env = prod ", "spec.memory_mib": "128M"})
        page.get_by_label("Description").press_sequentially("two words ")
        for label, wrong, right in (("Root disk", "4,5G", "1.5G"), ("vCPUs", "1,0", "1")):
            field = page.get_by_label(label, exact=True)
            field.clear()
            field.press_sequentially(wrong)
            expect(field).to_have_value(wrong)
            expect(field).to_have_accessible_description(re.compile("The comma could be"))
            expect(page.locator("[data-confirm]")).to_be_disabled()
            field.fill(right)
        page.locator("[data-confirm]").click()
        expect(page).to_have_url(re.compile("#/vms/typed$"))
        spec = client.vm("typed").spec
        assert (spec.disk_mib, spec.memory_mib, spec.vcpus) == (1536, 128, 1)
        assert (spec.labels, spec.description) == ({"env": "prod"}, "two words")
    finally:
        client.delete_vm("typed", force=True)
        client.wait_vm("typed", [WaitCondition.ABSENT])


@pytest.mark.long
@pytest.mark.slow
def test_dialogs_trim_text_and_accept_lists(ui: Ui, cluster: WebCluster, tmp_path: Path) -> None:
    page = ui.open("/security-groups")
    press(page, "Create")
    dialog = change(page, "security-group.set")
    for _ in range(3):
        press(page, "Add ingress rule")
    dialog.locator("[name='spec.ingress[2].protocol']").select_option(label="Other")
    dialog.get_by_label("Protocol number").fill("115")
    ports = {"spec.ingress[0].ports": "22 ", "spec.ingress[1].ports": "80,https"}
    fill(dialog, **{"spec.name": "typed "}, **ports)
    second = dialog.get_by_role("group", name="ingress rule 2")
    expect(second).to_have_css("border-top-width", "1px")
    confirm(dialog)
    rules = row(page, "Security groups", "typed").get_by_text("tcp")
    expect(rules).to_have_text(["tcp 22", "tcp 80", "tcp 443"])
    expect(row(page, "Security groups", "typed")).to_contain_text("protocol 115")
    cluster.client.delete_security_group("typed")

    navigate(page, "/pools")
    press(page, "Create")
    dialog = change(page, "pool.set")
    fill(dialog, **{"spec.name": "typed", "spec.path": f"{tmp_path} ", "spec.quotas_mib": "a = 1T"})
    dialog.get_by_label("not a mount point").check()
    command = dialog.locator("[data-equivalent=cli]")
    expect(command).to_contain_text("--plain-directory")
    run_commands([command.text_content() or ""], cluster, tmp_path)
    spec = cluster.client.pool("typed").spec
    cluster.client.delete_pool("typed")
    assert (spec.path, spec.quotas_mib) == (str(tmp_path), {"a": 1 << 20})
