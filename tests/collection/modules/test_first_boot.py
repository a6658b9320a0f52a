"""The options ssh_keys, password and packages, against a daemon and through ansible-playbook."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.plugin_utils._logins import (
    prepare_vm_login,
    prepare_vms_logins,
)
from ansible_collections.blixard.core.tests.unit.api_server import ApiServer, reply
from ansible_collections.blixard.core.tests.unit.values import applied, vm
from blixard.cli.vm.cloud_init import build_user_data as by_command
from blixard.cloud_init.passwords import hashed
from tests.collection.conftest import Play
from tests.collection.modules.conftest import SMALL, Task
from tests.support.ssh.public_keys import public_key

ANNA, BEN = public_key(1), public_key(2, "Ben, at home")
USER_DATA = "#cloud-config\ntimezone: UTC\n"
PLAYBOOK = f"""\
- hosts: all
  gather_facts: false
  tasks:
    - blixard.core.vm:
        name: web1
        wait: false
        transport: "{{{{ item }}}}"
        memory: 2G
        stop_timeout: 1m 30s
        ssh_keys: [anna.pub, "{BEN}"]
        password: "{{{{ lookup('env', 'PASSWORD') }}}}"
        packages: nginx,curl
        user_data: "{{{{ lookup('file', 'user-data', rstrip=false) }}}}"
      loop: [controller, target]
"""


def test_first_boot_options_are_idempotent(task: Task) -> None:
    options = {"name": "a", "ssh_keys": [ANNA], "password": "hush", "packages": ["nginx"], **SMALL}
    assert task("vm", **options)["changed"]
    assert not task("vm", **options)["changed"]
    same = by_command("a", None, [ANNA], "hush", ["nginx"])
    assert not task("vm", name="a", user_data=same)["changed"]
    assert not task("vm", name="a", ssh_keys=[], packages=[])["changed"]
    for other in ({"password": "shush"}, {"ssh_keys": [BEN]}, {"user_data": USER_DATA}):
        result = task("vm", check=True, **{**options, **other})
        assert result["changed"]
        assert "hush" not in str(result)
        assert "$6$" not in str(result)


def test_a_task_fails_until_the_guest_has_its_keys(task: Task) -> None:
    task("vm", name="a", ssh_keys=[ANNA], state="started", **SMALL)
    changed = task("vm", name="a", ssh_keys=[BEN])
    assert changed["changed"] and "warnings" not in changed
    task("vm", name="a", state="stopped")
    for _ in ("first run", "second run"):
        failed = task("vm", fails=True, name="a", ssh_keys=[ANNA])
        assert "ssh_keys has not reached the guest" in failed["msg"]
    assert task("vm", name="a", description="another setting")["changed"]
    for is_changed in (True, False):
        stored = task("vm", name="a", ssh_keys=[ANNA], first_boot_only=True)
        assert stored["changed"] is is_changed and not stored["vm"]["status"]["pending_changes"]


def test_errors_and_warnings_name_the_option(task: Task) -> None:
    failed = task("vm", fails=True, name="a", ssh_keys=[ANNA, ANNA[:40]], **SMALL)
    assert failed["msg"].startswith("ssh_keys[1]: line 1: the key is truncated")
    own = f"{USER_DATA}users: [ben]\n"
    warning, unreachable = task(
        "vm", check=True, name="a", ssh_keys=[ANNA], user_data=own, **SMALL
    )["warnings"]
    assert warning.startswith("user_data, line 3: ")
    assert unreachable.startswith("SSH cannot reach a on the default network")


def test_playbook_sends_the_same_user_data_as_the_cli_and_hides_the_password(
    api: ApiServer, play: Play, tmp_path: Path
) -> None:
    api.script("VmService/ApplyVm", reply(applied(False, vm())))
    (tmp_path / "anna.pub").write_text(f"{ANNA}\r\n", encoding="utf-16")
    (tmp_path / "user-data").write_text(USER_DATA, encoding="utf-8-sig")
    (tmp_path / "book.yml").write_text(PLAYBOOK)
    kept = tmp_path / "remote"
    done = play(
        tmp_path / "book.yml",
        "-vvv",
        BLIXARD_ENDPOINT=api.endpoint.replace("unix://", "UNIX:"),
        PASSWORD="hush hush",
        ANSIBLE_KEEP_REMOTE_FILES="1",
        ANSIBLE_PIPELINING="0",
        ANSIBLE_REMOTE_TEMP=str(kept),
    )
    assert done.returncode == 0, done.stdout + done.stderr
    expected = by_command("web1", USER_DATA, [ANNA, BEN], "hush hush", ["nginx,curl"])
    requests = api.of("VmService/ApplyVm")
    assert [request["spec"]["user_data"] for request in requests] == [expected] * 2
    assert {
        (request["spec"]["memory_mib"], request["stop_timeout_seconds"]) for request in requests
    } == {(2048, 90)}
    (module,) = (file.read_text() for file in kept.rglob("AnsiballZ_*"))
    assert "$6$rounds" in module
    # Search with the space: the module is base64, where four letters can occur by chance.
    assert "hush hush" not in module + done.stdout + done.stderr
    assert "$6$rounds" not in done.stdout + done.stderr


def missing_file(option: str, path: str) -> str:
    raise ApiError("invalid_argument", f"no file {path}", field=option)


def test_a_default_password_is_hashed_for_each_vm() -> None:
    args = {
        "defaults": {"password": "hush", "ssh_keys": BEN},
        "vms": [{"name": "a"}, {"name": "b"}],
    }
    assert prepare_vms_logins(args, missing_file) == {
        "defaults": {"ssh_keys": [BEN]},
        "vms": [{"name": name, "password": hashed("hush", name)} for name in "ab"],
    }


@pytest.mark.parametrize("written", ["0123", "yes", "1.10", "2026-01-01", "\u201chush\u201d"])
def test_a_password_that_yaml_changes_is_refused(written: str) -> None:
    with pytest.raises(ApiError, match=r"password: .*quote"):
        prepare_vm_login({"name": "a", **yaml.safe_load(f"password: {written}")}, missing_file)


def test_deleting_a_vm_does_not_need_its_key_file() -> None:
    gone = {"name": "a", "state": "absent"}
    assert (
        prepare_vm_login({**gone, "ssh_keys": ["gone.pub"], "password": "hush"}, missing_file)
        == gone
    )
