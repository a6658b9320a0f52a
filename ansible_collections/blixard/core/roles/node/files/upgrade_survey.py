# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Finds out whether this host's cluster is new enough for a rolling upgrade. Changes nothing.

usage: upgrade_survey.py json|verdict ROOT

ROOT is the root directory of the installation. The Debian package's preinst contains this script, so
it needs only the standard library. It must understand the daemon and the files of every release.
"""

from __future__ import annotations

import http.client
import json
import re
import socket
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

OLDEST_SERVED_LEVEL = 23
HA_LEVEL, LOCK_LEVEL = 15, 22
CALL_SECONDS = 30
RECORD = "etc/blixard/joint-upgrade.json"

# Runs in the installed version, and only if that version's level is OLDEST_SERVED_LEVEL.
PRINT_LOG_LEVEL = """
import pathlib, sys
from blixard.consensus.core.messages import EntryKind
from blixard.consensus.storage.raft.force_new_cluster import all_entries
from blixard.consensus.storage.raft.store import RaftStore
from blixard.state.machine import StateMachine
store, machine = RaftStore.open(pathlib.Path(sys.argv[1])), StateMachine()
if store.newest_snapshot and (data := b"".join(store.newest_snapshot.read_data())):
    machine.restore(machine.decode(data), store.newest_snapshot.meta.index)
for entry in all_entries(store):
    if entry.kind is EntryKind.NORMAL and entry.data:
        machine.apply(entry.index, entry.data)
if machine.state.cluster_id:
    print(machine.state.level)
"""


def read_text(file: Path) -> str:
    try:
        return file.read_text("utf-8-sig")
    except (OSError, ValueError):
        return ""


def read_settings(root: Path) -> dict[str, Any]:
    """Broken settings count as empty, because the installation may be meant to repair them."""
    try:
        return tomllib.loads(read_text(root / "etc/blixard/blixard.toml"))
    except tomllib.TOMLDecodeError:
        return {}


def connect(address: str) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    connection.settimeout(CALL_SECONDS)
    try:
        connection.connect(address)
    except OSError:
        connection.close()
        raise
    return connection


def is_listening(address: str) -> bool:
    try:
        connect(address).close()
    except OSError:
        return False
    return True


def call(address: str, method: str) -> dict[str, Any]:
    """Return the daemon's reply, which is empty after any failure."""
    connection = http.client.HTTPConnection("localhost")
    try:
        connection.sock = connect(address)
        connection.request("POST", f"/v1/{method}", b"{}", {"Content-Type": "application/json"})
        response = connection.getresponse()
        return dict(json.load(response)) if response.status == http.client.OK else {}
    except (OSError, ValueError, http.client.HTTPException):
        return {}
    finally:
        connection.close()


def supported_level(home: Path) -> int:
    """Return the newest level of the installed version, or 0 without an installation."""
    for file in home.glob("lib/python3*/site-packages/blixard/model/**/command*.py"):
        if found := re.search(r"^FEATURE_LEVEL\b[^=\n]*= (\d+)", read_text(file), re.MULTILINE):
            return int(found[1])
    return 0


def log_level(home: Path, data_dir: Path) -> int:
    """Return the level in a stopped daemon's Raft log, or 0 if the log is unreadable or in etcd."""
    if not (data_dir / "raft/identity").exists():
        return 0
    command = [str(home / "bin/python"), "-B", "-c", PRINT_LOG_LEVEL, str(data_dir / "raft")]
    try:
        output = subprocess.run(command, cwd="/", capture_output=True, text=True, check=True).stdout
        return int(output.splitlines()[-1])
    except (OSError, ValueError, IndexError, subprocess.CalledProcessError):
        return 0


def verdict(*, is_member: bool, level: int, supported: int, is_running: bool) -> str:
    """A `level` of 0 is unknown."""
    if not is_member:
        return "no_member"
    if 0 < level < OLDEST_SERVED_LEVEL:
        return "old_and_running" if is_running else "old_and_stopped"
    if level or supported > OLDEST_SERVED_LEVEL:
        return "current"
    return "unknown" if supported else "not_installed"


def old_cluster_details(address: str, level: int) -> dict[str, object]:
    """Return what a joint upgrade must know from a running daemon."""
    ha = call(address, "ClusterService/GetHaStatus") if level >= HA_LEVEL else {}
    lock = call(address, "ClusterService/GetMaintenanceLock") if level >= LOCK_LEVEL else {}
    return {
        "has_ha": bool(ha),
        "is_armed": ha.get("armed", False),
        "lock_owner": (lock.get("lock") or {}).get("owner", ""),
    }


def survey(root: Path) -> dict[str, object]:
    settings = read_settings(root)
    data_dir = Path(settings.get("node", {}).get("data_dir") or root / "var/lib/blixard")
    run_dir = Path(settings.get("node", {}).get("run_dir") or root / "run/blixard")
    address = settings.get("transport", {}).get("http", {}).get("unix_socket") or str(run_dir / "api.sock")
    home = (root / "usr/bin/blixardd").resolve().parent.parent
    supported = supported_level(home)
    record = json.loads(read_text(root / RECORD) or "{}")
    is_member = (data_dir / "pki").exists()

    reply = call(address, "MemberService/ListMembers")
    members = [member["name"] for member in reply.get("members", [])]
    details: dict[str, object] = {}
    if members:
        level = reply["level"]
        details["node"] = call(address, "MemberService/GetMemberCertificate").get("name", "")
        if level < OLDEST_SERVED_LEVEL:
            details |= old_cluster_details(address, level)
    elif not is_member:
        level = 0
    elif record:
        level = record["level"]
    elif supported == OLDEST_SERVED_LEVEL:
        level = log_level(home, data_dir)
    else:
        level = supported if supported < OLDEST_SERVED_LEVEL else 0  # no cluster is ahead of a member's version
    return {
        "verdict": verdict(is_member=is_member, level=level, supported=supported, is_running=is_listening(address)),
        "level": level,
        "supported_level": supported,
        "is_upgraded": supported > OLDEST_SERVED_LEVEL,
        "is_packaged": (root / "usr/lib/blixard/bin/blixardd").exists(),
        "members": members,
        "leader": reply.get("leader", ""),
        "armed_vms": len(re.findall("^guarded ", read_text(run_dir / "guard/instructions"), re.MULTILINE)),
        "record": record,
        "node": details.get("node") or record.get("node", ""),
        "has_ha": details.get("has_ha", False),
        "is_armed": details.get("is_armed", False),
        "lock_owner": details.get("lock_owner", ""),
    }


if __name__ == "__main__":
    result = survey(Path(sys.argv[2]))
    print(json.dumps(result) if sys.argv[1] == "json" else result["verdict"])
