"""What a reply warns of reaches people and programs; against a whole node in this process."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.client import AsyncClient
from blixard.model.vm import VmSpec
from blixard.transport.http.server import HttpServer
from tests.cli.conftest import Ran, Run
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


def said(ran: Ran) -> str:
    """The command's last line."""
    return ran.out.splitlines()[-1]


async def test_a_warning_is_a_line_on_standard_error(
    run: Run, endpoint: str, tmp_path: Path
) -> None:
    data = tmp_path / "user-data"
    data.write_text(TABS)
    ran = await run("vm", "create", "web1", "--image", "tiny", "--user-data", str(data))
    assert (ran.code, said(ran)) == (0, "web1 is running on n1")
    assert ran.err.startswith("blixard: warning: user_data, line 3: ")
    assert len(ran.err.splitlines()) == 1
    data.write_text(TABS.replace("\t", "  "))
    ran = await run("vm", "update", "web1", "--user-data", str(data))
    assert ran.err == ""
    assert "web1 is changed\n" in ran.out and "cloud-init clean" in said(ran)
    ran = await run("vm", "update", "web1", "--user-data", str(data))
    assert said(ran) == "web1 is unchanged"


async def test_a_program_gets_warnings_where_it_says_and_in_its_log_otherwise(
    endpoint: str, caplog: pytest.LogCaptureFixture
) -> None:
    spec, heard = VmSpec(name="web1", image="tiny", user_data=TABS), list[str]()
    async with asyncio.timeout(60), AsyncClient(endpoint, on_warning=heard.append) as client:
        await client.create_vm(spec)
    assert caplog.messages == []
    async with asyncio.timeout(60), AsyncClient(endpoint) as client:
        await client.apply_vm(spec)
    assert caplog.messages == heard and heard[0].startswith("user_data, line 3: ")
