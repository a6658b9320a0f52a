"""FetchVmImage over SFTP."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from tests.services.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.network.web_server import web_server
from tests.support.ssh.sshd import find_sshd, sshd

SHA = hashlib.sha256(CONTENT).hexdigest()
KEY = "VmImageService/FetchVmImage"


async def fetch(node: InProcessNode, url: str) -> r.ImportProgress:
    request = r.FetchVmImageRequest(name="far", version="1", url=url)
    return [item async for item in node.stream(KEY, request)][-1]


@pytest.mark.skipif(find_sshd() is None, reason="sshd is not installed")
async def test_image_is_fetched_only_from_a_known_host(tmp_path: Path) -> None:
    source = tmp_path / "disk.raw"
    source.write_bytes(CONTENT)
    (tmp_path / "sshd").mkdir()
    with sshd(tmp_path / "sshd") as server:
        known = tmp_path / "known_hosts"
        node = InProcessNode(tmp_path / "node")
        images = replace(
            node.settings.images,
            sftp_known_hosts_file=str(known),
            sftp_key_file=str(server.key_file),
        )
        node.settings = replace(node.settings, images=images)
        await node.start()
        url = f"sftp://{server.user}@127.0.0.1:{server.port}{source}"
        known.write_text("")
        with pytest.raises(BlixardError, match="SHA256:"):
            await fetch(node, url)
        known.write_text(server.known_hosts_line())
        last = await fetch(node, url)
        assert last.changed and last.image is not None
        assert (last.image.name, last.image.sha256) == ("far", SHA)
        assert node.images.path(SHA).read_bytes() == CONTENT
        await node.stop()


async def test_sftp_is_refused_without_its_settings(empty: InProcessNode) -> None:
    async with web_server() as server:
        with pytest.raises(BlixardError, match=r"images\.sftp_known_hosts_file") as caught:
            await fetch(empty, f"sftp://me@127.0.0.1:{server.port}/disk.raw")
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "url")


@pytest.mark.parametrize("tenants", [(), ("acme",)])
async def test_sftp_with_the_node_key_requires_a_cluster_admin(
    empty: InProcessNode, tenants: tuple[str, ...]
) -> None:
    for scheme in ("sftp", "SFTP"):
        async with web_server() as server:
            url = f"{scheme}://me@127.0.0.1:{server.port}/disk.raw"
            request = r.FetchVmImageRequest(name="far", version="1", url=url)
            with pytest.raises(BlixardError, match="this node's own SSH key") as caught:
                items = empty.stream(KEY, request, role=Role.OPERATOR, tenants=tenants)
                assert [item async for item in items] == []
        assert (caught.value.code, caught.value.field) == (Code.PERMISSION_DENIED, "url")
        expected = "requires a token without tenants" if tenants else "it requires role admin"
        assert expected in caught.value.message


@pytest.mark.parametrize(
    "url",
    [
        "sftp://me:s3cret@files.example/disk.raw",
        "sftp://me:@files.example/disk.raw",
        "sftp://:s3cret@files.example/disk.raw",
        "sftp://files.example/disk.raw",
        "sftp://m%65@files.example/disk.raw",
        "sftp://me@files.example",
        "sftp://me@files.example/",
        "sftp://me@files.example/disk.raw?x=s3cret",
        "sftp://me@files.example/disk.raw?",
        "sftp://me@files.example/disk%00.raw",
        "sftp://me@files.example:0/disk.raw",
        "sftp://me@files.example:99999/disk.raw",
        "sftp://me@/disk.raw",
    ],
)
async def test_invalid_url_is_refused_without_leaking_its_password(
    empty: InProcessNode, capsys: pytest.CaptureFixture[str], url: str
) -> None:
    with pytest.raises(BlixardError) as caught:
        await fetch(empty, url)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "url")
    output = capsys.readouterr()
    assert "s3cret" not in str(caught.value) + output.out + output.err
