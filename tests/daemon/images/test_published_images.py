"""Importing published image formats with the client and the Ansible module, and resuming."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import random
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.retry import NEVER
from blixard.model.errors import BlixardError
from tests.support.images.published_formats import make_all
from tests.support.network.web_server import file, web_server
from tests.support.programs.daemon import ROOT, DaemonProcess, scratch_directory
from tests.support.storage.file_contents import file_contents

pytestmark = [pytest.mark.long, pytest.mark.programs]

MIB = 1 << 20
FREQUENT_RESUME_POINTS = (
    "import blixard.images.importing.resume as resume; resume.SAVE_INTERVAL_BYTES = 8 << 20"
)


@pytest.fixture
def daemon() -> Iterator[DaemonProcess]:
    with scratch_directory() as root:
        settings = {"images.allow_addresses": "127.0.0.1/32", "images.import_dirs": str(root)}
        daemon = DaemonProcess(
            root, settings={**settings, "log.level": "debug"}, prelude=FREQUENT_RESUME_POINTS
        )
        try:
            daemon.start()
            yield daemon
        finally:
            daemon.close()


async def run_playbook(daemon: DaemonProcess, *tasks: dict[str, object]) -> str:
    """Run a playbook of blixard_image tasks and return its output."""
    steps = [{"blixard.core.blixard_image": task} for task in tasks]
    playbook = daemon.root / "play.yml"
    playbook.write_text(json.dumps([{"hosts": "localhost", "gather_facts": False, "tasks": steps}]))
    environment = {
        **os.environ,
        "LC_ALL": "C.UTF-8",
        "ANSIBLE_CONFIG": str(ROOT / "ansible.cfg"),
        "ANSIBLE_HOME": str(daemon.root / "ansible"),
        "ANSIBLE_PYTHON_INTERPRETER": sys.executable,
        "ANSIBLE_INJECT_INVOCATION": "true",
        "ANSIBLE_STDOUT_CALLBACK": "default",
        "BLIXARD_ENDPOINT": daemon.endpoint,
    }
    program = Path(sys.executable).parent / "ansible-playbook"
    done = await asyncio.to_thread(
        subprocess.run,
        [program, "-vvv", "-i", "localhost,", "-c", "local", playbook],
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


async def test_a_second_run_downloads_and_converts_nothing(daemon: DaemonProcess) -> None:
    root = daemon.root
    make_all(root)
    ova = (root / "vm.ova").read_bytes()
    sums = subprocess.check_output("sha512sum disk.*", shell=True, cwd=root, text=True)
    login = {"url_username": "me", "url_password": "pa55-w0rd", "url_headers": {"X-Key": "k3y-k3y"}}
    async with web_server(file(ova)) as server:
        tasks = (
            {
                "name": "a",
                "url": server.url(),
                "sha256": hashlib.sha256(ova).hexdigest().upper(),
                **login,
            },
            {"name": "b", "path": f"{root}/disk.qcow2.xz", "checksum": sums},
            {"name": "c", "node_path": f"{root}/disk.zip", "checksum": f"{root}/SHA256SUMS"},
            {"name": "d", "path": f"{root}/disk.vdi"},
            {
                "name": "e",
                "controller_path": f"{root}/disk.vhd",
                "checksum": sums,
                "transport": "target",
            },
        )
        (root / "SHA256SUMS").write_bytes(
            subprocess.check_output("sha256sum disk.*", shell=True, cwd=root)
        )
        first = await run_playbook(daemon, *tasks)
        for name in ("disk.qcow2.xz", "disk.zip"):
            (root / name).write_text("<html>")
        second = await run_playbook(daemon, *tasks)
    assert " changed=5 " in first and " changed=0 " in second
    assert [request.headers["x-key"] for request in server.requests] == ["k3y-k3y"]
    kept = b"".join(file_contents(daemon.data_dir).values())
    for secret in ("pa55-w0rd", "k3y-k3y"):
        assert secret not in first + daemon.log and secret.encode() not in kept


@pytest.mark.parametrize("uploader", ["client", "module"])
async def test_upload_resumes_after_the_daemon_was_killed(
    daemon: DaemonProcess, uploader: str
) -> None:
    content = random.Random(3).randbytes(48 * MIB)
    (path := daemon.root / "big.raw").write_bytes(content)

    def kill_late(done: int, total: int) -> None:
        if done == 40 * MIB:
            daemon.kill()

    async with AsyncClient(daemon.endpoint, retry=NEVER) as client:
        with pytest.raises(BlixardError):
            await client.upload_image(path, "big", "1", progress=kill_late)
    await asyncio.to_thread(daemon.start)
    [kept] = [path for path in daemon.data_dir.rglob("import-*") if not path.suffix]
    inode = kept.stat().st_ino
    with kept.open("rb"):  # prevents reuse of the inode number
        async with AsyncClient(daemon.endpoint) as client:
            if uploader == "module":
                await run_playbook(daemon, {"name": "big", "path": str(path)})
            else:
                sent: list[int] = []
                await client.upload_image(
                    path, "big", "1", progress=lambda done, _: sent.append(done)
                )
                assert sent[0] >= 16 * MIB
            sha256 = (await client.image("big")).sha256
        [stored] = daemon.data_dir.rglob(f"sha256/*/{sha256}")
        assert (stored.stat().st_ino, stored.read_bytes() == content) == (inode, True)
    assert list(daemon.data_dir.rglob("import-*")) == []
