# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Reads the links, software RAID arrays and failed units of the host on which the module runs."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._host_links import BondPort, BridgePort, bond_ports, bridge_uplinks, has_carrier, is_up

SYSTEMCTL_SECONDS = 60
_TRANSIENT_LINK = re.compile(r"bx[a-z]\d+|veth.*|v[be]-.*|macvtap.*")
"""The devices of Blixard's networks, of containers and of guests, which come and go with their users."""


def inspect(sys=Path("/sys")):
    """Return `quantities`, which must not decrease, and `failed_units`.

    A quantity has a `value`, and a `text` into which a message puts the old and the new value.
    """
    quantities = [*_links(sys / "class/net"), *_arrays(sys / "block")]
    return {
        "quantities": {key: {"value": value, "text": text} for key, value, text in quantities},
        "failed_units": failed_units(),
    }


def _links(directory):
    """Describe bridges and bonds by their ports, whose names can change in a boot."""
    for link in _children(directory):
        if not _is_permanent(link) or not is_up(link):
            continue
        if (link / "bridge").is_dir():
            working = [port for port, state in bridge_uplinks(link).items() if _is_permanent(port) and state is not BridgePort.DOWN]
        elif (link / "bonding").is_dir():
            working = [port for port, state in bond_ports(link).items() if state is BondPort.WORKING]
        elif (link / "master").exists() or not ((link / "device").exists() or any(link.glob("lower_*"))):
            continue
        else:
            working = [link] if has_carrier(link) else []
        if working:
            yield from _describe_link(link, working)


def _describe_link(link, working):
    name = link.name
    yield "link/" + name, len(working), "the number of working ports of " + name + " is {after} instead of {before}"
    mtus = [_number(device / "mtu") for device in (link, *working)]
    yield "mtu/" + name, min(mtus), "the MTU of " + name + " is {after} instead of {before}"
    # The speed of a bond or a VLAN follows from the devices below it, which have their own entries.
    speeds = [_number(port / "speed") for port in working if not any(port.glob("lower_*"))]
    if speeds and min(speeds) > 0:
        yield "speed/" + name, min(speeds), "the slowest port of " + name + " has {after} Mbit/s instead of {before}"


def _is_permanent(link):
    # A virtual function leaves the host when a guest gets it.
    return not (_TRANSIENT_LINK.fullmatch(link.name) or (link / "tun_flags").exists() or (link / "device/physfn").exists())


def _arrays(directory):
    for device in _children(directory):
        if _read(device / "md/array_state") not in ("", "clear", "inactive"):
            # The number of an array can change in a boot.
            uuid = _read(device / "md/uuid")[:8]
            name = uuid if uuid.strip("0") else device.name
            working = _number(device / "md/raid_disks") - _number(device / "md/degraded")
            yield "raid/" + name, working, "the number of working disks of " + device.name + " is {after} instead of {before}"


def failed_units():
    """Return the failed units, except for sessions, connections and timer jobs, whose failures have other causes."""
    if not Path("/run/systemd/system").is_dir():
        return []
    names = [line.split()[0] for line in _systemctl("list-units", "--state=failed", "--plain", "--no-legend", "--full").splitlines()]
    return lasting_units(_systemctl("show", "--property=Id,Transient,TriggeredBy", "--", *names)) if names else []


def lasting_units(properties):
    """Return the names of the units that count, from the output of `systemctl show`."""
    names = []
    for paragraph in properties.strip().split("\n\n"):
        unit = dict(line.split("=", 1) for line in paragraph.splitlines())
        name, triggers = unit["Id"], unit.get("TriggeredBy", "")
        is_connection = "@" in name and ".socket" in triggers
        if not (unit.get("Transient") == "yes" or ".timer" in triggers or is_connection or name.startswith(("user@", "user-runtime-dir@"))):
            names.append(name)
    return sorted(names)


def _systemctl(*arguments):
    try:
        return subprocess.run(["systemctl", *arguments], capture_output=True, text=True, check=True, timeout=SYSTEMCTL_SECONDS).stdout
    except (OSError, subprocess.SubprocessError) as error:
        raise ApiError("unavailable", "cannot list the host's failed units: {0}".format(getattr(error, "stderr", "") or error)) from error


def _children(directory):
    try:
        return sorted(directory.iterdir())
    except OSError:
        return []


def _read(path):
    """Return '' for an attribute that the device lacks in its current state."""
    try:
        return path.read_text().strip()
    except OSError:
        return ""


def _number(path):
    """Return the first number of an attribute. During a reshape, raid_disks has two."""
    return int((_read(path) or "0").split()[0])
