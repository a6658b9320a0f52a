"""The socket directory in which the target's QEMU receives a migration."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.migration import MigrationSockets
from blixard.hypervisor.host.migration_sockets import PREFIX, make_directory, remove, socket_paths
from blixard.model.errors import BlixardError, Code

LONGEST_PATH = 107  # unix(7): sun_path has 108 bytes, including the terminator


def test_longest_domain_name_fits_in_a_socket_path():
    sockets = socket_paths("x" * 63, "an operation's id, however long that is")
    paths = [getattr(sockets, name) for name in sockets.__struct_fields__]
    assert len(set(paths)) == len(paths)
    assert max(map(len, paths)) <= LONGEST_PATH
    for path in (sockets.disks, sockets.memory):  # /run/libvirt/**/*.tunnelmigrate.dest.NAME
        assert len(Path(path).relative_to("/run/libvirt").parts) == 2
        assert path.endswith(".tunnelmigrate.dest." + "x" * 63)


def test_each_operation_has_its_own_directory():
    assert socket_paths("web", "1") == socket_paths("web", "1")
    assert (
        Path(socket_paths("web", "1").disks).parent != Path(socket_paths("web", "2").disks).parent
    )


def sockets_under(root: Path) -> MigrationSockets:
    directory = root / f"{PREFIX}1234567"
    return MigrationSockets(
        **{name: f"{directory}/{name}" for name in ("control", "disks", "memory", "files")}
    )


def test_directory_is_recreated_empty_and_private(tmp_path: Path):
    sockets = sockets_under(tmp_path)
    directory = Path(sockets.control).parent
    for _ in range(2):
        make_directory(sockets, uid=os.getuid(), gid=os.getgid())
        assert directory.stat().st_mode & 0o777 == 0o700
        assert not list(directory.iterdir())
        Path(sockets.disks).touch()  # QEMU leaves it after a failure
    for _ in range(2):
        remove(sockets)
        assert not directory.exists()


def test_no_other_directory_is_touched(tmp_path: Path):
    sockets = sockets_under(tmp_path)
    (tmp_path / "mine").mkdir()
    for other in (
        replace(sockets, disks=f"{tmp_path}/mine/d"),
        MigrationSockets(**{name: f"{tmp_path}/mine/{name}" for name in sockets.__struct_fields__}),
    ):
        with pytest.raises(BlixardError) as caught:
            remove(other)
        assert caught.value.code is Code.INVALID_ARGUMENT
    assert (tmp_path / "mine").exists()
