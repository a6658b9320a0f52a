"""The inventory plugin, as ansible-playbook runs it."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from ansible_collections.blixard.core.plugins.plugin_utils._api_options import api_params
from ansible_collections.blixard.core.tests.unit.api_server import ApiServer, error, reply
from ansible_collections.blixard.core.tests.unit.values import vm
from tests.collection.conftest import Play

LIST = "VmService/ListVms"
SOURCE = """\
plugin: blixard.core.blixard
labels: {env: test}
groups:
  running: blixard.status.state == 'running'
keyed_groups:
  - {key: blixard.spec.labels.tier, prefix: tier}
compose:
  ansible_user: "'debian'"
"""
SHOWN = "{{ [groups, ansible_host, ansible_user, blixard.spec.description] | to_json }}"


def vm_record(name: str, network: str, state: str = "running") -> dict[str, object]:
    spec = {
        "name": name,
        "labels": {"tier": "web"},
        "description": "{{ 6 * 7 }}",
        "nics": [{"network": network, "mac": ""}],
    }
    addresses = ["192.0.2.7"] if state == "running" else []
    shown: dict[str, object] = vm(state, spec=spec, status={"addresses": addresses})
    return shown


def test_vms_are_hosts_in_groups(api: ApiServer, play: Play, tmp_path: Path) -> None:
    source, kept = tmp_path / "test.blixard.yml", tmp_path / "kept"
    source.write_text(SOURCE)
    vms = [vm_record("web1", "nat"), vm_record("web2", "user"), vm_record("web3", "nat", "stopped")]
    api.script(LIST, reply({"vms": vms}))
    keep = {"content": SHOWN, "dest": str(kept), "mode": "0600"}
    task = {"name": "Keep", "ansible.builtin.copy": keep}
    here = ("-c", "local", "-e", f"ansible_python_interpreter={sys.executable}")
    place = ("-i", str(source), "--limit", "web1")
    result = play([task], *place, *here, BLIXARD_ENDPOINT=api.endpoint)
    assert result.returncode == 0, result.stdout + result.stderr
    assert api.of(LIST) == [{"node": "", "labels": {"env": "test"}}]
    groups, host, user, description = json.loads(kept.read_text())
    assert (host, user) == ("192.0.2.7", "debian")
    assert groups["tier_web"] == ["web1", "web2", "web3"]
    assert groups["running"] == ["web1", "web2"]
    assert description == "{{ 6 * 7 }}", "a VM's description is not evaluated as a template"


def test_inventory_failure_reports_the_cause(api: ApiServer, play: Play, tmp_path: Path) -> None:
    source = tmp_path / "blixard.yml"
    source.write_text("plugin: blixard.core.blixard\n")
    api.script(LIST, error("permission_denied", "this token may not look", status=403))
    result = play([], "-i", str(source), BLIXARD_ENDPOINT=api.endpoint)
    assert "blixard: this token may not look" in result.stderr


def test_an_empty_token_is_refused(api: ApiServer, play: Play, tmp_path: Path) -> None:
    source = tmp_path / "blixard.yml"
    token = "{{ lookup('ansible.builtin.env', 'MISSING_TOKEN') }}"
    source.write_text(f'plugin: blixard.core.blixard\ntoken: "{token}"\n')
    result = play([], "-i", str(source), BLIXARD_ENDPOINT=api.endpoint)
    assert "runs as an admin" in result.stderr
    assert api.of(LIST) == []


def test_an_empty_endpoint_is_the_local_socket(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BLIXARD_ENDPOINT", "")
    params = api_params({"endpoint": [""], "timeout": 1, "retries": 0})
    assert params["endpoint"] == ["unix:///run/blixard/api.sock"]


def test_empty_variables_are_unset(
    tls_api: tuple[ApiServer, str], play: Play, tmp_path: Path
) -> None:
    source = tmp_path / "blixard.yml"
    source.write_text("plugin: blixard.core.blixard\nretries: 0\n")
    nothing = {"BLIXARD_TOKEN": "", "BLIXARD_CA_FILE": "", "BLIXARD_CALLER": ""}
    server, _ = tls_api
    result = play([], "-i", str(source), BLIXARD_ENDPOINT=server.endpoint, **nothing)
    assert "set ca_file or BLIXARD_CA_FILE to the cluster's CA certificate" in result.stderr, (
        "the system's CAs are used"
    )
