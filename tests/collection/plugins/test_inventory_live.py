"""The inventory plugin against a real daemon."""

from __future__ import annotations

import json
import re
import shutil
import ssl
import subprocess
import time
from collections import Counter
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import pytest
import yaml

from blixard.client import Client
from blixard.model.cluster import Role
from blixard.model.vm import Power, VmSpec
from tests.support.programs.daemon import DaemonProcess
from tests.system.e2e.conftest import ansible_environment

pytestmark = pytest.mark.slow

CACHE = {"cache": True, "cache_plugin": "jsonfile", "cache_connection": "cache"}


def source(directory: Path, name: str = "test", **options: object) -> None:
    """Write an inventory file to a directory other than the working directory."""
    (directory / "inventory").mkdir(exist_ok=True)
    text = yaml.safe_dump({"plugin": "blixard.core.blixard", "retries": 0, **options})
    (directory / "inventory" / f"{name}.blixard.yml").write_text(text)


class Inventory:
    """The output of ansible-inventory for the files that `source` wrote."""

    def __init__(self, directory: Path, *arguments: str, **environment: str) -> None:
        sources = sorted(f"--inventory={path}" for path in directory.glob("inventory/*.yml"))
        done = subprocess.run(
            ["ansible-inventory", "--list", *sources, *arguments],
            cwd=directory,
            env=ansible_environment(directory / "ansible", environment),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=True,
        )
        print(done.stderr)
        found = json.loads(done.stdout, object_hook=lambda obj: obj.get("__ansible_unsafe", obj))
        self.hosts: dict[str, Any] = found.pop("_meta")["hostvars"]
        self.groups = {name: sorted(group.get("hosts", ())) for name, group in found.items()}
        self.warnings = " ".join(done.stderr.split())


def calls(daemon: DaemonProcess, token: str) -> Counter[str]:
    """Return the daemon's request count for each method."""
    context = ssl.create_default_context(cafile=daemon.ca_file)
    connection = HTTPSConnection(daemon.ready["https"], context=context)
    connection.request("GET", "/metrics", headers={"Authorization": f"Bearer {token}"})
    text = connection.getresponse().read().decode()
    connection.close()
    found: Counter[str] = Counter()
    for method, count in re.findall(r'blixard_requests_total.*method="([A-Z]\w+)".* (\S+)', text):
        found[method] += int(float(count))
    return found


def test_address_is_filled_in_and_no_connection_is_forced(
    daemon: DaemonProcess, client: Client, tmp_path: Path
) -> None:
    source(tmp_path, endpoint=daemon.endpoint)
    inventory = Inventory(tmp_path)
    (web,) = client.list_vms(labels={"tier": "web"})
    assert inventory.hosts["web1"]["ansible_host"] == web.status.addresses[0]
    assert inventory.hosts["web1"].keys() == {"blixard", "ansible_host"}
    assert inventory.hosts["db1"].keys() == {"blixard"}
    assert inventory.groups.keys() == {"all", "ungrouped"}


def test_options_accept_templates_and_relative_paths(
    daemon: DaemonProcess, client: Client, tmp_path: Path
) -> None:
    token = client.create_token("templates", Role.VIEWER)
    options = {
        "endpoint": "{{ lookup('env', 'WHERE') }}",
        "token": "{{ lookup('env', 'SECRET') }}",
        "timeout": "{{ 6 * 10 }}",
        "retries": "{{ lookup('env', 'NOT_SET') }}",
        "guest_connection": "without_address",
    }
    source(tmp_path, "a", ca_file="ca.pem", labels={"tier": "{{ tier }}"}, **options)
    source(tmp_path, "b", ca_file="in-cwd.pem", labels={"tier": "web"}, **options)
    source(tmp_path, "c", node="{{ nowhere }}", **options)
    beside = shutil.copy(daemon.ca_file, tmp_path / "inventory" / "ca.pem")
    shutil.copy(daemon.ca_file, tmp_path / "in-cwd.pem")
    inventory = Inventory(tmp_path, "-e", "tier=db", WHERE=daemon.https_endpoint, SECRET=token)
    assert inventory.hosts.keys() == {"db1", "web1"}
    assert "ansible_connection" not in inventory.hosts["web1"]
    del inventory.hosts["db1"]["blixard"], inventory.hosts["db1"]["tier"]
    assert inventory.hosts["db1"] == {
        "ansible_connection": "blixard.core.guest",
        "ansible_blixard_endpoint": [daemon.https_endpoint],
        "ansible_blixard_ca_file": str(beside),
    }
    assert "blixard: node: 'nowhere' is undefined" in inventory.warnings


def test_nodes_are_hosts_and_no_call_is_made_per_vm_or_node(
    daemon: DaemonProcess, client: Client, tmp_path: Path
) -> None:
    client.create_vm(VmSpec(name="n1", image="disk:1"), power=Power.STOPPED)
    token = client.create_token("nodes", Role.METRICS)
    source(
        tmp_path,
        endpoint=daemon.endpoint,
        include=["vms", "nodes"],
        strict=True,
        compose={"ansible_host": "blixard.spec.name ~ '.example'"},
        node_compose={"ansible_user": "'admin'"},
        node_groups={"leader": "blixard_node.member.leads"},
        node_keyed_groups=[{"key": "blixard_node.state", "prefix": "nodes"}],
    )
    before = calls(daemon, token)
    inventory = Inventory(tmp_path)
    assert calls(daemon, token) - before == {"ListVms": 1, "ListNodes": 1, "ListMembers": 1}
    groups, node = inventory.groups, inventory.hosts["n1"]
    assert groups["blixard"] == groups["leader"] == groups["nodes_active"] == ["n1"]
    assert groups["blixard_vms"] == ["db1", "web1"]
    assert (node["ansible_host"], node["ansible_user"]) == ("127.0.0.1", "admin")
    assert "VM n1 is left out" in inventory.warnings
    assert inventory.hosts["web1"]["ansible_host"] == "web1.example"


def test_fresh_cache_avoids_api_calls(
    daemon: DaemonProcess, client: Client, tmp_path: Path
) -> None:
    token = client.create_token("fresh", Role.METRICS)
    source(tmp_path, endpoint=daemon.endpoint, labels={"tier": "{{ tier }}"}, **CACHE)
    before = calls(daemon, token)
    for _ in range(2):
        assert Inventory(tmp_path, "-e", "tier=web").hosts.keys() == {"web1"}
        assert calls(daemon, token) - before == {"ListVms": 1}
    assert Inventory(tmp_path, "-e", "tier=db").hosts.keys() == {"db1"}
    assert any((tmp_path / "inventory" / "cache").iterdir())


def test_expired_cache_is_used_only_while_the_cluster_is_unreachable(
    daemon: DaemonProcess, client: Client, tmp_path: Path
) -> None:
    socket = tmp_path / "s"
    socket.symlink_to(daemon.run_dir / "api.sock")
    token = client.create_token("revoked", Role.VIEWER)
    cases: dict[str, dict[str, object]] = {
        "away": {"endpoint": f"unix://{socket}"},
        "too_old": {"endpoint": f"unix://{socket}", "cache_stale_timeout": 0},
        "refused": {"endpoint": daemon.https_endpoint, "ca_file": daemon.ca_file, "token": token},
    }
    for name, options in cases.items():
        source(tmp_path, name, groups={name: "true"}, cache_timeout=1, **CACHE, **options)
    first = Inventory(tmp_path)
    assert first.groups.keys() >= cases.keys()
    socket.unlink()
    client.revoke_token(next(token.id for token in client.tokens() if token.name == "revoked"))
    time.sleep(1)  # let the cache expire
    second = Inventory(tmp_path)
    assert second.groups.keys() & cases.keys() == {"away"}
    assert second.hosts == first.hosts
    assert "using the cached inventory" in second.warnings
    assert Inventory(tmp_path, "--flush-cache").hosts == {}
