"""The documented restores that need only the store and its key, and no cluster."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from blixard.backups.keys import create_key
from blixard.hypervisor.fake import content
from blixard.model.vm import WaitCondition
from tests.backups.conftest import SECRET
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.programs.command import run_command
from tests.support.programs.daemon import ROOT
from tests.support.vm.backups import (
    BLOCK,
    back_up,
    disk,
    seeded_bytes,
    store_files,
    store_path,
    volume,
)

pytestmark = [pytest.mark.slow, pytest.mark.programs]

GUIDE = ROOT / "docs/guides/restore.md"


@pytest.fixture
def key(tmp_path: Path) -> Path:
    create_key(tmp_path / "nas.key")
    return tmp_path / "nas.key"


def seen_by_guest(path: Path) -> bytes:
    data = content.DiskContent(path)
    return data.read(0, data.size_bytes)


async def blixard(*arguments: object) -> subprocess.CompletedProcess[str]:
    return await asyncio.to_thread(run_command, *map(str, arguments))


async def test_the_guide_restores_with_only_the_key(
    node: InProcessNode, key: Path, tmp_path: Path
) -> None:
    await back_up(node)
    content.write(volume(node, "data"), 0, b"newest")
    backup = await back_up(node)
    root, data = seen_by_guest(disk(node)), seen_by_guest(volume(node, "data"))
    store = shutil.copytree(store_path(node), tmp_path / "copy")
    await node.stop()
    shutil.rmtree(node.root)

    target = tmp_path / "restored"
    paths = {"/mnt/nas/blixard": store, "nas.key": key, "web1-restored": target}
    listing, extraction = [
        await blixard(*(paths.get(word, word) for word in shlex.split(line, comments=True)))
        for line in re.findall(r"^blixard (vm backup extract .*)", GUIDE.read_text(), re.M)
    ]
    assert backup.id in listing.stdout, listing.stderr
    assert (extraction.returncode, extraction.stderr) == (0, "")
    assert (target / "root.raw").read_bytes() == root
    assert (target / "volume-data.raw").read_bytes() == data
    assert (target / "root.raw").stat().st_blocks * 512 < 1 << 20
    assert (target / "user-data").read_text() == SECRET
    assert json.loads((target / "vm.json").read_text())["spec"]["labels"] == {"team": "shop"}
    assert target.stat().st_mode & 0o077 == 0


async def test_the_format_can_be_read_without_blixard(
    node: InProcessNode, key: Path, tmp_path: Path
) -> None:
    await back_up(node)
    (manifest,) = store_files(store_path(node), "backups")
    script = ROOT / "docs/examples/read_encrypted_backup.py"
    for part, output in ((":image", "root"), (":root", "root"), ("data", "data")):
        command = [sys.executable, script, key, manifest, part, tmp_path / output]
        await asyncio.to_thread(subprocess.run, command, check=True)
    assert (tmp_path / "root").read_bytes() == seen_by_guest(disk(node))
    assert (tmp_path / "data").read_bytes() == seen_by_guest(volume(node, "data"))


async def test_a_qcow2_image_is_merged_into_the_root_disk(
    node: InProcessNode, key: Path, tmp_path: Path
) -> None:
    image = seeded_bytes("base", BLOCK) * 4
    (tmp_path / "raw").write_bytes(image)
    convert = ["qemu-img", "convert", "-c", "-O", "qcow2", tmp_path / "raw", tmp_path / "qcow2"]
    subprocess.run(convert, check=True)
    await node.upload((tmp_path / "qcow2").read_bytes(), name="packed")
    await node.apply("web2", image="packed", disk_mib=1)
    await node.wait("web2", WaitCondition.DEFINED)
    content.zero(disk(node, "web2"), 0, BLOCK)
    content.write(disk(node, "web2"), 2 * BLOCK, b"x" * BLOCK)
    await back_up(node, "web2")
    options = ("--key", key, "--to", tmp_path / "out")
    result = await blixard("vm", "backup", "extract", store_path(node), "web2", *options)
    assert result.returncode == 0, result.stderr
    expected = bytes(BLOCK) + image[:BLOCK] + b"x" * BLOCK + image[:BLOCK]
    assert (tmp_path / "out/root.raw").read_bytes() == expected.ljust(1 << 20, b"\0")


@pytest.mark.long
async def test_failures_name_the_cause_and_leave_nothing(
    node: InProcessNode, key: Path, tmp_path: Path
) -> None:
    await back_up(node)
    (tmp_path / "out").mkdir()

    async def failure(*arguments: object, target: Path = tmp_path / "out/web1") -> str:
        command = ("vm", "backup", "extract", store_path(node), "--to", target)
        result = await blixard(*command, *arguments)
        assert result.returncode and not list((tmp_path / "out").iterdir())
        return result.stderr

    assert (await blixard("vm", "backup", "keygen", tmp_path / "wrong")).returncode == 0
    assert "File exists" in (await blixard("vm", "backup", "keygen", key)).stderr
    subprocess.run(["age-keygen", "-o", tmp_path / "from-age"], check=True, capture_output=True)
    assert "--key" in await failure("web1")
    for wrong in ("wrong", "from-age"):
        assert "but the given key is" in await failure("web1", "--key", tmp_path / wrong)
    assert "no such backup" in await failure("web9", "--key", key)
    assert "already exists" in await failure("web1", "--key", key, target=tmp_path / "out")
    store_files(store_path(node), "packs")[0].unlink()
    assert "missing or damaged" in await failure("web1", "--key", key)


@pytest.mark.long
async def test_an_unencrypted_store_of_an_older_version_is_extracted(tmp_path: Path) -> None:
    store = Path(__file__).with_name("store-1")
    result = await blixard("vm", "backup", "extract", store, "web1", "--to", tmp_path / "out")
    assert result.returncode == 0, result.stderr
    assert (tmp_path / "out/root.raw").read_bytes()[20 << 20 :].startswith(b"what the guest wrote")
