# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Prints this host's network devices and their configuration as JSON. Changes nothing."""

from __future__ import annotations

import array
import fcntl
import glob
import json
import os
import re
import shutil
import socket
import struct
import subprocess
from pathlib import Path
from typing import Any

STATE = Path("/var/lib/blixard-host-network")
OTHER_MANAGERS = ("NetworkManager", "connman", "dhcpcd")
CUSTOM_ID = "custom"
IPV6_SYSCTLS = ("disable_ipv6", "accept_ra", "autoconf", "forwarding", "use_tempaddr", "addr_gen_mode")
SIOCETHTOOL, ETHTOOL_GPERMADDR = 0x8946, 0x20


def output(*command: str) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def read(path: str | Path) -> str:
    """Return a file's text, or "" if the file is missing. Latin-1 preserves the bytes of any encoding."""
    try:
        return Path(path).read_bytes().decode("latin-1")
    except (FileNotFoundError, ProcessLookupError):
        return ""


def find(pattern: str, text: str) -> str:
    match = re.search(pattern, text, re.MULTILINE)
    return match[1] if match else ""


def ssh_address() -> str:
    """Return the local address of the SSH connection. sudo hides the variable, so search the parent processes."""
    pid = os.getpid()
    while pid > 1:
        if address := find(r"(?:^|\0)SSH_CONNECTION=\S+ \S+ (\S+)", read(f"/proc/{pid}/environ")):
            return address
        pid = int(find(r"^PPid:\s*(\d+)", read(f"/proc/{pid}/status")) or 0)
    return ""


def ifupdown_files() -> dict[str, str]:
    files: dict[str, str] = {}
    queue = [Path("/etc/network/interfaces")] if shutil.which("ifup") else []
    while queue:
        path = queue.pop(0)
        if str(path.resolve()) in files or not path.is_file():
            continue
        text = files[str(path.resolve())] = read(path)
        for is_directory, pattern in re.findall(r"^\s*source(-dir\w*)?\s+(\S+)", text, re.MULTILINE):
            for match in map(Path, sorted(glob.glob(str(path.parent / pattern)))):
                if is_directory:
                    queue += sorted(entry for entry in match.iterdir() if re.fullmatch(r"[\w-]+", entry.name))
                else:
                    queue.append(match)
    return files


def dhclient_id(arguments: list[str], iaid: str) -> str:
    if custom := find(r"^\s*send\s+dhcp-client-identifier\s+(.*);", read("/etc/dhcp/dhclient.conf")):
        return "" if "hardware" in custom else CUSTOM_ID
    if "-i" not in arguments or "-lf" not in arguments:
        return ""
    escaped = find(r'^default-duid "(.*)";', read(arguments[arguments.index("-lf") + 1]))
    duid = re.sub(r"\\([0-7]{3})|\\(.)", lambda match: match[2] or chr(int(match[1], 8)), escaped)
    return f"ff{iaid}{duid.encode('latin-1').hex()}"


def dhcpcd_id(link: dict[str, Any], iaid: str) -> str:
    settings = read("/etc/dhcpcd.conf")
    if find(r"^\s*(clientid|iaid|duid)[ \t]+[^\s#]", settings):
        return CUSTOM_ID
    if not find(r"^\s*(duid)\b", settings):
        return ""
    if link.get("linkinfo", {}).get("info_kind") == "vlan":
        iaid = f"ff{link['linkinfo']['info_data']['id']:06x}"
    return f"ff{iaid}{read('/var/lib/dhcpcd/duid').strip().replace(':', '')}"


def dhcp_clients(links: list[dict[str, Any]], network_files: dict[str, str]) -> dict[str, dict[str, Any]]:
    """Return the processes of each device's DHCP client, and the identifier to which the server has tied the lease."""
    commands = {
        int(process.name): read(process / "cmdline").replace("\0", " ").split()
        for process in Path("/proc").glob("[0-9]*")
        if read(process / "comm").strip() in ("dhclient", "dhcpcd")
    }
    clients: dict[str, dict[str, Any]] = {}
    for link in links:
        name, iaid = link["ifname"], link.get("address", "").replace(":", "")[-8:]
        if pids := sorted(pid for pid, arguments in commands.items() if name in arguments):
            arguments = commands[pids[0]]
            client_id = dhclient_id(arguments, iaid) if "dhclient" in arguments[0] else dhcpcd_id(link, iaid)
            has_ipv6 = any("[ip6]" in commands[pid] for pid in pids)  # the process title of dhcpcd
            handles_ra = has_ipv6 and not find(r"^\s*(noipv6rs)", read("/etc/dhcpcd.conf"))
            clients[name] = {"pids": pids, "id": client_id, "handles_ra": handles_ra}
        elif name in network_files and (lease := read(f"/run/systemd/netif/leases/{link['ifindex']}")):
            clients[name] = {"pids": [], "id": find(r"^CLIENTID=(ff\w+)", lease)}
    return clients


def permanent_mac(name: str) -> str:
    """Return the address in the hardware, or "". `ip` omits the address both if it is in use and if there is none."""
    request = array.array("B", struct.pack("II6x", ETHTOOL_GPERMADDR, 6))
    try:
        with socket.socket(type=socket.SOCK_DGRAM) as handle:
            fcntl.ioctl(handle, SIOCETHTOOL, struct.pack("16sP16x", name.encode(), request.buffer_info()[0]))
    except OSError:
        return ""
    return bytes(request[8:]).hex(":") if any(request[8:]) else ""


def ipv6_sysctls(name: str) -> dict[str, int]:
    values = {key: read(f"/proc/sys/net/ipv6/conf/{name}/{key}") for key in IPV6_SYSCTLS}
    return {key: int(value) for key, value in values.items() if value} or {"disable_ipv6": 1}


def link_files(links: list[dict[str, Any]]) -> dict[str, str]:
    """Return the file that udev has applied to each NIC."""
    nics = [link for link in links if "info_kind" not in link.get("linkinfo", {})]
    paths = {nic["ifname"]: find(r"^E:ID_NET_LINK_FILE=(.+)", read(f"/run/udev/data/n{nic['ifindex']}")) for nic in nics}
    return {name: path for name, path in paths.items() if path}


def netdev_files() -> dict[str, str]:
    """Return the file that defines each bridge, bond and VLAN device. The files of other kinds can contain keys."""
    files: dict[str, str] = {}
    for path in sorted(in_networkd_directories("*.netdev"), key=os.path.basename):
        if find(r"^\s*Kind\s*=\s*(bridge|bond|vlan)\b", text := read(path)):
            files.setdefault(find(r"^\s*Name\s*=\s*(\S+)", text), path)
    return files


def in_networkd_directories(pattern: str) -> list[str]:
    return [path for root in ("/etc", "/run") for path in glob.glob(f"{root}/systemd/network/{pattern}")]


def survey() -> dict[str, Any]:
    links = json.loads(output("ip", "-json", "-details", "address"))
    for link in links:
        link.update(permaddr=permanent_mac(link["ifname"]), ipv6_sysctls=ipv6_sysctls(link["ifname"]))
    units = output("systemctl", "show", "--property=ActiveState,UnitFileState", "systemd-networkd", *OTHER_MANAGERS)
    networkd, *others = (dict(re.findall(r"(\w+)=(.*)", unit)) for unit in units.split("\n\n"))
    managers = [name for name, unit in zip(OTHER_MANAGERS, others) if unit["ActiveState"] == "active"]
    if glob.glob("/usr/share/ifupdown2/*.py"):
        managers.append("ifupdown2")
    network_files = {}
    for link in links if networkd["ActiveState"] == "active" else ():
        if path := find(r"^NETWORK_FILE=(.+)", read(f"/run/systemd/netif/links/{link['ifindex']}")):
            network_files[link["ifname"]] = path
    networkd_paths = sorted(glob.glob("/etc/systemd/network/*.network") + glob.glob("/etc/systemd/network/*.netdev"))
    networkd_paths += glob.glob("/run/systemd/network/*-netplan-*.net*")
    netdevs, nics = netdev_files(), link_files(links)
    paths = [path for kind in ("network", "netdev", "link") for path in glob.glob(f"/etc/systemd/network/00-blixard-*.{kind}")]
    paths += [*netdevs.values(), *nics.values()]
    paths += [*network_files.values(), "/etc/resolv.conf", "/etc/systemd/networkd.conf.d/blixard.conf"]
    return {
        "links": links,
        "routes": [route for family in ("-4", "-6") for route in json.loads(output("ip", "-json", family, "route", "show", "table", "all"))],
        "ssh_address": ssh_address(),
        "networkd": networkd,
        "other_managers": managers,
        "ifupdown_files": ifupdown_files(),
        "network_files": network_files,
        "netdev_files": netdevs,
        "link_files": nics,
        "networkd_paths": networkd_paths,
        "files": {path: read(path) for path in paths if Path(path).exists()},
        "files_with_drop_ins": [p for p in paths if in_networkd_directories(f"{Path(p).name}.d/*.conf")],
        "resolv_conf_target": os.path.realpath("/etc/resolv.conf"),
        "dhcp_clients": dhcp_clients(links, network_files),
        "is_busy": (STATE / "pending.json").exists() or (STATE / "disarmed").exists(),
    }


if __name__ == "__main__":
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    print(json.dumps(survey()))
