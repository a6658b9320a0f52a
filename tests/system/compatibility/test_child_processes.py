"""A daemon whose files were replaced starts the child processes of another version."""

from __future__ import annotations

import asyncio
import gzip
import json
import shutil
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from blixard.backups.store_io.path import Connection, StorePath
from blixard.backups.store_io.protocol import Request
from blixard.backups.store_io.server import serve
from blixard.client.blocking import Client
from blixard.model.pool import PoolSpec
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import ANY_PORT, ROOT, DaemonProcess, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.support.waiting import wait_until
from tests.system.compatibility.version import LAST_RELEASE, Release, run_with
from tests.system.compatibility.work_0_13 import pools_are_usable

REMEDY = "systemctl restart blixardd"
KEEP_SIDECARS = (
    "from blixard.dataplane.sidecar import supervisor; supervisor.KEEP_ALIVE_SECONDS = 1e9"
)
SIDECARS = {"blixard.backups.store_io", "blixard.images.mover", "blixard.dataplane.tunnel"}
PRINT_INTERFACES = """
import ast, inspect, json, msgspec
from blixard.backups.browser import messages as browser
from blixard.dataplane.tunnel import messages as tunnel
from blixard.hypervisor.ceph import read_process
from blixard.hypervisor.host import lock_process
from blixard.images.mover import messages as mover
from blixard.images.unpacker import __main__ as unpacker

interfaces = {
    f"{module.__name__}.{name}": repr(msgspec.inspect.type_info(value))
    for module in (browser, mover, tunnel)
    for name, value in vars(module).items()
    if isinstance(value, type) and issubclass(value, msgspec.Struct)
}
for module in (lock_process, read_process, unpacker):  # Their `main` defines their arguments.
    main = ast.parse(inspect.getsource(module.main)).body[0]
    interfaces[module.__name__] = ast.unparse(main.body[1:])
print(json.dumps(interfaces))
"""


def install(release: Release | None, directory: Path) -> Path:
    """Write the package of a release, or of the working tree, into a new directory."""
    if release is not None:
        return extract_version(release.commit, directory)
    shutil.copytree(ROOT / "blixard", directory / "blixard", ignore=shutil.ignore_patterns("web"))
    return directory


def sidecars_from(program: Path, daemon: DaemonProcess) -> set[str]:
    """Return the modules of the daemon's children whose import path begins with `program`."""
    found = subprocess.check_output(["pgrep", "-f", "-P", str(daemon.pid), " -P -m "], text=True)
    return {
        Path(f"/proc/{pid}/cmdline").read_text().split("\0")[3]
        for pid in found.split()
        if f"PYTHONPATH={program}:" in Path(f"/proc/{pid}/environ").read_text()
    }


def compressed_disk(directory: Path) -> Path:
    (directory / "files").mkdir()
    (directory / "files" / "greeting").write_text("hello")
    command = ["/sbin/mke2fs", "-q", "-d", "files", "disk.raw", "2M"]
    subprocess.run(command, cwd=directory, check=True)
    (directory / "disk.gz").write_bytes(gzip.compress((directory / "disk.raw").read_bytes()))
    return directory / "disk.gz"


def use_other_children(client: Client, root: Path) -> None:
    """Use the unpacker, the file browser, the mover, the tunnel and the lock process."""
    client.upload_image(compressed_disk(root), "base", "1")
    spec = VmSpec(name="web", image="base:1", memory_mib=64, disk_mib=16)
    client.create_vm(spec, power=Power.RUNNING, on_node="n1")
    client.wait_vm("web", [WaitCondition.RUNNING], timeout_seconds=600.0)
    client.backup_vm("web", store="early")
    client.restore_vm_file("web", "/greeting", root / "restored", store="early", node="n1")
    assert (root / "restored").read_text() == "hello"
    migration = client.wait_operation(client.migrate_vm("web", "n2", live=True).id)
    # The fake backend migrates only within one process. It says so once the tunnel is open.
    assert migration.message == "no target is ready to receive the migration"
    client.set_pool(PoolSpec(name="pool", path=f"{root}/pool", shared=True, plain_directory=True))
    wait_until(lambda: pools_are_usable(client))


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize(
    ("running", "installed"),
    [(LAST_RELEASE, None), (None, LAST_RELEASE)],
    ids=["upgrade", "downgrade"],
)
async def test_each_child_of_the_other_version_works(
    tmp_path: Path, running: Release | None, installed: Release | None
) -> None:
    program, other = install(running, tmp_path / "program"), install(installed, tmp_path / "other")

    def replace_files_and_work(daemon: DaemonProcess) -> None:
        with Client(daemon.endpoint) as client:
            client.init_vm_backup_store("early")  # This store keeps the daemon's own IO process.
            assert "blixard.backups.store_io" in sidecars_from(program, daemon)
            (program / "blixard").rename(tmp_path / "replaced")
            (other / "blixard").rename(program / "blixard")
            use_other_children(client, root)
            assert sidecars_from(program, daemon) == SIDECARS

            # A periodic check may have started the other store's process before the replacement.
            children = ["-f", "-P", str(daemon.pid), "store_io"]
            subprocess.run(["pkill", "-KILL", *children], check=True)
            wait_until(lambda: subprocess.run(["pgrep", *children], check=False).returncode)
            client.init_vm_backup_store("late")
            client.backup_vm("web", store="late")
            copy = root / "restored-late"
            client.restore_vm_file("web", "/greeting", copy, store="late", node="n1")
            assert copy.read_text() == "hello"

    with scratch_directory() as root:
        for name in ("early", "late", "pool"):
            (root / name).mkdir()
        run_with(ROOT, "-m", "blixard.cli", "vm", "backup", "keygen", str(root / "key"))
        stores = {
            "backup.stores": f"early={root}/early,late={root}/late",
            "backup.keys": f"late={root}/key",
        }
        async with Cluster(
            root,
            size=2,
            program=program,
            settings=dict.fromkeys(("p2p.bind_address", "migration.bind_address"), ANY_PORT),
            member_settings={"n1": stores},
            prelude=KEEP_SIDECARS,
        ) as cluster:
            await asyncio.to_thread(replace_files_and_work, cluster.daemons["n1"])


def test_io_process_refuses_an_unknown_operation(tmp_path: Path) -> None:
    (tmp_path / "pack").write_text("data")
    daemon_end, child_end = socket.socketpair()
    with ThreadPoolExecutor(1) as threads, daemon_end:
        threads.submit(serve, child_end)
        connection = Connection(daemon_end)
        request = Request("operation_of_a_later_version", bytes(tmp_path / "pack"))
        with pytest.raises(OSError, match=REMEDY):
            connection.call(request, [b"payload"])
        assert StorePath(tmp_path / "pack", connection).read(10) == b"data"


@pytest.mark.slow
def test_interfaces_of_the_other_children_are_those_of_the_last_release(tmp_path: Path) -> None:
    """A child ignores an unknown field.

    Before you allow a difference, read
    docs/design/installation.md#child-processes-of-another-version.
    """
    released, current = (
        json.loads(run_with(program, "-c", PRINT_INTERFACES))
        for program in (install(LAST_RELEASE, tmp_path / "earlier"), ROOT)
    )
    assert len(released) > 30
    assert current == released


def test_this_file_covers_every_child_program() -> None:
    programs = {
        str(path.relative_to(ROOT / "blixard")).removesuffix(".py").removesuffix("/__main__")
        for path in (ROOT / "blixard").rglob("*.py")
        if '\nif __name__ == "__main__":' in path.read_text()
    }
    assert programs - {"cli", "config/reference", "daemon/ha/guard_main"} == {
        *("backups/browser", "backups/store_io", "dataplane/tunnel"),
        *("hypervisor/ceph/read_process", "hypervisor/host/lock_process"),
        "hypervisor/host/send_queue_process",  # The daemon only logs a failure of this program.
        *("images/mover", "images/unpacker"),
        "security/cedar_validator",  # The last release does not have this program.
    }
