"""``blixard vm export`` and ``blixard vm import``: requests and files."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

import pytest

from blixard.model import requests as r
from blixard.model.vm import Power
from blixard.services.base.call import Call
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode

CREATE = ("vm", "create", "web1", "--image", "tiny-debian:1")
CONTENT = b"begin" + bytes(5000) + b"end"


def archive_parts(sha256: str = "") -> list[r.VmArchivePart]:
    total = len(CONTENT)
    return [
        r.VmArchivePart(prepared_bytes=1),
        r.VmArchivePart(data=b"begin", total_bytes=total),
        r.VmArchivePart(
            zeros=5000,
            data=b"end",
            total_bytes=total,
            sha256=sha256 or hashlib.sha256(CONTENT).hexdigest(),
        ),
    ]


@pytest.fixture
def received(cluster: ApiNode) -> list[bytes]:
    """The bodies of imports. Any body is accepted, and results in a VM."""
    bodies = []

    async def import_vm(call: Call) -> r.VmReply:
        bodies.append(b"".join([data async for data in call.body]))
        name = call.request.name or "archived"
        await cluster.add_vm(name, running=call.request.power is Power.RUNNING)
        return r.VmReply(vm=cluster.vms[name])

    cluster.override("ImportVm", import_vm)
    return bodies


async def test_export_writes_a_file(run: Run, cluster: ApiNode, tmp_path: Path) -> None:
    await run(*CREATE)
    cluster.answer("ExportVm", *archive_parts())
    file = tmp_path / "web1.tar"
    assert await run("vm", "export", "web1", str(file)) == (
        0,
        f"web1 is exported to {file} (4.9 KiB)\n",
        "",
    )
    assert file.read_bytes() == CONTENT
    again = await run("vm", "export", "web1", str(file))
    assert again.code == 1 and again.err.endswith("exists\nhint: --force replaces the file\n")
    forced = await run("vm", "export", "web1", str(file), "--force", "-o", "json")
    assert json.loads(forced.out) == {"name": "web1", "file": str(file), "size_bytes": 5008}


async def test_corrupt_or_truncated_export_is_not_kept(
    run: Run, cluster: ApiNode, tmp_path: Path
) -> None:
    await run(*CREATE)
    directory = tmp_path / "there"
    directory.mkdir()
    for parts in (archive_parts("0" * 64), archive_parts()[:-1]):
        cluster.answer("ExportVm", *parts)
        result = await run("vm", "export", "web1", str(directory / "x"))
        assert result.code == 1 and "export it again" in result.err
        assert list(directory.iterdir()) == []


async def test_import_sends_the_file(
    run: Run, received: list[bytes], cluster: ApiNode, tmp_path: Path
) -> None:
    file = tmp_path / "web1.tar"
    file.write_bytes(CONTENT)
    result = await run("vm", "import", str(file))
    assert (result.code, result.out, result.err) == (0, "archived is stopped on n1\n", "")
    assert received == [CONTENT]
    assert cluster.calls[0].request == r.ImportVmRequest(power=Power.STOPPED)
    options = ("--name", "web2", "--memory", "1GiB", "--hostname", "www", "--start")
    assert (await run("vm", "import", str(file), *options)).out == "web2 is running on n1\n"
    assert cluster.calls[-2].request == r.ImportVmRequest(
        name="web2", memory_mib=1024, hostname="www", power=Power.RUNNING
    )


@pytest.mark.usefixtures("received")
async def test_import_names_the_root_disk(run: Run, cluster: ApiNode, tmp_path: Path) -> None:
    for name in ("a", "b"):
        (tmp_path / name).write_bytes(CONTENT)
    conf = tmp_path / "7.conf"
    conf.write_text("name: two\nsata0: local:a\nsata1: local:b\n")
    assert (await run("vm", "import", str(conf), "--root-disk", "sata1")).code == 0
    assert cluster.calls[0].request == r.ImportVmRequest(power=Power.STOPPED, root_disk="sata1")
    result = await run("vm", "import", str(conf), "--root-disk", "sata2")
    assert result.code == 1 and "give one of sata0, sata1" in result.err


async def test_invalid_import_is_rejected_before_any_call(
    run: Run, cluster: ApiNode, tmp_path: Path
) -> None:
    assert (await run("vm", "import", str(tmp_path / "none"))).code == 1
    file = tmp_path / "web1.tar"
    file.write_bytes(CONTENT)
    for options in (("--name", "a" * 10_000), ("--vcpus", "0"), ("--hostname", "-")):
        result = await run("vm", "import", str(file), *options)
        assert result.code in {1, 2} and len(result.err) < 1000
    assert cluster.names() == []
