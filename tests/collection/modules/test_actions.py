"""The features of the action plugins, checked in one run of ansible-playbook."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest
from ansible.parsing.vault import VaultLib, VaultSecret

from tests.collection.conftest import Play
from tests.collection.modules.conftest import SMALL, Task, names
from tests.support.programs.daemon import DaemonProcess


@pytest.mark.slow
@pytest.mark.smoke
@pytest.mark.usefixtures("task")
def test_action_plugins_handle_options_files_and_secrets(
    daemon: DaemonProcess, play: Play, tmp_path: Path
) -> None:
    for name in ("one.raw", "two.raw"):
        (tmp_path / name).write_bytes(os.urandom(2**20))
    (tmp_path / "password").write_text("open")
    (tmp_path / "vaulted").write_bytes(VaultLib().encrypt("hush-hush", VaultSecret(b"open")))
    done = play(
        Path(__file__).with_name("actions.yml"),
        *("-vvv", "--diff", "--vault-password-file=password"),
        f"--extra-vars=machine={socket.gethostname()}",
        BLIXARD_ENDPOINT=daemon.endpoint,
        ANSIBLE_STDOUT_CALLBACK="default",
        ANSIBLE_INJECT_INVOCATION="1",
        ANSIBLE_ASYNC_DIR=str(tmp_path),
        SECRET="hush-hush",
    )
    output = done.stdout + done.stderr
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr
    assert "hush-hush" not in output and "blx_" not in output.replace(f"{os.sep}blx_", "")
    assert "+++ after: vm a" in output
    assert output.count("images.example/a.raw") >= 2, "the non-secret part of a URL is shown"
    assert output.count(f"PUT {tmp_path}/one.raw") == 1, "content that the cluster has is not sent"


@pytest.mark.long
def test_an_empty_connection_option_deletes_nothing(
    daemon: DaemonProcess, play: Play, task: Task
) -> None:
    def refused(environment: dict[str, str | None], **options: str | None) -> dict[str, object]:
        return {
            "blixard.core.blixard_vm": {"name": "kept", "state": "absent", **options},
            "environment": environment,
            "register": "deletion",
            "failed_when": "'does not fall back' not in deletion.msg",
        }

    task("vm", name="kept", **SMALL)
    tasks: list[dict[str, object]] = [
        refused({}, endpoint=""),
        refused({}, endpoint="", transport="target"),
        refused({"BLIXARD_ENDPOINT": None}),
        refused({"BLIXARD_TOKEN": "of-an-admin"}, token=""),
        {"blixard.core.blixard_vm_info": {"endpoint": ""}},
        refused({}, token="") | {"failed_when": "'runs as an admin' not in deletion.msg"},
        refused({}, token=None) | {"failed_when": "'runs as an admin' not in deletion.msg"},
        {"blixard.core.blixard_vm": {"name": "other", "state": "absent", "token": "{{ omit }}"}},
    ]
    done = play(tasks, BLIXARD_ENDPOINT=daemon.endpoint, ANSIBLE_STDOUT_CALLBACK="default")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "endpoint: has no value" in done.stdout + done.stderr
    assert names(task) == ["kept"]
