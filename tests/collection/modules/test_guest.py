"""blixard_vm_exec and blixard_vm_copy. Their integration target has a real guest."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path

import pytest

from tests.collection.modules.conftest import SMALL, Task


@pytest.fixture
def guest(task: Task) -> Task:
    task("vm", name="a", state="started", wait=False, **SMALL)
    return partial(task, name="a")


def test_a_failed_program_returns_its_output(guest: Task) -> None:
    result = guest("vm_exec", fails=True, shell="echo out; echo err >&2; exit 3")
    assert (result["rc"], result["stdout"], result["stderr_lines"]) == (3, "out", ["err"])
    assert guest("vm_exec", fails=True, shell="kill -9")["rc"] == 137
    assert guest("vm_exec", fails=True, argv=["nothing"])["msg"].startswith("argv: ")
    late = guest("vm_exec", fails=True, shell="echo begun; sleep 9", exec_timeout=1)
    assert late["msg"].startswith("exec_timeout: ") and "begun" in late["stdout"]


def test_check_mode_assumes_that_the_vm_will_run(task: Task) -> None:
    for module, options in {
        "vm_exec": {"shell": "echo"},
        "vm_copy": {"content": "", "dest": "/a"},
    }.items():
        assert "is not running" in task(module, check=True, name="later", **options)["warnings"][0]
        assert task(module, fails=True, name="later", **options)["error"]["code"] == "not_found"


def test_a_file_is_copied_only_if_it_differs(guest: Task) -> None:
    copy = partial(guest, "vm_copy", dest="/etc/motd")
    assert copy(content="")["mode"] == "0644"
    assert not copy(content="")["changed"]
    assert copy(content="", mode="0600")["changed"]
    assert not copy(content="new", force=False)["changed"]
    replaced = copy(content="new")
    assert (replaced["changed"], replaced["size"], replaced["mode"]) == (True, 3, "0600")
    assert copy(fails=True, content="", mode="u+x")["msg"].startswith("mode: ")
    assert copy(fails=True, content="", dest="/etc")["msg"].startswith("dest: ")


def test_fetched_file_is_complete_and_never_setuid(guest: Task, tmp_path: Path) -> None:
    source, back = tmp_path / "source", tmp_path / "back"
    source.write_bytes(os.urandom(200_000))
    guest("vm_copy", src=str(source), dest="/bin/tool", mode="4777")
    fetch = partial(guest, "vm_copy", direction="from_vm", src="/bin/tool", dest=str(back))
    assert fetch(check=True)["changed"] and not back.exists()
    assert [fetch()["changed"] for _ in range(2)] == [True, False]
    assert (back.read_bytes(), back.stat().st_mode & 0o7777) == (source.read_bytes(), 0o755)
    assert fetch(fails=True, src="/bin/none")["msg"].startswith("src: ")
