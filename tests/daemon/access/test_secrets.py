"""User-data in a real daemon: where its text lies, and what a missing key does."""

from __future__ import annotations

import secrets
import shutil
from pathlib import Path

import pytest

from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from blixard.model.vm import DesiredState, VmSpec, WaitCondition
from blixard.security.secretbox import KEY_FILE
from tests.conftest import Daemons
from tests.daemon.crash.test_kill9 import recovered
from tests.support.programs.daemon import DaemonFailed, DaemonProcess

# The guest's own copies: the seed, and what the fake backend keeps in place of a domain.
FOR_THE_GUEST = ("vms/*/seed.iso", "fake/*.json")
# kill -9 where the key is written, but not yet named.
KILLED_AT_THE_KEY = """
import os, pathlib, signal
replace = pathlib.Path.replace
def at_the_key(self, target):
    if pathlib.Path(target).name == "secrets.key":
        os.kill(os.getpid(), signal.SIGKILL)
    return replace(self, target)
pathlib.Path.replace = at_the_key
"""


@pytest.fixture
def marker() -> str:
    return f"hunter2-{secrets.token_hex(8)}"


def holding(root: Path, marker: str) -> set[Path]:
    """The files below `root`, and the command lines on this host, that hold the marker."""
    files = [path for path in root.rglob("*") if path.is_file()]
    for process in Path("/proc").glob("[0-9]*/cmdline"):
        files.append(process)
    return {path for path in files if marker.encode() in content(path)}


def content(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return b""  # a process, or a temporary file, that has gone meanwhile


def allowed(daemon: DaemonProcess) -> set[Path]:
    return {path for pattern in FOR_THE_GUEST for path in daemon.data_dir.glob(pattern)}


def with_image(daemon: DaemonProcess) -> Client:
    disk = daemon.root / "base.raw"
    disk.write_bytes(b"boot" * 1024)
    client = Client(daemon.endpoint)
    client.upload_image(disk, "base", "1")
    return client


def test_the_text_is_in_the_seed_alone(daemons: Daemons, marker: str) -> None:
    daemon = daemons(settings={"consensus.snapshot_every_entries": "5", "log.level": "debug"})
    daemon.start()
    text = f"#cloud-config\npassword: {marker}\n"
    spec = VmSpec(name="web1", image="base", user_data=text)
    said = []
    with with_image(daemon) as client:
        said.append(client.apply_vm(spec, state=DesiredState.STARTED, dry_run=True))
        said.append(client.apply_vm(spec, state=DesiredState.STARTED))
        said.append(client.wait_vm("web1", [WaitCondition.RUNNING]))
        said.append(client.apply_vm(VmSpec(name="web1", description="new", user_data=text)))
        said.append(client.list_vms())
        said.append(client.apply_vm(VmSpec(name="web1", user_data=f"{text}more")))
        with pytest.raises(BlixardError) as refused:
            client.create_vm(VmSpec(name="web2", image="missing", user_data=text))
        said.append(str(refused.value))
    assert marker not in repr(said)
    seeds = list(daemon.data_dir.glob("vms/*/seed.iso"))
    assert [marker.encode() in seed.read_bytes() for seed in seeds] == [True]
    assert [seed.stat().st_mode & 0o777 for seed in seeds] == [0o600]
    assert holding(daemon.root, marker) <= allowed(daemon)
    daemon.kill()
    seeds[0].unlink()
    daemon.start()
    with Client(daemon.endpoint) as client:
        client.apply_vm(VmSpec(name="web1", vcpus=2), state=DesiredState.STOPPED, force=True)
        client.wait_vm("web1", [WaitCondition.STOPPED, WaitCondition.DEFINED])
        client.start_vm("web1")
        client.wait_vm("web1", [WaitCondition.RUNNING])
        # Built again, from the sealed text, with the key that was there before the kill.
        assert marker.encode() in seeds[0].read_bytes()
    assert daemon.stop() == 0
    assert len(list(daemon.data_dir.glob("raft/states/*"))) == 2, "no snapshot was looked at"
    assert holding(daemon.root, marker) <= allowed(daemon)


def test_without_its_key_the_daemon_does_not_start(daemons: Daemons, marker: str) -> None:
    daemon = daemons()
    daemon.start()
    with with_image(daemon) as client:
        client.create_vm(VmSpec(name="web1", image="base", user_data=marker))
    daemon.stop()
    key = daemon.data_dir / "pki" / KEY_FILE
    kept = shutil.move(key, daemon.root / "kept.key")
    with pytest.raises(DaemonFailed, match=r"secrets\.key is missing.*restore it from a backup"):
        daemon.start()
    assert daemon.wait() == 1
    assert not key.exists()
    shutil.move(kept, key)
    daemon.start()
    with Client(daemon.endpoint) as client:
        client.wait_vm("web1", [WaitCondition.DEFINED])


def test_kill_9_at_the_keys_creation_leaves_none(daemons: Daemons, marker: str) -> None:
    cut = daemons("one", prelude=KILLED_AT_THE_KEY)
    cut.launch()
    assert cut.wait() == -9
    pki = cut.data_dir / "pki"
    assert not (pki / KEY_FILE).exists()
    daemon = daemons("one")
    daemon.start()
    assert {path.name for path in pki.iterdir()} == {
        *("ca.pem", "ca.key", "node.pem", "peer.key", KEY_FILE)
    }
    with with_image(daemon) as client:
        client.create_vm(VmSpec(name="web1", image="base", user_data=marker))
    daemon.kill()
    (vm,) = recovered(daemon).state.vms.values()
    assert vm.spec.user_data == ""
    assert marker not in repr(vm)
