"""The node role turns ``blixard_cluster_addresses`` into settings and firewall rules."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from blixard.config.loader import load
from tests.collection.conftest import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.programs]

PLAYBOOK = """
- hosts: localhost
  gather_facts: false
  tasks:
    - ansible.builtin.import_role: {name: blixard.core.node, tasks_from: cluster_addresses.yml}
    - ansible.builtin.import_role: {name: blixard.core.node, tasks_from: firewalld.yml}
    - ansible.builtin.template:
        src: "{{ roles_dir }}/node/templates/blixard.toml.j2"
        dest: "{{ playbook_dir }}/blixard.toml"
"""
FIREWALL_CMD = """#!/bin/sh
case $1 in --get-zone-of-interface=lo) echo internal ;; *) echo "$@" >>"$0.calls" ;; esac
"""


def run_role(directory: Path, **variables: object) -> subprocess.CompletedProcess[str]:
    (directory / "play.yml").write_text(PLAYBOOK)
    (directory / "firewall-cmd").write_text(FIREWALL_CMD)
    (directory / "firewall-cmd").chmod(0o755)
    variables["roles_dir"] = str(ROOT / "ansible_collections/blixard/core/roles")
    variables["ansible_python_interpreter"] = sys.executable
    options = ["-c", "local", "-i", "localhost,", "-e", json.dumps(variables)]
    return subprocess.run(
        [Path(sys.executable).with_name("ansible-playbook"), *options, directory / "play.yml"],
        cwd=ROOT,
        env={**os.environ, "PATH": f"{directory}:{os.environ['PATH']}:/usr/sbin"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )


def test_addresses_reach_the_settings_and_their_firewall_zone(tmp_path: Path) -> None:
    done = run_role(
        tmp_path,
        blixard_cluster_addresses=["127.0.0.1/8", "::1"],
        blixard_settings={"cluster": {"bind_address": "[::]:7102"}},
    )
    assert done.returncode == 0, done.stdout + done.stderr
    cluster = load(tmp_path / "blixard.toml", {}, {}, host_name=lambda: "n1").settings.cluster
    assert cluster.advertise_address == "127.0.0.1:7102"
    assert cluster.standby_addresses == ("[::1]:7102",)
    calls = (tmp_path / "firewall-cmd.calls").read_text().splitlines()
    assert [call.partition("--add-port")[0] for call in calls if "7002/udp" in call] == [
        "",
        "--permanent ",
        "--zone=internal ",
        "--zone=internal --permanent ",
    ]


def test_address_of_another_host_is_refused(tmp_path: Path) -> None:
    done = run_role(tmp_path, blixard_cluster_addresses="127.0.0.1,203.0.113.77")
    assert done.returncode != 0
    assert "203.0.113.77 in blixard_cluster_addresses is not an IP address of" in done.stdout
