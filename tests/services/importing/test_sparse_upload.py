"""The upload of an imported VM omits the zeros of its disks."""

from __future__ import annotations

import gzip
import hashlib
import random
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.client.machine_body import SparsePacking, body_of
from blixard.foreign_vms.sparse_upload import HEADER, MAGIC, RECORD_BYTES_MAX, encode
from blixard.model.errors import BlixardError
from blixard.model.vm import WaitCondition
from blixard.model.volume import MIB
from tests.conftest import Daemons
from tests.services.importing.test_archive import exported, imported
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.archives import pack_tar

DATA = random.Random(1).randbytes(MIB + 512)
DISK = b"boot" + bytes(5 * MIB - 4) + DATA + bytes(2 * MIB - 512)


@pytest.fixture
def config(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("source")
    (directory / "disk.raw").write_bytes(DISK)
    (directory / "100.conf").write_text("name: db\nmemory: 64\nvirtio0: local:100/disk.raw\n")
    return directory / "100.conf"


async def test_only_data_is_sent(empty: InProcessNode, config: Path) -> None:
    packing = await body_of(config, directories=(), files={}, dry_run=False, progress=None)
    assert isinstance(packing, SparsePacking)
    body = b"".join([part async for part in packing()])
    assert len(body) < 1.2 * len(DATA)
    for damaged, error in (
        (body[:-5000], "truncated"),
        (MAGIC + HEADER.pack(RECORD_BYTES_MAX + 1, 0), "invalid length"),
        (MAGIC + encode(gzip.compress(pack_tar(("100.conf", b"")))), "uncompressed tar archive"),
    ):
        with pytest.raises(BlixardError, match=error):
            await imported(empty, damaged)
    await imported(empty, body)
    assert empty.vm("db").image_sha256 == hashlib.sha256(DISK).hexdigest()


@pytest.mark.parametrize("kind", ["description first", "description last", "export"])
async def test_zeros_of_an_archive_are_not_sent(
    empty: InProcessNode, config: Path, kind: str
) -> None:
    members = [("100.conf", config.read_bytes()), ("disk.raw", DISK)]
    content = pack_tar(*(members[::-1] if kind == "description last" else members))
    if kind == "export":
        await imported(empty, content)
        await empty.wait("db", WaitCondition.DEFINED)
        (empty.root / "vms" / empty.vm("db").uuid / "root.qcow2").write_bytes(DISK)
        content = await exported(empty, "db")
    archive = config.with_name("db.tar")
    archive.write_bytes(content)
    packing = await body_of(archive, directories=(), files={}, dry_run=False, progress=None)
    body = b"".join([part async for part in packing()])
    assert bytes(8192) in content and bytes(8192) not in body
    await imported(empty, body, "sparse")
    await imported(empty, content, "plain")
    assert empty.vm("sparse").image_sha256 == empty.vm("plain").image_sha256


@pytest.mark.long
def test_client_uploads_to_a_real_daemon(daemons: Daemons, config: Path) -> None:
    daemon = daemons()
    daemon.start()
    with Client(daemon.endpoint) as client:
        assert client.import_vm(config).image_sha256 == hashlib.sha256(DISK).hexdigest()
