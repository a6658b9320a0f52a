"""Warnings in replies reach CLI users and library callers. Uses a complete in-process node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.client import AsyncClient
from blixard.model.vm import VmSpec
from blixard.transport.http.server import HttpServer
from tests.cli.conftest import CommandResult, Run
from tests.support.clusters.in_process_node import InProcessNode

TABS = "#cloud-config\nusers:\n\t- name: anna\n"

pytestmark = pytest.mark.usefixtures("silent_node")


@pytest.fixture
async def endpoint(tmp_path: Path) -> AsyncIterator[str]:
    node = InProcessNode(tmp_path / "node")
    await node.start()
    await node.upload(b"boot" * 1024)
    server = HttpServer(node.pipeline)
    await server.listen_unix(tmp_path / "api.sock")
    yield f"unix://{tmp_path}/api.sock"
    await server.close(grace_seconds=0.0)
    await node.stop()


def last_line(result: CommandResult) -> str:
    return result.out.splitlines()[-1]


async def test_a_warning_is_a_line_on_standard_error(
    run: Run, endpoint: str, tmp_path: Path
) -> None:
    data = tmp_path / "user-data"
    data.write_text(TABS)
    result = await run("vm", "create", "web1", "--image", "tiny", "--user-data", str(data))
    assert (result.code, last_line(result)) == (0, "web1 is running on n1")
    assert result.err.startswith("blixard: warning: user_data, line 3: ")
    assert len(result.err.splitlines()) == 1
    data.write_text(TABS.replace("\t", "  "))
    result = await run("vm", "update", "web1", "--user-data", str(data))
    assert "'cloud-init clean' in the guest, and then 'blixard vm restart web1'" in result.err
    assert last_line(result) == "web1 is changed"
    result = await run("vm", "update", "web1", "--user-data", str(data))
    assert last_line(result) == "web1 is unchanged"


async def test_client_passes_warnings_to_the_callback_or_else_logs_them(
    endpoint: str, caplog: pytest.LogCaptureFixture
) -> None:
    spec, received = VmSpec(name="web1", image="tiny", user_data=TABS), list[str]()
    async with asyncio.timeout(60), AsyncClient(endpoint, on_warning=received.append) as client:
        await client.create_vm(spec)
    assert caplog.messages == []
    async with asyncio.timeout(60), AsyncClient(endpoint) as client:
        await client.apply_vm(spec)
    assert caplog.messages == received and received[0].startswith("user_data, line 3: ")
