# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""The source host's part of the live import of one VM into Blixard.

usage: python3 DIRECTORY COMMAND

  prepare VM USER KEY   check the VM, and let the public KEY run only `serve` as USER
  lock SECONDS          shut the VM down, keep it from starting, and print whether its guest agent knew an address
  serve                 answer one request of the Blixard node on the standard streams
  finish                revoke the key; the VM stays locked
  unlock                revoke the key, return the VM to its former state, and remove DIRECTORY

Each command can be repeated after an interruption. blixard/reconcile/importing/ssh_source.py is the client
of `serve`.
"""

from __future__ import annotations

import base64
import fcntl
import json
import os
import pwd
import shlex
import shutil
import sys
import uuid
from contextlib import contextmanager
from pathlib import Path
from typing import Iterator

import disks
from hypervisors import Libvirt, Proxmox, SourceError, VmFile, ask_guest_agent, run

DIRECTORY = Path(__file__).resolve().parent
STATE = DIRECTORY / "state.json"
KEY_COMMENT = f"blixard-import-{DIRECTORY.name}"
PREPARED, LOCKING, LOCKED, UNLOCKING, FINISHED = "prepared", "locking", "locked", "unlocking", "finished"
_REQUEST_BYTES_MAX = 1024


def prepare(name: str, user: str, key: str) -> None:
    state = _load()
    if state["phase"] == PREPARED:
        _set_key(state, "")
        state = {"phase": PREPARED, "vm": name, "user": user, "is_proxmox": bool(shutil.which("qm"))}
        state.update(_inspect(_vm(state)))
        run("qemu-nbd", "--version")
        _save(state)
    elif state["vm"] != name:
        raise SourceError(f"{DIRECTORY.name} is the name of the import of {state['vm']}: choose another name")
    elif state["phase"] == UNLOCKING:
        raise SourceError(f"a return to the source VM was interrupted: run python3 {DIRECTORY} unlock")
    if state["phase"] != FINISHED:
        _set_key(state, key)


def lock(timeout_seconds: str) -> None:
    _lock(timeout_seconds)
    _reply(has_address=_load().get("has_address", False))


def _lock(timeout_seconds: str) -> None:
    state = _load()
    vm = _vm(state)
    if state["phase"] == PREPARED:
        state.update(_inspect(vm), phase=LOCKING, was_running=vm.is_running())
        _save(state)
    if state["phase"] != LOCKING:
        return
    if vm.is_running():
        vm.shut_down(int(timeout_seconds))
    if not vm.is_locked():
        vm.set_autostart(False)
        vm.lock()
    if vm.is_running():
        raise SourceError(f"{vm.vm} has not shut down within {timeout_seconds} s: shut it down from inside the guest")
    fingerprints = {label: disks.fingerprint(file) for label, file in _files(state).items() if file.is_disk}
    _save(dict(state, phase=LOCKED, lock_id=str(uuid.uuid4()), fingerprints=fingerprints))


def serve() -> None:
    with open(0, "rb", buffering=0, closefd=False) as stream:  # unbuffered, because NBD follows the line
        request = stream.readline(_REQUEST_BYTES_MAX).decode(errors="replace").split()
    with _sessions(fcntl.LOCK_SH):
        state = _load()
        if request == ["describe"] and state["phase"] in (PREPARED, LOCKING, LOCKED):
            _describe(state)
        elif len(request) == 3 and request[0] == "read":
            _export(state, request[1], request[2])
        else:
            raise SourceError("this key can only describe and read a VM that is being imported")


def finish() -> None:
    _revoke(_load(), FINISHED)


def unlock() -> None:
    state = _load()
    if state["phase"] == PREPARED:
        _set_key(state, "")
    else:
        _revoke(state, UNLOCKING)
        vm = _vm(state)
        if vm.is_locked():
            vm.unlock()
        vm.set_autostart(state["autostart"])
        if state["was_running"] and not vm.is_running():
            vm.start()
    shutil.rmtree(DIRECTORY)


def _inspect(vm: Libvirt | Proxmox) -> dict:
    if vm.is_locked():
        raise SourceError(f"{vm.vm} is locked by a migration, or by another import in {DIRECTORY.parent}")
    vm.check()
    description = vm.description()
    files = vm.files(description)
    for label, file in files.items():
        vm.activate(file)
        disks.virtual_size(label, file)
    facts = {"description": description, "files": files, "autostart": vm.has_autostart(), "snapshots": vm.unlocking_snapshots()}
    return {**facts, **ask_guest_agent(vm, description)}


def _describe(state: dict) -> None:
    files = _files(state).items()
    _reply(
        host=os.uname().nodename,
        description=state["description"],
        autostart=state["autostart"],
        snapshots=state.get("snapshots", []),
        interface_names=state.get("interface_names", {}),
        lock_id=state.get("lock_id", ""),
        disk_bytes={label: disks.virtual_size(label, file) for label, file in files if file.is_disk},
        allocated_bytes=sum(disks.allocated_size(file) for label, file in files),
        state_files={
            label: base64.b64encode(disks.read_state(label, file)).decode() for label, file in files if not file.is_disk
        },
    )


def _export(state: dict, lock_id: str, label: str) -> None:
    vm = _vm(state)
    if state["phase"] != LOCKED or state["lock_id"] != lock_id:
        raise SourceError(f"{vm.vm} is not locked for this import")
    if label not in state["fingerprints"]:
        raise SourceError(f"{vm.vm} has no such disk")
    if vm.is_running() or not vm.is_locked():
        raise SourceError(f"{vm.vm} was unlocked or started during the import, so its disks may have changed")
    file = _files(state)[label]
    with disks.without_writers(file):
        if disks.fingerprint(file) != state["fingerprints"][label]:
            raise SourceError(f"{file.path} has changed since {vm.vm} was shut down")
        with disks.nbd_export(file) as connection:
            _reply()
            disks.relay(connection, lambda: _load()["phase"] == LOCKED)


def _revoke(state: dict, phase: str) -> None:
    """Remove the key, and wait for its sessions. After a cut link, sshd would keep a session for hours."""
    _save(dict(state, phase=phase))
    with _sessions(fcntl.LOCK_EX):
        _set_key(state, "")


@contextmanager
def _sessions(mode: int) -> Iterator[None]:
    with open(DIRECTORY / "sessions.lock", "ab") as file:
        fcntl.flock(file, mode)
        yield


def _set_key(state: dict, key: str) -> None:
    """Replace this import's line in the user's authorized_keys. An empty `key` removes the line."""
    if "user" not in state:
        return
    try:
        user = pwd.getpwnam(state["user"])
    except KeyError as error:
        if not key:
            return
        raise SourceError(f"the source host has no user {state['user']}") from error
    command = ["sudo", "-n"] * (user.pw_uid != 0) + [sys.executable, "-Es", str(DIRECTORY), "serve"]
    line = f'restrict,command="{" ".join(map(shlex.quote, command))}" {" ".join(key.split()[:2])} {KEY_COMMENT}\n'
    parent = os.open(DIRECTORY.parent, os.O_RDONLY)
    fcntl.flock(parent, fcntl.LOCK_EX)  # concurrent imports edit the same file
    own_uid, own_gid = os.geteuid(), os.getegid()
    # Act as the user, because the path can be a link. On Proxmox VE, it leads into /etc/pve.
    os.setegid(user.pw_gid)
    os.seteuid(user.pw_uid)
    try:
        path = Path(os.environ.get("BLIXARD_AUTHORIZED_KEYS") or f"{user.pw_dir}/.ssh/authorized_keys").resolve()
        old = path.read_bytes().splitlines(keepends=True) if path.exists() else []
        new = [line.encode()] * bool(key) + [other for other in old if other.split()[-1:] != [KEY_COMMENT.encode()]]
        if new != old:
            path.parent.mkdir(exist_ok=True)
            _write(path, b"".join(new))
    finally:
        os.seteuid(own_uid)
        os.setegid(own_gid)
        os.close(parent)


def _vm(state: dict) -> Libvirt | Proxmox:
    return Proxmox(state["vm"]) if state["is_proxmox"] else Libvirt(state["vm"])


def _files(state: dict) -> dict[str, VmFile]:
    files = {label: VmFile(*fields) for label, fields in state["files"].items()}
    for file in files.values():
        _vm(state).activate(file)
    return files


def _load() -> dict:
    return json.loads(STATE.read_bytes()) if STATE.exists() else {"phase": PREPARED}


def _save(state: dict) -> None:
    _write(STATE, json.dumps(state).encode())
    run("sync", str(DIRECTORY))


def _write(path: Path, content: bytes) -> None:
    temporary = path.with_name(f"{path.name}.blixard-new")
    with open(temporary, "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)


def _reply(**fields: object) -> None:
    print(json.dumps(fields), flush=True)


def main() -> None:
    commands = {("prepare", 3): prepare, ("lock", 1): lock, ("serve", 0): serve}
    commands.update({("finish", 0): finish, ("unlock", 0): unlock})
    name, *arguments = sys.argv[1:] or [""]
    if (name, len(arguments)) not in commands:
        raise SystemExit(__doc__)
    os.umask(0o077)
    os.environ["PATH"] = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"
    try:
        commands[name, len(arguments)](*arguments)
    except (SourceError, OSError) as error:
        raise SystemExit(str(error)) from error


if __name__ == "__main__":
    main()
