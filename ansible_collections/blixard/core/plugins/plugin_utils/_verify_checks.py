# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Judges what a step of the role verify has observed on one host."""

from __future__ import annotations

import math
import re
import statistics
from dataclasses import dataclass

from ansible_collections.blixard.core.plugins.plugin_utils._verify_plan import result

REMEDIES = {
    "doctor": "Run blixard doctor on the host.",
    "disk": "Check the file system of the node's data directory.",
    "setup": "Check that blixardd runs and has a quorum: blixard status.",
    "link": "Check the network between the hosts.",
    "image": "Check the host's package sources, or set blixard_verify_image.",
    "guest": "Check blixard status, and journalctl -u blixardd on the host.",
    "boot": "Give the image's firmware, memory or console text in blixard_verify_own_vm, or raise blixard_verify_timeout.",
    "backup": "Check the store's mount and its key in backup.keys: blixard vm backup stores.",
    "replication": "Check the migration port and the free space of the other nodes.",
    "pool": "Check blixard pool show. Mount a directory pool read-write, and install qemu-block-extra for an RBD pool.",
    "network": "Check blixard network show, and journalctl -u blixardd on the host.",
    "migration": "Check that the migration ports (7004 to 7020 by default) are open, and journalctl -u blixardd on both hosts.",
    "fencing": "Choose a host without other guests, and check blixard cluster ha status.",
    "cleanup": "Remove the cause, and run the playbook with -e blixard_verify_cleanup_only=true.",
}
NETWORK_REMEDIES = {
    "bridge": "Check the bridge, its uplink and the switch's VLANs.",
    "vxlan": "Open UDP port 4789 between the hosts.",
    "nat": "Let the host's firewall accept DHCP (UDP port 67) from the network's bridge.",
}
MTU_REMEDY = "Set the same MTU on the hosts' interfaces and bridges, and on the switches between them."
CORRUPTION_REMEDY = "Test the memory and the disks of the hosts before you store data on them."
# The guard's last feed precedes the first heartbeat, and the reset follows the last heartbeat.
UNOBSERVED_SECONDS = 0.5
# The leader waits this part of a lease beyond the watchdog's timeout (HaTimings.margin_ms).
MARGIN_PER_LEASE = 1 / 6


@dataclass(frozen=True)
class Limits:
    allow_emulation: bool
    min_mtu: int
    min_mbit: int
    max_flush_ms: int


@dataclass(frozen=True)
class Context:
    """A step on one host. `peers` has the other hosts that completed the step, each with its observation."""

    step: dict
    host: dict
    peers: list
    limits: Limits

    def row(self, status, detail, remedy="", check="", subject="", **figures):
        if status == "fail" and self.step.get("temporary"):  # the cluster does not depend on this network
            status = "warn"
        remedy = remedy or NETWORK_REMEDIES.get(self.step.get("kind")) or REMEDIES[self.step["check"]]
        check, subject = check or self.step["check"], subject or self.step["subject"]
        return result(status, check, self.host["node"], subject, detail, remedy, **figures)


def judge(context, seen):
    """Return the rows for an observation."""
    if "error" in seen:
        return [_failure(context, seen)]
    return list(_JUDGES[context.step["check"]](context, seen))


def _failure(context, seen, subject=""):
    """A request that the cluster refused says nothing about the equipment that the step tests."""
    cause, message = seen.get("cause") or {}, seen["error"]
    code = cause.get("code")
    # The rules of released feature levels give the refusal by a quota no reason of its own.
    if code == "resource_exhausted" and re.search(r"quota .*of tenant", message):
        remedy = "Raise the quota for the test's guests with blixard quota set, and repeat the run."
    elif code == "resource_exhausted":
        remedy = "Free the resource that the message names, and repeat the run."
    elif code in ("permission_denied", "unauthenticated"):
        remedy = "Let root on the hosts make this request (see blixard policy list), and repeat the run."
    elif code in ("invalid_argument", "failed_precondition", "not_found", "already_exists", "unsupported"):
        return context.row("fail", message, "Remove the cause that the message names.", subject=subject)
    else:
        return context.row("fail", message, subject=subject)
    return context.row("fail", f"not tested: {message}", remedy, subject=subject)


def _doctor(context, seen):
    findings = [finding for finding in seen["findings"] if finding["level"] in ("warn", "fail")]
    for finding in findings:
        yield context.row(finding["level"], finding["message"], finding["remedy"], subject=finding["check"])
    if not findings:
        yield context.row("pass", "no findings")


def _flush(context, seen):
    samples, limit = sorted(seen["flush_ms"]), context.limits.max_flush_ms
    median, p99 = statistics.median_high(samples), samples[math.ceil(0.99 * len(samples)) - 1]
    yield context.row(
        "warn" if p99 > limit else "pass",
        f"flush latency: median {median:.1f} ms, 99th percentile {p99:.1f} ms",
        f"Use storage that flushes within {limit} ms, such as an SSD with power-loss protection.",
        flush_median_ms=median,
        flush_p99_ms=p99,
    )


def _pool(context, seen):
    if seen["flush_ms"]:
        yield from _flush(context, seen)
    else:
        yield context.row("pass", "a guest has moved its disk into Ceph, and has written and read data there")


def _link(context, seen):
    return_mtus = {
        peer["node"]: link.get("mtu")
        for peer, observation in context.peers
        for link in observation["links"]
        if link["node"] == context.host["node"]
    }
    for link in seen["links"]:
        figures = {key: link[key] for key in ("mtu", "mbit_per_second") if link.get(key) is not None}
        problems = list(_link_problems(link, return_mtus.get(link["node"]), context.limits))
        for verdict in problems or [("pass", f"MTU {link['mtu']}, {link['mbit_per_second']} Mbit/s")]:
            yield context.row(*verdict, subject=f"to {link['node']}", **figures)


def _link_problems(link, return_mtu, limits):
    if "migration_error" in link:
        port = link["migration_port"]
        detail = f"migration port {port} is closed: {link['migration_error']}"
        yield "fail", detail, f"Open TCP port {port} on {link['node']}."
    if "mtu" not in link:
        yield "fail", f"no route to {link['address']}"
    elif link["mtu"] < limits.min_mtu:
        remedy = "Raise the MTU. If a tunnel requires this MTU, set blixard_verify_min_mtu."
        yield "fail", f"MTU {link['mtu']} is below {limits.min_mtu}", remedy
    elif return_mtu and return_mtu < link["mtu"]:
        yield "warn", f"MTU {link['mtu']}, but {return_mtu} in the other direction", MTU_REMEDY
    if "probe_error" in link:
        detail = f"bandwidth not measured, because port {link['probe_port']} is closed: {link['probe_error']}"
        yield "warn", detail, f"Open the TCP ports of migration.native_ports on {link['node']}."
    elif link["mbit_per_second"] is None:
        yield "fail", "a connection opens, but packets of the full MTU do not arrive", MTU_REMEDY
    elif link["mbit_per_second"] < limits.min_mbit:
        detail = f"{link['mbit_per_second']} Mbit/s is below {limits.min_mbit}"
        yield "warn", detail, "Check the speed of the interfaces, and other traffic on them."


def _boot(context, seen):
    seconds = round(float(seen["seconds"]), 1)
    yield context.row("pass", f"booted in {seconds} s", boot_seconds=seconds)


def _guest(context, seen):
    yield from _boot(context, seen)
    if context.host["accelerator"] == "kvm":
        yield context.row("pass", "guests run on KVM", check="kvm")
    else:
        remedy = "Enable virtualization in the firmware, and check the setting vm.accelerator."
        if context.limits.allow_emulation:
            yield context.row("warn", "guests are emulated", remedy, check="kvm")
        else:
            remedy += " For a trial, set blixard_verify_allow_emulation=true."
            yield context.row("fail", "guests are emulated", remedy, check="kvm")


def _is_intact(seen):
    return bool(seen["written"]) and seen["read"] == seen["written"]


def _backup(context, seen):
    if _is_intact(seen):
        yield context.row("pass", "the restored guest boots and has the same data")
    else:
        yield context.row("fail", "the restored data differs from the original", CORRUPTION_REMEDY)


def _replication(context, seen):
    protection = seen["protection"]
    complete = [copy["node"] for copy in protection["copies"] if copy["taken_at_ms"] and not copy["damaged"]]
    if complete:
        yield context.row("pass", f"complete replica on {complete[0]}")
    else:
        yield context.row("fail", f"no complete replica: {protection['message'] or 'timed out'}")


def _network(context, seen):
    if context.step["host_only"]:
        yield context.row("pass", "the guest got an address by DHCP")
        return
    if context.step.get("tagged_only") or not context.peers:
        yield context.row("skip", "the guest is connected, but has no peer for untagged traffic")
        return
    mtu, peers = context.step["mtu"], {"full": [], "small": [], "none": []}
    for peer, dummy in context.peers:
        peers[seen["replies"].get(peer["guest_address"], "none")].append(peer["node"])
    if peers["none"]:
        yield context.row("fail", f"no reply from the guests on {', '.join(peers['none'])}")
    if peers["small"]:
        yield context.row("fail", f"packets of MTU {mtu} do not reach {', '.join(peers['small'])}", MTU_REMEDY)
    if not peers["none"] and not peers["small"]:
        yield context.row("pass", f"reaches {', '.join(peers['full'])} with MTU {mtu}", mtu=mtu)


def _migration(context, seen):
    for hop in seen["hops"]:
        yield _hop(context, hop, seen["connection"])
    if not seen["connection"]:
        remedy = f"Make sure that the check of network {context.step['network']['subject']} runs and passes."
        yield context.row("warn", "tested without an open connection", remedy)
    if not _is_intact(seen):
        yield context.row("fail", "the migrated data differs from the original", CORRUPTION_REMEDY)


def _hop(context, hop, has_connection):
    operation, subject = hop["operation"], f"to {hop['target']}"
    if hop["error"]:
        row = _failure(context, hop, subject)
    elif not operation:
        row = context.row("skip", "the guest never left this node", subject=subject)
    elif hop["connection_lost"]:
        remedy = "Check that the switches let a MAC address move between their ports."
        row = context.row("fail", "the open connection carries no data after the migration", remedy, subject=subject)
    else:
        seconds = round((operation["since_ms"] - operation["created_at_ms"]) / 1000, 1)
        downtime = operation["progress"]["downtime_ms"]
        detail = f"{seconds} s, downtime {downtime} ms" + (", connection stayed open" if has_connection else "")
        row = context.row("pass", detail, subject=subject, seconds=seconds, downtime_ms=downtime)
    return dict(row, node=operation.get("source", row["node"]))


def _fencing(context, seen):
    hung_at, status = seen["heartbeats"][0], seen["status"]
    reset = round(max(seen["heartbeats"]) - hung_at + UNOBSERVED_SECONDS, 1)
    failover = round(status["since_ms"] / 1000 - hung_at)
    # The lease does not count: a guard that cannot fence a guest feeds the watchdog until the lease ends.
    expected = seen["lease"]["watchdog_seconds"]
    allowed = round(expected + seen["lease"]["lease_seconds"] * MARGIN_PER_LEASE, 1)
    measured = {"reset_seconds": reset, "allowed_reset_seconds": allowed}
    remedy = "Do not use high availability until the watchdog works. Check its driver and the firmware's settings."
    if not seen["was_reset"]:
        yield context.row("fail", "the watchdog did not reset the host", remedy)
    elif reset > allowed:
        detail = f"the watchdog reset the host after {reset:g} s, but a failover waits only {allowed:g} s for the reset"
        remedy = (
            f"A VM could run twice. Raise ha.watchdog_extra_seconds by {math.ceil(reset - expected)} in this host's "
            "blixard_settings or blixard.toml, restart blixardd with the new setting, and repeat the test."
        )
        yield context.row("fail", detail, remedy, **measured)
    elif seen["node"] == context.host["node"] or status["state"] != "running":
        yield context.row("fail", f"the guest did not fail over. {status['message']}", "Check blixard cluster ha status.")
    elif failover <= reset:
        yield context.row("fail", f"the host still ran when the guest started on {seen['node']}", remedy)
    elif not _is_intact(seen):
        yield context.row("fail", "the replica's data differs from the original", CORRUPTION_REMEDY)
    else:
        detail = f"reset after {reset:g} s of {allowed:g} s allowed, guest running on {seen['node']} after {failover} s"
        yield context.row("pass", detail, failover_seconds=failover, **measured)


def _preparation(context, seen):
    """These steps have a row only if they fail."""
    return ()


_JUDGES = {
    "doctor": _doctor,
    "disk": _flush,
    "setup": _preparation,
    "link": _link,
    "image": _preparation,
    "guest": _guest,
    "boot": _boot,
    "backup": _backup,
    "replication": _replication,
    "pool": _pool,
    "network": _network,
    "migration": _migration,
    "fencing": _fencing,
    "cleanup": lambda context, seen: [context.row("pass", "nothing is left")],
}
