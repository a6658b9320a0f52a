"""The collection without a checkout, installed as the execution environment's build does it."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.collection.conftest import ROOT
from tests.collection.usage.shell import Shell

pytestmark = pytest.mark.slow
PATHS = """\
- hosts: localhost
  gather_facts: false
  vars_files: [{root}/ansible_collections/blixard/core/roles/node/vars/main.yml]
  tasks:
    - debug:
        msg: "{{{{ blixard_wheel_path }}}} {{{{ blixard_wheelhouse_path }}}}"
      vars: {{blixard_wheel: "{{{{ item }}}}", blixard_wheelhouse: "{{{{ item }}}}"}}
      loop: [both, only_here]
"""


@pytest.mark.long
def test_the_execution_environment_has_the_playbooks_and_needs_only_ssh(tmp_path: Path) -> None:
    installed = tmp_path / "collections"
    shell = Shell(tmp_path, ANSIBLE_COLLECTIONS_PATH=str(installed))
    shell.run("ansible-builder", "create", "--file", ROOT / "awx/execution-environment.yml")
    install = "ansible-galaxy collection install --offline -r requirements.yml"
    shell.run("sh", "-c", f"cd context/_build && {install}")

    needs = shell.run("ansible-builder", "introspect", installed)
    assert "python: []" in needs
    assert re.findall(r"^- '?(\S+)", needs, re.MULTILINE) == ["openssh-clients", "openssh-client"]

    names = [f"blixard.core.{name}" for name in ("bootstrap", "image_rollout", "remove_node")]
    tasks = shell.run("ansible-playbook", "--list-tasks", *names)
    for task in (
        "Install Blixard",
        "Distribute the image",
        "Continue on one of the remaining members",
    ):
        assert task in tasks


def test_a_wheel_is_found_beside_the_playbook_or_in_the_current_directory(tmp_path: Path) -> None:
    (tmp_path / "book").mkdir()
    (tmp_path / "book/play.yml").write_text(PATHS.format(root=ROOT))
    for name in ("book/both", "both", "only_here"):
        (tmp_path / name).touch()
    output = Shell(tmp_path).run("ansible-playbook", "book/play.yml")
    for name in ("book/both", "only_here"):
        assert f"{tmp_path / name} {tmp_path / name}" in output
