"""A store on a real FUSE mount that fails reads, denies access, or is replaced while it hangs."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.backups import store_handle
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.storage.fuse_mount import FuseMount, fuse_mount, needs_fuse
from tests.support.vm.backups import back_up, expect_error, init, list_backups, verify_backups

pytestmark = needs_fuse

NOBODY = 65534


@pytest.fixture
def mount(tmp_path: Path) -> Iterator[FuseMount]:
    with fuse_mount(tmp_path / "fuse") as mounted:
        yield mounted


async def use_store(node: InProcessNode, mount: FuseMount) -> None:
    await node.stop()
    node.use_backup_store(str(mount.path))
    await node.start()


def marks(mount: FuseMount) -> list[str]:
    return sorted(path.name.partition("-")[0] for path in (mount.backing / "work").iterdir())


async def test_only_a_persistent_eio_is_damage(mount: FuseMount, node: InProcessNode) -> None:
    await use_store(node, mount)
    await init(node)
    backup = await back_up(node)

    mount.fail_reads("/packs/", 1)  # fails the read of a chunk table
    assert await verify_backups(node) == {backup.id: ""}
    mount.fail_reads("/packs/", 1)  # fails the read of a chunk, because the index has the table
    assert (await back_up(node)).incremental
    assert marks(mount) == []

    mount.fail_reads("/packs/", -1, then_all=True)
    assert "Input/output error" in (await expect_error(back_up(node))).message
    assert marks(mount) == [], "the entire store was unreachable"

    mount.fail_reads("/packs/", -1)
    assert all((await verify_backups(node)).values())
    assert marks(mount) == ["damaged", "unrestorable", "unrestorable"]


async def test_denied_access_names_the_remedies(node: InProcessNode, tmp_path: Path) -> None:
    with fuse_mount(tmp_path / "fuse", group=NOBODY) as mount:
        await use_store(node, mount)
        for call in (init, back_up):
            message = (await expect_error(call(node))).message
            assert "Permission denied" in message
            assert "--allow-other" in message
            assert "no_root_squash" in message


async def test_a_hung_mount_can_be_replaced_without_a_restart(
    mount: FuseMount, node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await use_store(node, mount)
    await init(node)
    mount.hang_at_next("read")
    with monkeypatch.context() as patched:
        patched.setattr(store_handle, "FIRST_RESPONSE_SECONDS", 0.5)
        assert "is not responding" in (await expect_error(list_backups(node))).message
    mount.wait_until("hung")
    assert "is not responding" in (await expect_error(init(node))).message
    mount.detach()
    await init(node)
    backup = await back_up(node)
    assert (await list_backups(node)).backups == (backup,)
