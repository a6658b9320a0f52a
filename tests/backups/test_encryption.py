"""An encrypted store hides and authenticates its data, and needs the right key on each node."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pyrage
import pytest
from blake3 import blake3
from msgspec.structs import replace

from blixard.backups import directory, manifest
from blixard.backups.cipher import PLAIN
from blixard.backups.keys import create_key, load_cipher
from blixard.backups.manifest import Manifest, StoredContent
from blixard.backups.packs import CorruptDataError
from blixard.backups.scrub import Scrubber
from blixard.config.loader import ConfigError, load
from blixard.hypervisor.fake import content
from blixard.model import requests as r
from blixard.model.vm_backup import VmBackupStore
from tests.backups.conftest import IMAGE, SECRET
from tests.backups.test_store import SharedStore, a_manifest
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backups import (
    BLOCK,
    back_up,
    delete,
    disks,
    expect_error,
    init,
    list_backups,
    restore,
    seeded_bytes,
    store_files,
    store_path,
    verify_backups,
    volume,
)


@pytest.fixture
def key(tmp_path: Path) -> Path:
    create_key(tmp_path / "nas.key")
    return tmp_path / "nas.key"


def use_key(node: InProcessNode, key: Path | None) -> None:
    node.pipeline.node_ctx.backups.keys = {} if key is None else {"nas": key}


async def describe(node: InProcessNode) -> VmBackupStore:
    reply = await node.call("VmService/ListVmBackupStores", r.ListVmBackupStoresRequest())
    store: VmBackupStore = reply.stores[0]
    return store


def stored_data(node: InProcessNode) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in store_files(store_path(node), "")}


async def test_a_new_cluster_restores_everything_with_only_the_key(
    node: InProcessNode, other: InProcessNode, key: Path
) -> None:
    first = await back_up(node)
    content.write(volume(node, "data"), 5 * BLOCK, seeded_bytes("changed"))
    second = await back_up(node)
    assert second.incremental and second.written_bytes < 2 * BLOCK
    assert not (await delete(node, first)).warnings
    assert await verify_backups(other) == {second.id: ""}
    await restore(other, keep_identity=True)
    assert disks(other) == disks(node)
    secrets = other.pipeline.node_ctx.secrets
    assert other.vm("web1").user_data_fingerprint == secrets.fingerprint(SECRET)
    store = await describe(other)
    assert (store.encrypted, store.key_id, store.problem) == (True, load_cipher(key).key_id, "")


async def test_the_store_and_the_index_reveal_no_content(node: InProcessNode, key: Path) -> None:
    await back_up(node)
    indexes = [path.read_bytes() for path in store_files(node.root, "backup-indexes")]
    stored = b"".join(stored_data(node).values())
    block = seeded_bytes("data", 2 * BLOCK)[:BLOCK]
    for secret in (block[:32], IMAGE[:32], blake3(block).digest(), b"correct-horse", b'"shop"'):
        assert secret not in b"".join([stored, *indexes])
    chunk_name = load_cipher(key).digest(block)
    assert chunk_name in b"".join(indexes) and chunk_name not in stored


async def test_a_node_without_the_right_key_changes_nothing(
    node: InProcessNode, key: Path, tmp_path: Path
) -> None:
    backup = await back_up(node)
    before = stored_data(node)
    create_key(tmp_path / "wrong")
    (tmp_path / "garbage").touch(0o600)
    (tmp_path / "garbage").write_text("AGE-SECRET-KEY-1NONSENSE\n")
    (tmp_path / "empty").touch(0o600)
    shutil.copy(key, tmp_path / "public")
    (tmp_path / "public").chmod(0o644)
    for name, problem in {
        "": "name that key's file in backup.keys",
        "wrong": f"is encrypted with key {load_cipher(key).key_id}, but the given key is",
        "missing": "cannot be read (No such file or directory)",
        "garbage": "has a wrong checksum",
        "empty": "must contain exactly one line",
        "public": "chmod 600",
    }.items():
        use_key(node, tmp_path / name if name else None)
        for call in (back_up(node), list_backups(node), delete(node), verify_backups(node)):
            message = (await expect_error(call)).message
            assert problem in message and "on node n1" in message
        assert problem in (await describe(node)).problem
        assert problem in node.runtime.node_ctx.backups.key_errors[backup.store]
    assert stored_data(node) == before
    listed = await node.call("ProblemService/ListProblems", r.ListProblemsRequest())
    assert "is missing or wrong on n1" in str(listed.problems)
    use_key(node, key)
    assert await verify_backups(node) == {backup.id: ""}
    assert not node.runtime.node_ctx.backups.key_errors[backup.store]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_key_file_is_read_as_editors_save_it(key: Path, encoding: str) -> None:
    key_id = load_cipher(key).key_id
    key.write_text(key.read_text(), encoding, newline="\r\n")
    assert load_cipher(key).key_id == key_id


async def test_a_replaced_marker_does_not_turn_encryption_off(node: InProcessNode) -> None:
    marker = store_path(node) / directory.MARKER
    marker.write_text(json.dumps({"format": 1, "id": json.loads(marker.read_text())["id"]}))
    assert "is not encrypted, but a key is given" in (await expect_error(back_up(node))).message
    assert list(stored_data(node)) == [marker]


async def test_a_lost_marker_is_recreated_only_with_the_same_key(
    node: InProcessNode, key: Path, tmp_path: Path
) -> None:
    backup = await back_up(node)
    (store_path(node) / directory.MARKER).unlink()
    create_key(tmp_path / "wrong")
    for other_key in (None, tmp_path / "wrong"):
        use_key(node, other_key)
        assert "backups that do not match" in (await expect_error(init(node))).message
    use_key(node, key)
    await init(node)
    assert await verify_backups(node) == {backup.id: ""}


async def test_a_scrub_finds_a_modified_chunk_and_a_backup_repairs_it(node: InProcessNode) -> None:
    backup = await back_up(node)
    (pack,) = store_files(store_path(node), "packs")
    data = bytearray(pack.read_bytes())
    data[100] ^= 1
    pack.write_bytes(data)
    stores = node.pipeline.node_ctx.backups
    await Scrubber(stores, "nas", interval_ms=1, bytes_per_second=1 << 40, now_ms=lambda: 5).step()
    assert (await list_backups(node)).backups[0].damage
    repaired = await back_up(node)
    assert await verify_backups(node) == {backup.id: "", repaired.id: ""}


def test_files_written_without_the_key_are_refused(tmp_path: Path) -> None:
    shared = SharedStore(tmp_path, tmp_path / "key")
    saved = shared.begin([1])()
    store = shared.open_store()
    identity = pyrage.x25519.Identity.from_str((tmp_path / "key").read_text().split()[-1])
    plain = manifest.encode_manifest(saved, PLAIN)
    for forged in (plain, pyrage.encrypt(plain, [identity.to_public()])):
        shared.file(saved).write_bytes(forged)
        with pytest.raises(CorruptDataError):
            store.directory.read_manifest(manifest.label_of(saved.backup))
    (pack,) = store_files(shared.path, "packs")
    renamed = pack.rename(pack.with_name(pack.name[:-1] + "f"))
    with pytest.raises(CorruptDataError, match="damaged chunk table"):
        store.directory.read_pack_table(renamed.name)
    for opened in shared.opened:
        opened.close()


@pytest.mark.parametrize("label_count", [0, 64])
def test_a_listing_reads_only_the_start_of_a_large_manifest(
    tmp_path: Path, label_count: int
) -> None:
    shared = SharedStore(tmp_path, tmp_path / "key")
    backup, body = a_manifest(StoredContent(1 << 40, dict.fromkeys(range(20_000), "ab" * 32)))
    backup = replace(backup, labels={f"label{n}": "x" * 1024 for n in range(label_count)})
    saved, label = Manifest(backup, body), manifest.label_of(backup)
    (shared.path / "backups").mkdir()
    encoded = manifest.encode_manifest(saved, shared.cipher)
    store = shared.open_store().directory
    shared.file(saved).write_bytes(encoded)
    assert store.read_manifest(label) == saved
    shared.file(saved).write_bytes(encoded[:200_000])
    assert store.read_head(label).backup == backup
    with pytest.raises(CorruptDataError):
        store.read_manifest(label)
    for opened in shared.opened:
        opened.close()


def test_a_key_for_an_unknown_store_is_refused() -> None:
    with pytest.raises(ConfigError, match='"nsa" is not a store'):
        load(None, {}, {"backup.stores": "nas=/mnt/nas", "backup.keys": "nsa=/etc/nas.key"})
