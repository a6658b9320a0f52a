"""The role verify plans and runs the boot of a user's image, against a real daemon."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from tests.collection.modules.conftest import Task, names
from tests.support.programs.daemon import DaemonProcess
from tests.system.e2e.conftest import ansible_environment

# The role's other steps need systemd and real guests.
PLAYBOOK = """
- hosts: localhost
  gather_facts: false
  vars:
    blixard_verify_run: blixard-verify-0123abcd
    blixard_verify_plan: >-
      {{ {'localhost': {'node': listed.nodes[0].name, 'stores': []} } | blixard.core.verify_plan(
           nodes=listed.nodes, networks=[], pools=[], own_image='tiny:1') }}
    blixard_verify_step: >-
      {{ blixard_verify_plan.steps | selectattr('check', 'eq', 'boot') | first }}
    blixard_verify_seen: {setup: {}}
  tasks:
    - blixard.core.blixard_node_info:
      register: listed
    - include_role: {name: blixard.core.verify, tasks_from: step}
    - copy:
        content: "{{ blixard_verify_seen['boot tiny:1'] | to_json }}"
        dest: seen.json
"""


@pytest.mark.long
@pytest.mark.parametrize("boots", [True, False])
def test_the_guest_is_observed_and_deleted(
    daemon: DaemonProcess, task: Task, tmp_path: Path, boots: bool
) -> None:
    # The fake guest prints no login prompt.
    variables: dict[str, object] = {"blixard_verify_timeout": 10}
    if boots:
        variables = {"blixard_verify_own_vm": {"memory": 64, "wait_for_console": "booted"}}
    (tmp_path / "play.yml").write_text(PLAYBOOK)
    subprocess.run(
        ["ansible-playbook", "play.yml", "-e", json.dumps(variables)],
        cwd=tmp_path,
        env=ansible_environment(tmp_path / "ansible", {"BLIXARD_ENDPOINT": daemon.endpoint}),
        stdin=subprocess.DEVNULL,
        check=True,
    )
    seen = json.loads((tmp_path / "seen.json").read_text())
    if boots:
        assert list(seen) == ["seconds"]
    else:
        assert "'login:'" in seen["error"] and "| fake guest" in seen["error"]
    assert names(task) == []
