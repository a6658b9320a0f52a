"""User data in a real daemon: where the plaintext is stored, and the effect of a missing key."""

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
from tests.daemon.crash.test_kill9 import replay_from_disk
from tests.support.programs.daemon import DaemonFailed, DaemonProcess

# Files that the guest needs: the cloud-init seed, and the fake backend's domain record.
GUEST_FILES = ("vms/*/seed.iso", "fake/*.json")
# Kills the daemon after it has written the key, but before it renames the file.
KILL_BEFORE_KEY_RENAME = """
import os, pathlib, signal
replace = pathlib.Path.replace
def kill_before_rename(self, target):
    if pathlib.Path(target).name == "secrets.key":
        os.kill(os.getpid(), signal.SIGKILL)
    return replace(self, target)
pathlib.Path.replace = kill_before_rename
"""


@pytest.fixture
def marker() -> str:
    return f"hunter2-{secrets.token_hex(8)}"


def files_containing(root: Path, marker: str) -> set[Path]:
    """Return the files below `root`, and the process command lines, that contain the marker."""
    files = [path for path in root.rglob("*") if path.is_file()]
    for process in Path("/proc").glob("[0-9]*/cmdline"):
        files.append(process)
    return {path for path in files if marker.encode() in content(path)}


def content(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return b""  # the process or temporary file no longer exists


def guest_files(daemon: DaemonProcess) -> set[Path]:
    return {path for pattern in GUEST_FILES for path in daemon.data_dir.glob(pattern)}


def client_with_image(daemon: DaemonProcess) -> Client:
    disk = daemon.root / "base.raw"
    disk.write_bytes(b"boot" * 1024)
    client = Client(daemon.endpoint)
    client.upload_image(disk, "base", "1")
    return client


def test_plaintext_user_data_is_stored_only_in_the_seed(daemons: Daemons, marker: str) -> None:
    daemon = daemons(settings={"consensus.snapshot_every_entries": "5", "log.level": "debug"})
    daemon.start()
    text = f"#cloud-config\npassword: {marker}\n"
    spec = VmSpec(name="web1", image="base", user_data=text)
    responses = []
    with client_with_image(daemon) as client:
        responses.append(client.apply_vm(spec, state=DesiredState.STARTED, dry_run=True))
        responses.append(client.apply_vm(spec, state=DesiredState.STARTED))
        responses.append(client.wait_vm("web1", [WaitCondition.RUNNING]))
        responses.append(client.apply_vm(VmSpec(name="web1", description="new", user_data=text)))
        responses.append(client.list_vms())
        responses.append(client.apply_vm(VmSpec(name="web1", user_data=f"{text}more")))
        with pytest.raises(BlixardError) as refused:
            client.create_vm(VmSpec(name="web2", image="missing", user_data=text))
        responses.append(str(refused.value))
    assert marker not in repr(responses)
    seeds = list(daemon.data_dir.glob("vms/*/seed.iso"))
    assert [marker.encode() in seed.read_bytes() for seed in seeds] == [True]
    assert [seed.stat().st_mode & 0o777 for seed in seeds] == [0o600]
    assert files_containing(daemon.root, marker) <= guest_files(daemon)
    daemon.kill()
    seeds[0].unlink()
    daemon.start()
    with Client(daemon.endpoint) as client:
        client.apply_vm(VmSpec(name="web1", vcpus=2), state=DesiredState.STOPPED, force=True)
        client.wait_vm("web1", [WaitCondition.STOPPED, WaitCondition.DEFINED])
        client.start_vm("web1")
        client.wait_vm("web1", [WaitCondition.RUNNING])
        # The seed was rebuilt from the ciphertext, using the key from before the kill.
        assert marker.encode() in seeds[0].read_bytes()
    assert daemon.stop() == 0
    assert len(list(daemon.data_dir.glob("raft/states/*"))) == 2, "no snapshot was searched"
    assert files_containing(daemon.root, marker) <= guest_files(daemon)


def test_daemon_does_not_start_without_its_secrets_key(daemons: Daemons, marker: str) -> None:
    daemon = daemons()
    daemon.start()
    with client_with_image(daemon) as client:
        client.create_vm(VmSpec(name="web1", image="base", user_data=marker))
    daemon.stop()
    key = daemon.data_dir / "pki" / KEY_FILE
    saved_key = shutil.move(key, daemon.root / "kept.key")
    with pytest.raises(
        DaemonFailed, match=r"secrets\.key is missing.*restore the file from a backup"
    ):
        daemon.start()
    assert daemon.wait() == 1
    assert not key.exists()
    shutil.move(saved_key, key)
    daemon.start()
    with Client(daemon.endpoint) as client:
        client.wait_vm("web1", [WaitCondition.DEFINED])


def test_kill_9_during_key_creation_leaves_no_partial_key(daemons: Daemons, marker: str) -> None:
    killed = daemons("one", prelude=KILL_BEFORE_KEY_RENAME)
    killed.launch()
    assert killed.wait() == -9
    pki = killed.data_dir / "pki"
    assert not (pki / KEY_FILE).exists()
    daemon = daemons("one")
    daemon.start()
    assert {path.name for path in pki.iterdir()} == {
        *("ca.pem", "ca.key", "node-name", "node.pem", "peer.key", KEY_FILE)
    }
    with client_with_image(daemon) as client:
        client.create_vm(VmSpec(name="web1", image="base", user_data=marker))
    daemon.kill()
    (vm,) = replay_from_disk(daemon).state.vms.values()
    assert vm.spec.user_data == ""
    assert marker not in repr(vm)
