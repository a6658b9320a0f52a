"""The client, the CLI and the collection of version 0.13.0 manage that version's new resources."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from blixard.client.blocking import Client
from tests.conftest import Daemons
from tests.support.programs.released_versions import extract_version
from tests.support.security.sign_in import redeem
from tests.system.compatibility.cluster_0_13 import create_storage
from tests.system.compatibility.test_data import differences
from tests.system.compatibility.test_released_clients import run_playbook
from tests.system.compatibility.version import V0_13, run_with, run_workload_0_13
from tests.system.compatibility.work_0_13 import describe

pytestmark = pytest.mark.slow

PLAY = """
- hosts: localhost
  gather_facts: false
  tasks:
    - {name: Pool, blixard.core.blixard_pool: {name: shared, quotas: {acme: 1GiB}}}
    - {name: Network, blixard.core.blixard_network: {name: front, subnet: 10.30.0.0/24}}
    - name: Security group
      blixard.core.blixard_security_group:
        name: db
        ingress: [{protocol: tcp, ports: "5432", label: role=web}, {protocol: icmp}]
    - {name: Volume, blixard.core.blixard_volume: {name: logs, size: 16MiB, pool: fast}}
    - name: Machine
      blixard.core.blixard_vm:
        name: db
        state: started
        image: base:1
        pool: shared
        nics: [{network: front}]
        security_groups: [db]
    - {name: Disarm, blixard.core.blixard_ha: {state: disarmed}}
    - {name: Cluster, blixard.core.blixard_cluster_info: {}}
    - {name: Pools, blixard.core.blixard_pool_info: {}, register: listed}
    - {name: Check, ansible.builtin.assert: {that: "listed.pools | length == 2"}}
"""


def test_client_cli_and_collection_of_0_13_work(daemons: Daemons, tmp_path: Path) -> None:
    old_version = extract_version(
        V0_13.commit, tmp_path / "earlier", "blixard", "ansible_collections"
    )
    daemon = daemons()
    daemon.settings |= create_storage(old_version, daemon.root)
    daemon.start()
    (tmp_path / "base.raw").write_bytes(b"boot" * 2**14)
    with Client(daemon.endpoint) as client:
        client.upload_image(tmp_path / "base.raw", "base", "1")
        for command in ("fill", "back-up"):
            run_workload_0_13(old_version, command, daemon.endpoint, str(daemon.root / "pools"))
        redeem(daemon, run_workload_0_13(old_version, "sign-in", daemon.endpoint).strip())
        replies = json.loads(run_workload_0_13(old_version, "look", daemon.grpc_endpoint))
        assert all(replies.values())
        assert list(differences(replies, describe(client))) == []
    for args, expected in (
        ("pool list", "shared"),
        ("network list", "10.20.0.0/24"),
        ("security-group show app", "8000-8080"),
        ("cluster ha status", "n1"),
        ("vm show app", "fast"),
    ):
        command = ("-m", "blixard.cli", *args.split())
        assert expected in run_with(old_version, *command, BLIXARD_ENDPOINT=daemon.endpoint)
    for changed in (6, 0):
        recap = run_playbook(old_version, daemon, tmp_path, PLAY)
        assert f"changed={changed} unreachable=0 failed=0" in recap
