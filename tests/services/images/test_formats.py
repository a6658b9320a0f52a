"""Imports real files of each format by each method, and checks the table in the docs.

The table is in docs/design/images.md. Set WRITE_TABLE=1 to regenerate it after a change.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
from pathlib import Path
from typing import Any

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image, ImageFormat, SourceFile
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.images.published_formats import RECIPES, make_all, shell
from tests.support.network.web_server import file, web_server

PAGE = Path(__file__).parents[3] / "docs/design/images.md"
HEAD = "| file | result of the import |\n|---|---|\n"
STORED_UNCHANGED = {"bare.img", "disc.iso"}


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("published")
    make_all(directory)
    return directory


async def imported(node: InProcessNode, method: str, path: Path, **overrides: Any) -> Any:
    """Import a file by the given method, and return the last reply."""
    overrides = {"name": "it", "version": "1"} | overrides
    content = path.read_bytes()
    if method == "upload":
        return await node.upload(content, **overrides)
    if method == "url":
        overrides.setdefault("checksum", hashlib.sha256(content).hexdigest())
        async with web_server(file(content)) as server:
            fetch = r.FetchVmImageRequest(url=server.url(f"/{path.name}"), **overrides)
            return [item async for item in node.stream("VmImageService/FetchVmImage", fetch)][-1]
    copy = Path(shutil.copy(path, node.import_dir))
    copy.chmod(0o600 if method == "private path" else 0o644)
    share = r.ShareVmImageRequest(path=str(copy), **overrides)
    return [item async for item in node.stream("VmImageService/ShareVmImage", share)][-1]


async def result(node: InProcessNode, method: str, path: Path) -> str:
    """Import, verify and delete a file, and return the outcome as the table words it."""
    try:
        image: Image = (await imported(node, method, path)).image
    except BlixardError as error:
        assert error.code is Code.INVALID_ARGUMENT, error
        outcome = f"refused: {error.message}"
    else:
        stored, sha256 = (
            node.images.path(image.sha256),
            hashlib.sha256(path.read_bytes()).hexdigest(),
        )
        if path.name not in STORED_UNCHANGED:
            shell(path.parent, f"qemu-img compare -f raw -F {image.format} disk.raw {stored}")
            assert image.virtual_size_bytes == (path.parent / "disk.raw").stat().st_size
        assert (image.source or image).sha256 == sha256
        origin = f"made of {image.source.form}" if image.source else "as it is"
        outcome = f"{image.format}, {origin}"
        await node.call(
            "VmImageService/DeleteVmImage", r.DeleteVmImageRequest(name="it", version="1")
        )
    assert [entry for entry in node.images.root.rglob("*") if entry.is_file()] == []
    return outcome


def table_row(what: str, outcome: str) -> str:
    """Return a row of the table, with commands formatted as code."""
    marked = re.sub(r"(qemu-img .*|--format raw)", r"`\1`", outcome)
    return f"| {what} | {marked} |\n"


@pytest.mark.slow
async def test_table_in_the_docs_matches_the_import_results(
    empty: InProcessNode, files: Path
) -> None:
    rows = [table_row(row.what, await result(empty, "upload", files / row.file)) for row in RECIPES]
    before, _, rest = PAGE.read_text().partition(HEAD)
    table, _, after = rest.partition("\n\n")
    if os.environ.get("WRITE_TABLE"):
        PAGE.write_text(f"{before}{HEAD}{''.join(rows)}\n{after}")
    else:
        assert f"{table.rstrip()}\n".splitlines(keepends=True) == rows


SAMPLE = {"disk.qcow2.xz", "vm.ova", "fixed.vhd", "page.qcow2"}


@pytest.mark.parametrize("method", ["path", "private path", "url"])
@pytest.mark.parametrize("every", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_every_import_method_gives_the_same_result(
    empty: InProcessNode, files: Path, method: str, every: bool
) -> None:
    for row in RECIPES:
        if every or row.file in SAMPLE:
            assert (
                table_row(row.what, await result(empty, method, files / row.file))
                in PAGE.read_text()
            )


@pytest.mark.parametrize(
    "name", ["disk.luks", "secret.qcow2", "child.qcow2", "child.vmdk", "split.vmdk", "disk.qed"]
)
async def test_command_suggested_by_a_refusal_produces_an_importable_disk(
    empty: InProcessNode, files: Path, tmp_path: Path, name: str
) -> None:
    advice = re.search("qemu-img .*", await result(empty, "upload", files / name))
    assert advice is not None
    line = advice[0].replace("SOURCE", name).replace("PASSWORD_FILE", "password")
    shell(files, line.replace("TARGET", "advised"))
    assert await result(empty, "upload", files / "advised.qcow2") == "qcow2, as it is"


async def test_dirty_qcow2_is_repaired_by_the_suggested_command(
    empty: InProcessNode, files: Path
) -> None:
    content = bytearray((files / "disk.qcow2").read_bytes())
    content[79] |= 1  # dirty
    (path := files / "dirty.qcow2").write_bytes(content)
    advice = (await result(empty, "upload", path)).partition("repair it: ")[2]
    shell(files, advice.replace("SOURCE", path.name))
    assert await result(empty, "upload", path) == "qcow2, as it is"


async def test_file_declared_raw_is_stored_unchanged(empty: InProcessNode, files: Path) -> None:
    for version, name in enumerate(("disk.luks", "page.qcow2", "vm.ova")):
        reply = await imported(
            empty, "upload", files / name, format=ImageFormat.RAW, version=str(version)
        )
        assert reply.image.sha256 == hashlib.sha256((files / name).read_bytes()).hexdigest()
        assert bool(reply.warnings) == (name == "vm.ova")
    # The existing name keeps the archive as a raw disk; under a new name it is unpacked.
    assert not (await imported(empty, "upload", files / "vm.ova", version="2")).changed
    unpacked = await imported(
        empty, "upload", files / "vm.ova", sha256=reply.image.sha256, version="3"
    )
    assert unpacked.image.source.form == "vmdk in tar"


@pytest.mark.parametrize("method", ["upload", "path", "url"])
async def test_vendor_checksum_is_verified_and_stored(
    empty: InProcessNode, files: Path, method: str
) -> None:
    path = files / "disk.raw.zst"
    sha256, sha512 = (
        hashlib.new(kind, path.read_bytes()).hexdigest() for kind in ("sha256", "sha512")
    )
    with pytest.raises(BlixardError, match=f"the content has {sha512}") as caught:
        await imported(empty, method, path, checksum=sha512[::-1])
    assert (caught.value.field, await empty.images.list()) == ("checksum", ())
    first = await imported(empty, method, path, checksum=f"{sha512.upper()} *{path.name}\r\n")
    assert first.image.source == SourceFile(form="raw in zstd", sha256=sha256, sha512=sha512)
    # The source is not read again, so a different file goes unnoticed.
    for checksum in (f"sha512:{sha512}", f"SHA256:{sha256.upper()}", first.image.sha256):
        assert not (await imported(empty, method, files / "page.qcow2", checksum=checksum)).changed
        apply = r.ApplyVmImageRequest(name="it", version="1", checksum=checksum)
        applied = await empty.call("VmImageService/ApplyVmImage", apply)
        assert (applied.changed, applied.needs_content) == (False, False)
    with pytest.raises(BlixardError, match=f"imported from a file with sha512 {sha512}"):
        await imported(empty, method, path, checksum=sha512[::-1])


async def test_sha512_is_added_to_an_existing_image(empty: InProcessNode, files: Path) -> None:
    path = files / "disk.qcow2"
    sha512 = hashlib.sha512(path.read_bytes()).hexdigest()
    assert (await imported(empty, "upload", path)).image.source is None
    apply = r.ApplyVmImageRequest(name="it", version="1", checksum=sha512)
    assert (await empty.call("VmImageService/ApplyVmImage", apply)).needs_content
    assert (await imported(empty, "upload", path, checksum=sha512)).image.source.sha512 == sha512
    assert not (await empty.call("VmImageService/ApplyVmImage", apply)).changed


@pytest.mark.parametrize("packer", ["gzip -1", "xz -0", "zstd -q", "zip -q"])
async def test_decompression_bomb_is_refused_at_the_limit(
    empty: InProcessNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, packer: str
) -> None:
    monkeypatch.setattr("blixard.images.importing.prepare.OUTPUT_LIMIT_BYTES_MIN", 2 << 20)
    monkeypatch.setattr("blixard.images.importing.prepare.EXPANSION_RATIO_MAX", 10)
    shell(tmp_path, f"head -c 3M /dev/zero | {packer} > bomb")
    assert "unpacks to more than 2.0 MiB" in await result(empty, "upload", tmp_path / "bomb")
