# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Changes this host's network, and rolls the change back unless the controller confirms it.

usage: python3 /usr/local/lib/blixard-host-network.py COMMAND

  start        read a change from standard input, and wait until it is applied or rolled back
  confirm ID   keep the change
  apply        the main process of the change's transient unit; exits at the timeout
  roll-back    runs when that unit stops for any reason
  recover      runs at boot, before the network starts
  arm          arm high availability, if this program has disarmed it

The file pending.json holds everything that a rollback needs. Renaming it to last.json ends the transaction.
"""

from __future__ import annotations

import fcntl
import json
import os
import signal
import socket
import subprocess
import sys
import syslog
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True  # a power loss could leave a damaged cache, and so prevent the recovery

import blixard_host_network_state as ip_state

NAME = "blixard-host-network"
STATE = Path("/var/lib", NAME)
PENDING, LAST, DISARMED = STATE / "pending.json", STATE / "last.json", STATE / "disarmed"
UNITS = Path("/etc/systemd/system")
NETWORKD = ("systemd-networkd.socket", "systemd-networkd.service")
# Peers, DHCP and the other nodes offer no event to wait for.
POLL_SECONDS = 1
PROBE_SECONDS = 2
ARM_SECONDS = 90
CONFIGURE_SECONDS = 20

Json = dict[str, Any]


class Failure(Exception):
    """An error whose message is meant for the operator."""


def run(*command: str, check: bool = True) -> str:
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if result.returncode and check:
        raise Failure(f"`{' '.join(command)}` failed: {result.stderr.strip()}")
    return result.stdout


def fsync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def write(path: Path, text: str | None, *, is_link: bool = False) -> None:
    """Replace a file atomically and durably. None deletes the file."""
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    if text is None:
        path.unlink(missing_ok=True)
    elif is_link:
        temporary.symlink_to(text)
        temporary.replace(path)
    else:
        temporary.touch(path.stat().st_mode & 0o777 if path.exists() else 0o644)
        temporary.write_bytes(text.encode("latin-1"))
        fsync(temporary)
        temporary.replace(path)
    fsync(path.parent)


def load(path: Path) -> Json:
    try:
        return dict(json.loads(path.read_text()))
    except FileNotFoundError:
        return {}


def update(change: Json, **values: object) -> None:
    change.update(values)
    write(PENDING, json.dumps(change))


def finish() -> None:
    PENDING.replace(LAST)
    fsync(STATE)


@contextmanager
def locked() -> Iterator[None]:
    STATE.mkdir(mode=0o700, exist_ok=True)
    with (STATE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def read_links() -> dict[str, Json]:
    return {link["ifname"]: link for link in json.loads(run("ip", "-json", "-details", "address"))}


def settings_of(link: Json) -> Json:
    return dict(link.get("linkinfo", {}).get("info_data", {}))


def responds(peer: str) -> bool:
    if peer.startswith("fe80:") and "%" not in peer:  # the kernel would choose any device, such as that of a guest
        devices = {route["dev"] for route in ip_state.read_state()["routes"] if route["gateway"] == peer}
        return any(responds(f"{peer}%{device}") for device in devices)
    try:
        socket.create_connection((peer, 22), PROBE_SECONDS).close()
    except ConnectionRefusedError:
        return True
    except OSError:
        try:
            run("ping", "-c1", f"-W{PROBE_SECONDS}", "--", peer)
        except (Failure, FileNotFoundError):
            return False
    return True


def responding(peers: list[str]) -> list[str]:
    with ThreadPoolExecutor(32) as pool:
        return [peer for peer, is_up in zip(peers, pool.map(responds, peers)) if is_up]


def find_problem(change: Json) -> str:
    """Return why the new network must not be confirmed, or ""."""
    links = read_links()
    for name, expected in change["expected"].items():
        if name not in links:
            return f"{name} was not created"
        link = links[name]
        actual = {"master": None, **link, **settings_of(link)}
        for key, value in {**expected["link"], **expected["settings"]}.items():
            if actual.get(key, 0) != value:
                return f"{name} has {key} {actual.get(key)} instead of {value}"
        addresses = {f"{entry['local']}/{entry['prefixlen']}" for entry in link["addr_info"]}
        if missing := set(expected["addresses"]) - addresses:
            return f"{name} lacks the address {min(missing)}"
        if expected["dhcp"] and not any("." in address for address in addresses - set(expected["addresses"])):
            return f"{name} got no DHCP lease"
    local = {entry["local"] for link in links.values() for entry in link["addr_info"]}
    if change["ssh_address"] and change["ssh_address"] not in local:
        return f"the host lost the address {change['ssh_address']}"
    if silent := sorted(set(change["peers"]) - set(responding(change["peers"]))):
        return f"the host no longer reached {', '.join(silent)}"
    for router, name in change["new_routers"].items():
        responds(f"{router}%{name}" if router.startswith("fe80:") else router)
        # A router may drop the probe, but must answer the ARP or NDP request that precedes the probe.
        if "lladdr" not in run("ip", "neighbor", "show", "to", router, "dev", name):
            return f"the router {router} did not answer on {name}"
    if change["is_node"] and not run("blixard", "cluster", "ha", "status", check=False):
        return "the node no longer reached its cluster"
    if change["passed_routes"] and (routes := ip_state.missing_routes(ip_state.read_state(), change)):
        return f"networkd did not add the route to {routes[0]}"
    return find_difference(change)


def check_passed_settings(change: Json) -> None:
    """networkd starts despite an invalid line, and reports the line only in its journal."""
    if not change["passed_after_line"]:
        return
    invocation = run("systemctl", "show", "--value", "--property=InvocationID", "systemd-networkd").strip()
    run("journalctl", "--sync", check=False)
    log = run("journalctl", "--output=cat", "--priority=warning", f"_SYSTEMD_INVOCATION_ID={invocation}", check=False)
    if ignored := ip_state.ignored_settings(log, change):
        raise Failure(f"the option networkd has invalid settings: {'; '.join(line.rstrip('.') for line in ignored)}")


def find_difference(change: Json) -> str:
    found = ip_state.differences(change["old_state"], ip_state.read_state(), change)
    if not found:
        return ""
    return (
        f"the host {', '.join(found[:10])}{' and more' if found[10:] else ''}, which the inventory did not ask for. "
        "Describe the intended state in blixard_host_network, or shorten blixard_host_network_compare"
    )


def restore_addresses_and_routes(wanted: Json, *, uses_networkd: bool) -> None:
    """Add what a device has lost because it was recreated, became a port, or was cleaned up by networkd."""
    without_carrier = {name for name, link in read_links().items() if "NO-CARRIER" in link["flags"] and not settings_of(link)}
    devices = {entry["dev"] for entry in wanted["addresses"] + wanted["routes"]} - without_carrier
    if devices and uses_networkd:
        options = [f"--timeout={CONFIGURE_SECONDS}", *(f"--interface={name}:off" for name in devices)]
        run("/lib/systemd/systemd-networkd-wait-online", *options, check=False)
    for arguments in ip_state.restore_commands(ip_state.read_state(), wanted):
        run("ip", *arguments, check=False)


def ha(command: str) -> Json:
    return dict(json.loads(run("blixard", "cluster", "ha", command, "-o", "json")))


def disarm() -> None:
    """Keep guests from being fenced while this host is cut off, also on nodes that need its vote."""
    try:
        status = ha("status")
        if status["vms"]:
            if status["armed"]:
                write(DISARMED, "")
            ha("disarm")  # waits for all nodes
    except Failure as error:
        raise Failure(f"high availability could not be disarmed: {error}") from error


def arm() -> None:
    with locked():
        if DISARMED.exists() and not PENDING.exists():
            ha("arm")
            write(DISARMED, None)


def reset_devices(change: Json, deleted: list[str], targets: dict[str, Json], *, check: bool) -> None:
    """Undo what networkd and ifupdown leave in place when their files change."""
    for name in deleted:
        run("ip", "link", "delete", "dev", name, check=False)  # a VLAN disappears with its parent
    state = ip_state.read_state()
    for name, link in read_links().items():
        if name not in change["devices"]:
            continue
        target = targets.get(name, {})
        # An address that stays is not removed, because the routes of other programs would disappear with it.
        for arguments in ip_state.removal_commands(state, name, change["owned"], target.get("addresses", ())):
            run("ip", *arguments, check=False)  # one removal can imply another, and IPv6 may be disabled
        if target.get("master"):
            run("ip", "address", "flush", "dev", name, "scope", "global", check=check)
            for route in ip_state.static_part(state, [name])["routes"]:
                run("ip", *ip_state.route_command("delete", route), check=False)
        if link.get("master") not in (None, target.get("master")):
            run("ip", "link", "set", "dev", name, "nomaster", check=check)
        for key in ("vlan_filtering", "stp_state"):
            if key in target and target[key] != settings_of(link).get(key, 0):
                run("ip", "link", "set", "dev", name, "type", "bridge", key, str(target[key]), check=check)


def release_from_ifupdown(change: Json) -> None:
    """Avoid ifdown, which would delete bridges, release DHCP leases and empty resolv.conf."""
    # Stop all of dhcpcd's processes first, because each one cleans up when another exits.
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in change["dhcp_pids"]:
            with suppress(FileNotFoundError, ProcessLookupError):
                if Path(f"/proc/{pid}/comm").read_text().startswith("dhc"):
                    os.kill(pid, number)
    state, names = Path("/run/network/ifstate"), change["ifupdown_interfaces"]
    if state.exists():
        write(state, "".join(f"{line}\n" for line in state.read_text().split() if line.split("=")[0] not in names))
    for name in names:
        Path(f"{state}.{name}").unlink(missing_ok=True)


def ipv6_settings(names: list[str]) -> dict[str, str]:
    """Return the sysctls that networkd changes and ifupdown does not reset."""
    keys = ("disable_ipv6", "accept_ra", "use_tempaddr", "addr_gen_mode")
    paths = (Path("/proc/sys/net/ipv6/conf", name, key) for name in names for key in keys)
    return {str(path): path.read_text() for path in paths if path.exists()}


def start() -> None:
    change = json.load(sys.stdin)
    with locked():
        if PENDING.exists() or DISARMED.exists():
            raise Failure("another change of this host's network is in progress")
        for purpose, text in change.pop("units").items():
            write(UNITS / f"{NAME}-{purpose}.service", text + "\n")
        run("systemctl", "enable", f"{NAME}-recover", f"{NAME}-arm")
        program = Path(__file__)
        for path in (program, Path(ip_state.__file__), STATE, *UNITS.glob(f"*.wants/{NAME}-*")):
            fsync(path)
            fsync(path.parent)
        update(change, phase="preparing", problem="the change was interrupted")
        try:
            run(
                *("systemd-run", "--collect", f"--unit={NAME}", f"--property=SyslogIdentifier={NAME}"),
                *(f"--property=ExecStopPost={sys.executable} {program} roll-back", "--property=TimeoutStopSec=10min"),
                *(sys.executable, str(program), "apply"),
            )
        except Failure:
            write(PENDING, None)
            raise
    wait_for_result()


def wait_for_result() -> None:
    while load(PENDING).get("phase") in ("preparing", "applying"):
        if not Path(f"/run/systemd/transient/{NAME}.service").exists() and PENDING.exists():
            raise Failure(f"The rollback has failed. To repeat it, run `python3 {__file__} roll-back` on the host.")
        time.sleep(POLL_SECONDS)


def apply() -> None:
    change = load(PENDING)
    try:
        change["is_node"] = run("systemctl", "is-active", "blixardd", check=False).strip() == "active"
        if change["is_node"]:
            disarm()
        paths = [Path(path) for path in change["files"]]
        links = {name: link for name, link in read_links().items() if name in change["devices"]}
        update(
            change,
            phase="applying",
            peers=responding(change["peers"] + change["gateways"]),
            old_files={str(path): path.read_bytes().decode("latin-1") for path in paths if path.exists()},
            old_symlinks={str(path): os.readlink(path) for path in paths if path.is_symlink()},
            old_links={name: {**link, **settings_of(link)} for name, link in links.items()},
            old_sysctls=ipv6_settings(change["devices"]),
            old_state=ip_state.read_state(),
        )
        signal.alarm(change["timeout"])  # terminates this process, even if a step hangs
        for path in paths:
            write(path, change["files"][str(path)])
        run("systemctl", "stop", *NETWORKD)
        release_from_ifupdown(change)
        targets = {name: {**state, **state["link"], **state["settings"]} for name, state in change["expected"].items()}
        reset_devices(change, change["deleted"], targets, check=True)
        run("systemctl", "start", "systemd-networkd")
        restore_addresses_and_routes(ip_state.foreign_part(change["old_state"], change), uses_networkd=True)
        check_passed_settings(change)
        while problem := find_problem(change):
            if problem != change["problem"]:
                update(change, problem=problem)
            time.sleep(POLL_SECONDS)
        update(change, phase="applied", problem="the controller did not confirm the change in time")
    except (Failure, OSError) as error:
        update(change, problem=str(error))
        raise
    signal.pause()


def roll_back_late_difference(change_id: str) -> None:
    """Compare once more, because a router advertisement can arrive after the host's own checks."""
    with locked():
        change = load(PENDING)
        if change.get("id") != change_id or change["phase"] != "applied" or not (problem := find_difference(change)):
            return
        update(change, phase="applying", problem=problem)
    run("systemctl", "stop", NAME, check=False)


def confirm(change_id: str) -> None:
    wait_for_result()
    roll_back_late_difference(change_id)
    with locked():
        change = load(PENDING)
        if change.get("id") == change_id and change["phase"] == "applied":
            # Enabled only now, so that a boot after a power loss does not wait for an unconfigured networkd.
            run("systemctl", "enable", "systemd-networkd")
            for directory in (UNITS, *UNITS.glob("*.wants")):
                fsync(directory)
            update(change, phase="confirmed")
            finish()
            syslog.openlog(NAME)  # this command runs outside the change's unit
            syslog.syslog(f"confirmed the change of {', '.join(change['devices']) or 'DNS and services'}")
        change = load(LAST)
    if change.get("id") != change_id:
        raise Failure("The change did not start.")
    if change["phase"] != "confirmed":
        outcome = "Nothing was changed" if change["phase"] == "preparing" else "The host has rolled the change back"
        raise Failure(f"{outcome}, because {change['problem']}. See `journalctl -t {NAME} -t systemd-networkd`.")
    run("systemctl", "stop", NAME, check=False)
    # The next host must not mistake the cluster for one that the operator has disarmed.
    deadline = time.monotonic() + ARM_SECONDS
    while DISARMED.exists():
        if time.monotonic() > deadline:
            raise Failure("The change is confirmed, but high availability is still disarmed. See `blixard status`.")
        time.sleep(POLL_SECONDS)


def restore_files(change: Json) -> None:
    # Deletions come first, to make room on a full disk.
    for name in sorted(change["files"], key=lambda name: name in change["old_files"]):
        path, text = Path(name), change["old_files"].get(name)
        if name in change["old_symlinks"]:
            write(path, change["old_symlinks"][name], is_link=True)
        elif text != (path.read_bytes().decode("latin-1") if path.exists() else None):
            write(path, text)
    if change["networkd"]["UnitFileState"] == "disabled":
        run("systemctl", "disable", "--no-reload", "systemd-networkd", check=False)


def restore_devices(change: Json) -> None:
    """Continue after any error, because a later step may still make the host reachable."""
    old = change["old_links"]
    run("systemctl", "stop", *NETWORKD, check=False)
    release_from_ifupdown(change)
    created = [name for name in change["devices"] if name not in old]
    wanted = ip_state.static_part(change["old_state"], change["successors"])
    # A floating address that its program has removed in the meantime may now belong to another host.
    valid = {address["cidr"] for address in ip_state.read_state()["addresses"]}.union(change["owned"]["addresses"])
    wanted["addresses"] = [a for a in wanted["addresses"] if a["cidr"] in valid or a["dev"] in change["deleted"]]
    targets = {name: {**old[name], "addresses": [a["cidr"] for a in wanted["addresses"] if a["dev"] == name]} for name in old}
    reset_devices(change, created + change["deleted"], targets, check=False)
    for path, value in change["old_sysctls"].items():
        with suppress(OSError):
            Path(path).write_text(value)
    for name in change["devices"]:
        if name in old:
            run("ip", "link", "set", "dev", name, "mtu", str(old[name]["mtu"]), check=False)
    if change["networkd"]["ActiveState"] == "active":
        run("systemctl", "start", "systemd-networkd", check=False)
    for name in change["ifupdown_interfaces"]:
        if "UP" in old.get(name.split(":")[0], {}).get("flags", ()):
            # The scope lets a DHCP client outlive this unit.
            subprocess.run(["systemd-run", "--quiet", "--scope", "ifup", "--ignore-errors", name], check=False)
    restore_addresses_and_routes(wanted, uses_networkd=change["networkd"]["ActiveState"] == "active")


def roll_back(*, at_boot: bool = False) -> None:
    with locked():
        change = load(PENDING)
        if change.get("phase") in ("applying", "applied"):
            if at_boot:
                change["problem"] = "the host restarted before the confirmation"
            print(f"rolling back, because {change['problem']}", flush=True)
            with suppress(OSError):  # a full disk must not prevent the rollback
                update(change, phase="applying")
            restore_files(change)
            if at_boot:
                # udev has skipped these interfaces, because their stanzas were disabled when the NICs appeared.
                for name in change["hotplug_interfaces"]:
                    unit = run("systemd-escape", "--template=ifup@.service", name).strip()
                    run("systemctl", "start", "--no-block", unit, check=False)
            else:
                restore_devices(change)
        if change:
            finish()
    if DISARMED.exists():
        run("systemctl", "start", "--no-block", f"{NAME}-arm")


def main(arguments: list[str]) -> None:
    os.umask(0o022)  # networkd reads its files as an unprivileged user
    commands = {
        "start": start,
        "confirm": lambda: confirm(arguments[1]),
        "apply": apply,
        "roll-back": roll_back,
        "recover": lambda: roll_back(at_boot=True),
        "arm": arm,
    }
    if not arguments or arguments[0] not in commands:
        sys.exit(__doc__)
    try:
        commands[arguments[0]]()
    except Failure as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(sys.argv[1:])
