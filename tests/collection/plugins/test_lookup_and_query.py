"""The lookup, the query that counts VMs for AWX, and a guest that cannot be reached."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from blixard.client import Client
from tests.collection.conftest import ROOT, Play
from tests.support.programs.daemon import DaemonProcess

pytestmark = pytest.mark.slow

QUERIES = ROOT / "ansible_collections/blixard/core/extensions/audit/event_query.yml"
LOOKUP = {"blixard": "blixard.core.blixard"}


def test_lookup_returns_resources_and_rejects_invalid_terms(
    daemon: DaemonProcess, client: Client, play: Play
) -> None:
    client.create_volume("data", 1)
    conditions = [
        "q(blixard, 'vms', labels={'tier': 'db'}) | map(attribute='spec.name') == ['db1']",
        "q(blixard, 'nodes', 'images', 'volumes') | map(attribute='name') | join == 'n1diskdata'",
        "q(blixard, 'node/n1', 'volume/data') | map(attribute='name') == ['n1', 'data']",
        "q(blixard, 'image/disk', 'image/disk:1') | map(attribute='version') == ['1', '1']",
        "q(blixard, 'vms', 'volumes', tenant='default') | length == 3",
        "q(blixard, 'vms', 'volumes', tenant='acme') == []",
        "q(blixard, 'vms', tenant=none) | length == 2",
        "q(blixard, 'nodes', labels={'rack': 'a'}) == []",
        "q(blixard, 'vm/no', 'node/no', 'image/disk:2', 'vm/db1', on_missing='skip') | length == 1",
        "lookup(blixard, 'cluster').leader == 'n1'",
        "'6 * 7' in lookup(blixard, 'vm/web1').spec.description",
    ]
    wrong = {
        "'node/no'": "there is no node no",
        "'web1'": "unknown term",
        "'vms', lables={}": "unknown option lables",
        "'images', node='n1'": "node applies only to vms and volumes",
    }
    tasks: list[dict[str, object]] = [{"assert": {"that": conditions}}]
    for terms, message in wrong.items():
        show = {"debug": {"msg": f"{{{{ q(blixard, {terms}) }}}}"}}
        tasks += [{**show, "register": "seen", "ignore_errors": True}]
        tasks += [{"assert": {"that": f"'{message}' in seen.msg"}}]
    result = play(tasks, "-e", json.dumps(LOOKUP), BLIXARD_ENDPOINT=daemon.endpoint)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "tenant has no value" in result.stderr


def test_a_guest_that_is_missing_or_paused_is_unreachable(
    daemon: DaemonProcess, play: Play
) -> None:
    ask = {"raw": "true", "delegate_to": "{{ item }}", "connection": "blixard.core.guest"}
    conditions = [
        "seen.results | map(attribute='unreachable') == [true, true]",
        "'nobody' in seen.results[0].msg",
        "'db1' in seen.results[1].msg",
    ]
    tasks: list[dict[str, object]] = [
        {"blixard.core.blixard_vm": {"name": "db1", "state": "paused"}},
        {**ask, "loop": ["nobody", "db1.example"], "register": "seen", "ignore_unreachable": True},
        {"assert": {"that": conditions}},
    ]
    result = play(tasks, BLIXARD_ENDPOINT=daemon.endpoint)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")
def test_the_event_query_counts_managed_vms(
    daemon: DaemonProcess, client: Client, play: Play, tmp_path: Path
) -> None:
    (web,) = client.list_vms(labels={"tier": "web"})
    counted = [("web1", {"uuid": web.uuid})]
    cases = [
        ("blixard_vm", {"name": "web1"}, False, counted),
        ("blixard_vm", {"name": "planned", "image": "disk:1"}, True, []),
        ("blixard_vm", {"name": "nobody", "state": "absent"}, False, []),
        ("blixard_vms", {"vms": [{"name": "web1"}]}, False, counted),
        ("blixard_vm_snapshot", {"name": "web1", "snapshot": "first"}, False, counted),
    ]
    tasks: list[dict[str, object]] = [
        {f"blixard.core.{module}": options, "check_mode": check, "register": f"r{number}"}
        for number, (module, options, check, _) in enumerate(cases)
    ]
    kept, names = tmp_path / "results", ", ".join(str(task["register"]) for task in tasks)
    tasks += [{"copy": {"content": f"{{{{ [{names}] | to_json }}}}", "dest": str(kept)}}]
    outcome = play(tasks, BLIXARD_ENDPOINT=daemon.endpoint)
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr
    queries = yaml.safe_load(QUERIES.read_text())
    for (module, *_, expected), result in zip(cases, json.loads(kept.read_text()), strict=True):
        query = queries[f"blixard.core.{module}"]["query"]
        printed = subprocess.check_output(["jq", f"[{query}]"], input=json.dumps(result).encode())
        assert [(load["name"], load["canonical_facts"]) for load in json.loads(printed)] == expected
