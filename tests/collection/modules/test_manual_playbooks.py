"""The guards of the manual's playbooks. tests/system/e2e runs these playbooks on real guests."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from tests.collection.conftest import Play
from tests.collection.modules.conftest import SMALL, Task
from tests.collection.usage.manual_files import example, user_shell
from tests.support.programs.daemon import DaemonProcess

pytestmark = pytest.mark.slow


def test_patching_leaves_stopped_and_unreachable_guests_alone(
    daemon: DaemonProcess, task: Task, play: Play, tmp_path: Path
) -> None:
    task("vm", name="app1", state="stopped", **SMALL)
    task("vm", name="app2", state="started", **SMALL)
    (playbook := tmp_path / "patch.yml").write_text(example("patching.md", "yaml"))
    (tmp_path / "blixard.yml").write_text("plugin: blixard.core.blixard\n")
    (ssh := tmp_path / "ssh").write_text("#!/bin/sh\nexit 255\n")
    ssh.chmod(0o700)
    arguments = ("-i", "blixard.yml", "-e", f"ansible_ssh_executable={ssh}")
    output = play(playbook, *arguments, BLIXARD_ENDPOINT=daemon.endpoint).stdout
    assert "app2 : ok=0 changed=0 failed=0 unreachable=1" in output
    assert "app1 :" not in output and "Take a snapshot" not in output


def test_the_cleanup_deletes_only_the_snapshots_of_patches(
    daemon: DaemonProcess, task: Task, tmp_path: Path
) -> None:
    task("vm", name="app1", **SMALL)
    for snapshot in ("patch-1", "own"):
        task("vm_snapshot", name="app1", snapshot=snapshot)
    user_shell(tmp_path, daemon.endpoint).run("sh", "-c", example("patching.md", "sh"))
    for snapshot, exists in (("patch-1", False), ("own", True)):
        assert (
            task("vm_snapshot", name="app1", snapshot=snapshot, state="absent")["changed"] is exists
        )


def test_a_published_version_is_refused_before_the_build(daemon: DaemonProcess, play: Play) -> None:
    text = example("../guides/image-catalog.md", "yaml", "Golden images")
    text = text.replace("name: golden,", "name: tiny,")
    guard = yaml.safe_load(text.partition("- name: Create the builder")[0])[0]["tasks"]
    tasks = [{"block": guard, "vars": {"version": version}} for version in ("9", "1")]
    output = play(tasks, "-i", "localhost,", "-c", "local", BLIXARD_ENDPOINT=daemon.endpoint).stdout
    assert "golden:1 is already published" in output
