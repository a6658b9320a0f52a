"""Completion of commands and resource names, tested with a real bash."""

from __future__ import annotations

import asyncio
import os
import shlex
import stat
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from blixard.cli.base.completion import TIMEOUT_SECONDS
from blixard.model import requests as r
from blixard.model.operation import Operation
from blixard.model.operation import OperationState as S
from tests.cli.conftest import REPOSITORY
from tests.support.api_node import ApiNode

SCRIPT = REPOSITORY / "packaging" / "completions" / "blixard.bash"
HELPERS = Path("/usr/share/bash-completion/bash_completion")
Complete = Callable[..., Awaitable[list[str]]]


@pytest.fixture(autouse=True)
async def vms(cluster: ApiNode) -> None:
    for name in ("web1", "web2", "db1"):
        await cluster.add_vm(name, running=False)


@pytest.fixture
def complete(endpoint: str, tmp_path: Path) -> Complete:
    """Return bash's completions for a line that is already split into words."""
    program = tmp_path / "blixard"
    program.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m blixard.cli "$@"\n')
    program.chmod(stat.S_IRWXU)

    async def ask(*words: str, endpoint: str = endpoint, helpers: bool = False) -> list[str]:
        line = " ".join(words).replace(" :", ":")
        load = f". {HELPERS}; " if helpers else ""
        process = await asyncio.create_subprocess_exec(
            *("bash", "--norc", "--noprofile", "-c"),
            f'{load}. "$SCRIPT"; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); '
            "COMP_LINE=$LINE; COMP_POINT=${#LINE}; COMP_TYPE=9; COMP_KEY=9; "
            '_blixard "$PROGRAM" "" ""; printf "%s\\n" "${COMPREPLY[@]}"',
            *("bash", *words),
            cwd=REPOSITORY,
            env={
                **os.environ,
                "BLIXARD_ENDPOINT": endpoint,
                "LINE": line,
                "PROGRAM": str(program),
                "SCRIPT": str(SCRIPT),
            },
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        out, err = await process.communicate()
        assert err == b""
        return [word for word in out.decode().splitlines() if word]

    return ask


async def test_commands_are_completed(complete: Complete) -> None:
    assert await complete("blixard", "vm", "st") == ["start", "stop"]
    assert "doctor" in await complete("blixard", "")


@pytest.mark.parametrize("command", ["show", "console"])
async def test_vm_names_are_completed(command: str, complete: Complete) -> None:
    assert await complete("blixard", "vm", command, "we") == ["web1", "web2"]


@pytest.mark.parametrize("command", ["start", "stop", "restart", "pause", "resume", "delete"])
async def test_further_vm_names_are_completed(command: str, complete: Complete) -> None:
    assert await complete("blixard", "vm", command, "web1", "db") == ["db1"]


async def test_create_does_not_offer_existing_names(complete: Complete) -> None:
    assert await complete("blixard", "vm", "create", "we") == []


async def test_snapshots_of_the_named_vm_are_completed(
    complete: Complete, cluster: ApiNode
) -> None:
    for name in ("clean", "later"):
        create = r.CreateVmSnapshotRequest(name="web1", snapshot=name)
        await cluster.node.call("VmService/CreateVmSnapshot", create)
        wait = r.WaitVmSnapshotRequest(name="web1", snapshot=name, timeout_seconds=60)
        await cluster.node.call("VmService/WaitVmSnapshot", wait)
    words = ("blixard", "vm", "snapshot", "revert")
    assert await complete(*words, "we") == ["web1", "web2"]
    assert await complete(*words, "web1", "") == ["clean", "later"]
    assert await complete(*words, "web1", "l") == ["later"]
    assert await complete(*words, "web2", "") == []
    assert await complete("blixard", "vm", "snapshot", "create", "web1", "l") == []


async def test_nodes_and_running_operations_are_completed(
    complete: Complete, cluster: ApiNode
) -> None:
    await cluster.add_node(2)
    running = Operation(id="0000000b", state=S.TRANSFERRING)
    cluster.answer("ListOperations", r.ListOperationsReply(operations=(running,)))
    assert await complete("blixard", "vm", "migrate", "web1", "--to", "n") == ["n1", "n2"]
    assert await complete("blixard", "operation", "cancel", "0") == ["0000000b"]
    assert cluster.request("ListOperations").running


async def test_images_are_completed(complete: Complete) -> None:
    assert await complete("blixard", "vm", "create", "x", "--image", "ti") == ["tiny-debian:1"]
    for command in ("show", "verify", "export", "pin", "delete"):
        assert await complete("blixard", "image", command, "tiny") == ["tiny-debian:1"]


@pytest.mark.skipif(not HELPERS.exists(), reason="needs the package bash-completion")
async def test_only_the_version_is_completed_after_a_colon(complete: Complete) -> None:
    assert await complete("blixard", "image", "show", "tiny-debian", ":", helpers=True) == ["1"]


async def test_an_endpoint_on_the_command_line_wins(complete: Complete, endpoint: str) -> None:
    words = ("blixard", "--endpoint", endpoint, "vm", "show", "d")
    assert await complete(*words, endpoint="unix:///nobody.sock") == ["db1"]


async def test_unreachable_daemon_gives_no_suggestions(complete: Complete) -> None:
    assert await complete("blixard", "vm", "show", "", endpoint="unix:///nobody.sock") == []
    assert await complete("blixard", "vm", "show", "", endpoint="nonsense") == []


async def test_completion_times_out_on_an_unresponsive_daemon(
    complete: Complete, tmp_path: Path
) -> None:
    async def hold(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    path = tmp_path / "mute.sock"
    async with await asyncio.start_unix_server(hold, path):
        async with asyncio.timeout(60 * TIMEOUT_SECONDS):
            assert await complete("blixard", "vm", "show", "", endpoint=f"unix://{path}") == []
