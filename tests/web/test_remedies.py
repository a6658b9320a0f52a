"""The buttons under "Needs attention"."""

from __future__ import annotations

import re
import shlex

import pytest
from playwright.sync_api import expect

from blixard.model.schedule import BackupScheduleSpec
from tests.services.problems.test_rules import CASES, after, old_disk
from tests.support.remedies import advised_commands
from tests.support.web.accessibility import assert_accessible
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import change, confirm, open_remedy, press
from tests.web.conftest import Ui

pytestmark = pytest.mark.long

LABELS = """async (texts) => {
    const { remediesOf } = await import("./screens/overview/remedies.js");
    return texts.map((text) => remediesOf(text).map((remedy) => remedy.label));
}"""
WITHOUT_BUTTON = {
    r"(vm|volume) update ": "one of several steps around a restore",
    r"vm backup init \S+ --take-over": "the usual remedy is to shut the site down instead",
    r"policy delete ": "an unusable policy makes the nodes refuse every call from a browser",
}


def test_each_advised_change_has_a_button(ui: Ui) -> None:
    remedies = {problem.remedy for *_, steps in CASES for problem in after(*steps).problems()}
    # The user confirms an option such as --host-is-off in the dialog, so no button presets it.
    bare = (re.sub(r" \(add [^)]*\)", "", text) for text in remedies)
    commands = sorted({shlex.join(words) for text in bare for words in advised_commands(text)})
    # A change without a button also suppresses the next step's button. A query does not.
    texts = [f"run 'blixard {command}' and 'blixard vm start a'" for command in commands]
    labels = dict(zip(commands, ui.open().evaluate(LABELS, texts), strict=True))
    excused = re.compile("|".join(WITHOUT_BUTTON))
    assert [text for text in commands if not labels[text] and not excused.match(text)] == []
    assert labels["vm restart web"] == ["Restart", "Start"]


def test_a_split_brain_offers_the_return_and_the_deletion(ui: Ui) -> None:
    disk = old_disk(split_brain_at_ms=2, paths=("/data/vms/old-1a/root.qcow2",))
    texts = [problem.remedy for problem in after(disk).problems() if problem.kind == "split_brain"]
    assert ui.open().evaluate(LABELS, texts) == [["Return to old disk", "Delete old disk"]]


def test_a_command_that_is_not_fully_understood_has_no_button(ui: Ui) -> None:
    texts = [
        "run 'blixard vm start NAME'",
        "run 'blixard vm backup restore web --replace --later-option'",
        "run 'blixard vm update status --no-volumes' and 'blixard vm start status'",
    ]
    assert ui.open().evaluate(LABELS, texts) == [[], [], []]


def test_buttons_clear_their_problems(ui: Ui, cluster: WebCluster) -> None:
    client = cluster.client
    client.cordon_node("n3")
    client.set_backup_schedule(BackupScheduleSpec(name="typo", labels={"a": "b"}, at=("02:30",)))
    viewer, page = ui.open(user="viewer"), ui.open()
    expect(viewer.get_by_text("Schedule typo selects no VM")).to_be_visible()
    expect(viewer.locator(".remedies button")).to_have_count(0)
    assert_accessible(page)
    for label, kind in (("Uncordon", "host.uncordon"), ("Pause schedule", "schedule.pause")):
        press(page, label)
        confirm(change(page, kind))
        expect(page.get_by_role("button", name=label)).to_have_count(0)
    assert client.backup_schedule("typo").spec.paused
    client.delete_backup_schedule("typo")


def test_a_dialog_starts_with_the_options_of_its_command(ui: Ui, cluster: WebCluster) -> None:
    page = ui.open()
    for command in (
        "vm start sandbox",
        "vm restart web-1",
        "vm resume staging",
        "vm stop web-1",
        "vm migrate web-1 --to n2",
        "vm backup restore db-1 --name db-copy",
        "volume delete scratch",
        "network update dmz --node n1 --node n2",
        "node return n2 --all --uncordon",
        "node drain n2",
        "cluster ha arm",
        f"token revoke {cluster.client.tokens()[0].id}",
    ):
        open_remedy(page, command)
        words = r"[\s\\=]+".join(command.split())
        expect(page.locator("[data-equivalent=cli]")).to_contain_text(re.compile(words))
        page.get_by_role("button", name="Cancel").click()


@pytest.mark.parametrize(("power", "remedy"), [("running", "start"), ("stopped", "stop")])
def test_the_page_of_a_failed_vm_repeats_the_last_request(ui: Ui, power: str, remedy: str) -> None:
    script = """async (power) => {
        const { call } = await import("./api/client.js");
        const { diagnose } = await import("./screens/vm/diagnosis.js");
        const { vm } = await call("VmService/GetVmStatus", { name: "sandbox" });
        const failed = { ...vm, power, status: { ...vm.status, state: "failed" } };
        return diagnose(failed, undefined, false, [])[0].remedies;
    }"""
    assert ui.open().evaluate(script, power) == [remedy, "failover", "console"]
