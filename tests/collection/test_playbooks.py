"""The action plugins, the modules behind them and the callback, as ansible-playbook runs them."""

from __future__ import annotations

import json
import re
from importlib.metadata import version
from pathlib import Path
from typing import Any

import pytest
import yaml

from ansible_collections.blixard.core.tests.unit.api_server import ApiServer, error, reply
from ansible_collections.blixard.core.tests.unit.values import (
    applied,
    compared,
    image,
    vm,
    waited,
)
from tests.collection.conftest import ROOT, Play

APPLY, WAIT, LIST = "VmService/ApplyVm", "VmService/WaitVm", "VmService/ListVms"
SECRET = "blx_k4Jq9"
QUICKSTART = """\
TASK [Share the image]    changed: 0.3 MB, sha256 abab…
TASK [Create and start]   changed: web1 started on demo1 in N s
TASK [Wait for the guest] ok: console printed READY 7f3a9c after 3.4 s
PLAY RECAP  localhost : ok=3 changed=2 failed=0
"""


def task(module: str, **arguments: Any) -> dict[str, object]:
    """A task with its keywords given as ``_keyword``."""
    options = {name: value for name, value in arguments.items() if not name.startswith("_")}
    keywords = {name[1:]: value for name, value in arguments.items() if name.startswith("_")}
    return {"name": "Do it", f"blixard.core.{module}": options, **keywords}


def save_result(path: Path) -> dict[str, object]:
    """Return a task that saves the variable ``it``, which the previous task registered."""
    content = "{{ it | to_json }}"
    return {
        "name": "Keep",
        "ansible.builtin.copy": {"content": content, "dest": str(path), "mode": "0600"},
    }


def test_quickstart_prints_what_the_readme_shows(
    api: ApiServer, play: Play, tmp_path: Path
) -> None:
    disk = tmp_path / "disk.img"
    disk.write_bytes(b"x" * 300000)
    api.script("VmImageService/ApplyVmImage", reply(compared(needs_content=True)))
    api.script("VmImageService/UploadVmImage", reply({"changed": True, "image": image()}))
    api.script(
        APPLY,
        reply(applied(True, vm("stopped"), actions=["create", "start"])),
        reply(applied(False, vm())),
    )
    api.script(WAIT, reply(waited(vm())), reply(waited(vm(), line="READY 7f3a9c", ms=3400)))
    done = play(
        ROOT / "playbooks" / "quickstart.yml",
        "-e",
        f"image_path={disk} nonce=7f3a9c",
        BLIXARD_ENDPOINT=api.endpoint,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    shown = re.sub(r"in [0-9.]+ s", "in N s", done.stdout)
    shown = re.sub(r"sha256 [0-9a-f]{4}", "sha256 abab", shown)
    assert shown == QUICKSTART
    assert api.of(APPLY)[0]["spec"]["user_data"] == "#!/bin/sh\necho READY 7f3a9c\n"


HIDDEN_TOKEN = r'"token": "(VALUE_SPECIFIED_IN_NO_LOG_PARAMETER|\$REDACTED\$)"'
"""How ansible-core displays a hidden token, before and since 2.22."""
VERSION_SPECIFIC_KEYS = ("invocation", "deprecations", "ansible_parsed")
"""Keys that some versions of ansible-core add to a registered result."""
REDACTS_ON_DISPLAY = version("ansible-core") >= "2.22"
"""Since 2.22, ansible-core hides secrets in the display, but not in registered results."""


def test_both_transports_return_the_same_result_and_hide_secrets(
    api: ApiServer, play: Play, tmp_path: Path
) -> None:
    # The reply echoes the secrets, as a faulty server could.
    leak = applied(False, vm(), actions=[f"update {SECRET}"])
    api.script(APPLY, reply(leak))
    api.script("TokenService/WhoAmI", reply({"kind": "token"}))
    results = {}
    for transport in ("controller", "target"):
        kept = tmp_path / f"{transport}.json"
        arguments = {"name": "web1", "token": SECRET, "user_data": "hush-hush"}
        done = play(
            [task("vm", **arguments, transport=transport, _register="it"), save_result(kept)],
            "-vvv",
            BLIXARD_ENDPOINT=api.endpoint,
            ANSIBLE_STDOUT_CALLBACK="default",
            ANSIBLE_INJECT_INVOCATION="1",
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert SECRET not in done.stdout.split("PLAY [", 1)[1].replace(str(tmp_path), "")
        text = kept.read_text()
        if REDACTS_ON_DISPLAY and transport == "target":
            text = text.replace(SECRET, "********").replace("hush-hush", "")
        results[transport] = json.loads(text)
        for extra in VERSION_SPECIFIC_KEYS:
            results[transport].pop(extra, None)
        assert f'"transport": "{transport}"' in done.stdout
        assert re.search(HIDDEN_TOKEN, done.stdout)
        assert SECRET not in text and "hush-hush" not in text
    assert results["controller"] == results["target"]
    assert results["controller"]["actions"] == ["update ********"]
    sent = [dict(request) for request in api.of(APPLY)]
    assert sent[0] == sent[1]


@pytest.mark.long
def test_a_loop_stays_in_one_process_on_one_connection(api: ApiServer, play: Play) -> None:
    api.script(APPLY, reply(applied(False, vm())), reply(applied(True, vm(), actions=["start"])))
    done = play(
        [task("vm", name="{{ item }}", _loop=["web1", "web2", "web3"])],
        BLIXARD_ENDPOINT=api.endpoint,
    )
    assert api.connections == 1
    names = [request["spec"]["name"] for request in api.of(APPLY)]
    assert names == ["web1", "web2", "web3"]
    shown = re.sub(r"in [0-9.]+ s", "in N s", done.stdout).splitlines()
    assert shown == [
        "TASK [Do it] ok (web1): web1 is already up to date",
        "             changed (web2): web2 started on demo1 in N s",
        "             changed (web3): web3 started on demo1 in N s",
        "PLAY RECAP  localhost : ok=1 changed=1 failed=0",
    ]


def test_check_mode_sends_a_dry_run_and_prints_the_diff(api: ApiServer, play: Play) -> None:
    plan = applied(True, vm(), before="vcpus: 1\n", after="vcpus: 2\n", actions=["update vcpus"])
    api.script(APPLY, reply(plan))
    done = play(
        [task("vm", name="web1", vcpus=2)], "--check", "--diff", BLIXARD_ENDPOINT=api.endpoint
    )
    assert api.of(APPLY)[0]["dry_run"] is True
    assert [request.method for request in api.requests] == [APPLY]
    assert done.stdout.splitlines()[:6] == [
        "TASK [Do it] changed: web1 would be updated",
        "--- before: vm web1",
        "+++ after: vm web1",
        "@@ -1 +1 @@",
        "-vcpus: 1",
        "+vcpus: 2",
    ]


def test_failure_shows_its_complete_message_and_fields(
    api: ApiServer, play: Play, tmp_path: Path
) -> None:
    kept = tmp_path / "it.json"
    api.script(APPLY, error("invalid_argument", "0 is too small", field="spec.vcpus"))
    done = play(
        [task("vm", name="web1", vcpus=0, _register="it", _ignore_errors=True), save_result(kept)],
        BLIXARD_ENDPOINT=api.endpoint,
    )
    assert "TASK [Do it] ignored: vcpus: 0 is too small\n" in done.stdout
    assert json.loads(kept.read_text())["error"]["code"] == "invalid_argument"
    done = play([task("vm", name="web1", state="sideways")], BLIXARD_ENDPOINT=api.endpoint)
    assert done.returncode == 2
    assert "TASK [Do it] failed: value of state must be one of" in done.stdout
    assert "failed=1" in done.stdout


@pytest.mark.long
def test_short_names_action_group_and_task_environment_work(
    api: ApiServer, tls_api: tuple[ApiServer, str], play: Play
) -> None:
    secure, ca_file = tls_api
    secure.script(LIST, reply({"vms": [vm()]}))
    tasks = [
        task(
            "vm_info",
            _module_defaults={"group/blixard.core.all": {"ca_file": ca_file}},
            _environment={"BLIXARD_ENDPOINT": secure.endpoint, "BLIXARD_TOKEN": SECRET},
        )
    ]
    done = play(tasks, BLIXARD_ENDPOINT=api.endpoint)
    assert "TASK [Do it] ok: 1 VM\n" in done.stdout
    assert secure.requests[0].headers["Authorization"] == f"Bearer {SECRET}"
    assert api.requests == []


@pytest.mark.long
def test_async_tasks_run_as_a_module(api: ApiServer, play: Play) -> None:
    api.script(LIST, reply({"vms": []}))
    done = play([task("blixard_vm_info", _async=60, _poll=1)], BLIXARD_ENDPOINT=api.endpoint)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "0 VMs" in done.stdout


CONNECTION = """
from ansible.plugins.connection import local

DOCUMENTATION = local.DOCUMENTATION


class Connection(local.Connection):
    transport = "elsewhere"
"""


@pytest.mark.parametrize(
    ("secure", "delegate", "connections"), [(False, False, 2), (True, False, 1), (False, True, 1)]
)
def test_auto_transport_runs_on_the_target_only_for_a_unix_socket(
    *,
    api: ApiServer,
    tls_api: tuple[ApiServer, str],
    play: Play,
    tmp_path: Path,
    secure: bool,
    delegate: bool,
    connections: int,
) -> None:
    """In a loop on a remote host, each module opens a connection, but the worker reuses one."""
    plugins = tmp_path / "connections"
    plugins.mkdir()
    (plugins / "elsewhere.py").write_text(CONNECTION)
    inventory = tmp_path / "hosts.yml"
    host = {
        "ansible_connection": "elsewhere",
        "ansible_python_interpreter": "{{ ansible_playbook_python }}",
    }
    inventory.write_text(yaml.safe_dump({"all": {"hosts": {"node1": host}}}))
    server, ca_file = tls_api if secure else (api, "")
    server.script(LIST, reply({"vms": []}))
    keywords = {"_delegate_to": "localhost"} if delegate else {}
    done = play(
        [task("vm_info", name="", _loop=[1, 2], **keywords)],
        "-i",
        str(inventory),
        BLIXARD_ENDPOINT=server.endpoint,
        BLIXARD_CA_FILE=ca_file,
        ANSIBLE_CONNECTION_PLUGINS=str(plugins),
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert (len(server.requests), server.connections) == (2, connections)


def test_callback_hides_secrets_aligns_hosts_and_counts_results(play: Play, tmp_path: Path) -> None:
    inventory = tmp_path / "hosts.yml"
    host = {
        "ansible_connection": "local",
        "ansible_python_interpreter": "{{ ansible_playbook_python }}",
    }
    inventory.write_text(yaml.safe_dump({"all": {"hosts": {"a": host, "bb": host}}}))
    tasks: list[dict[str, object]] = [
        {"name": "Hide", "ansible.builtin.debug": {"msg": SECRET}, "no_log": True},
        {"name": "Skip it", "ansible.builtin.debug": {"msg": "x"}, "when": "false"},
        {"name": "Say", "ansible.builtin.fail": {"msg": "one\ntwo"}, "ignore_errors": True},
    ]
    done = play(tasks, "-i", str(inventory), "--forks=1")
    lines = [line.rstrip() for line in done.stdout.splitlines()]
    assert SECRET not in done.stdout
    assert lines[:2] == [
        "TASK [Hide]    a ok: (hidden by no_log)",
        "               bb ok: (hidden by no_log)",
    ]
    assert lines[2:4] == ["TASK [Say]     a ignored: one", "    two"]
    assert lines[-2:] == [
        "PLAY RECAP  a  : ok=2 changed=0 failed=0 skipped=1 ignored=1",
        "            bb : ok=2 changed=0 failed=0 skipped=1 ignored=1",
    ]


BECOME = """
from ansible.plugins.become import BecomeBase

DOCUMENTATION = '''
name: nobody_asks
short_description: Runs the command as it is
options:
  become_user:
    description: Whom to become.
    keyword: [{name: become_user}]
  become_pass: {description: Unused.}
'''


class BecomeModule(BecomeBase):
    name = "nobody_asks"

    def build_become_command(self, cmd, shell):
        super().build_become_command(cmd, shell)
        return self._build_success_command(cmd, shell)
"""


def test_become_runs_the_task_as_a_module(api: ApiServer, play: Play, tmp_path: Path) -> None:
    """The controller process cannot switch users, so each loop item runs as a module."""
    plugins = tmp_path / "become"
    plugins.mkdir()
    (plugins / "nobody_asks.py").write_text(BECOME)
    api.script(LIST, reply({"vms": []}))
    keywords = {"_become": True, "_become_user": "daemon", "_become_method": "nobody_asks"}
    done = play(
        [task("vm_info", _loop=[1, 2], **keywords)],
        BLIXARD_ENDPOINT=api.endpoint,
        ANSIBLE_BECOME_PLUGINS=str(plugins),
        ANSIBLE_PIPELINING="1",
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert (len(api.requests), api.connections) == (2, 2)
