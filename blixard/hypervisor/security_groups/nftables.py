"""Loads the rules of security groups into the host's nftables ruleset.

While a host has a VM with a filtered interface, every tap device of libvirt is blocked until this
module has determined whether the device must be filtered. A guest therefore cannot run unfiltered,
regardless of how its device was created.
"""

from __future__ import annotations

import math
import re
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress

import structlog

from blixard.hypervisor.host.files import write_private
from blixard.hypervisor.networks.events import watch_links, watch_ruleset
from blixard.hypervisor.networks.security_policy import Enforcer, FilteredNic, Policy
from blixard.hypervisor.networks.table import NetworkTable
from blixard.hypervisor.networks.tools import run
from blixard.hypervisor.security_groups import loopback
from blixard.hypervisor.security_groups.ruleset import TABLE, Ports, Ruleset, guard_script
from blixard.hypervisor.security_groups.session import NftSession
from blixard.hypervisor.security_groups.taps import (
    Tap,
    identify_taps,
    list_gateways,
    list_taps,
    mac_suffix,
    update_taps,
)
from blixard.model.errors import BlixardError

_log = structlog.get_logger(__name__)

RESUME_SECONDS = 300
"""How long a guest may continue untracked TCP connections on all of its ports.

For example, the guest may have opened the connections before a live migration.
"""
_OBJECT = re.compile(r"^\t(chain|set|map) (\S+) \{", re.MULTILINE)
_RECHECK_SECONDS_MIN, _RECHECK_SECONDS_MAX = 0.1, 30.0


class NftablesEnforcer(Enforcer):
    """Enforces security groups in the calling thread's network namespace."""

    def __init__(self, nat_bridge: str = NetworkTable().nat_name) -> None:
        super().__init__()
        self._nat_bridge = nat_bridge
        self._has_exported_loopback = False
        self._lock = threading.Lock()
        self._may_have_table = True  # an earlier process may have left the table
        self._filtered: Mapping[int, FilteredNic] = {}
        self._resume_until: Mapping[int, float] = {}
        self._suffixes: dict[int, str] = {}
        self._unidentified_since: Mapping[int, float] = {}
        self._guard: NftSession | None = None
        self._guard_script = ""

    def sync(self) -> int:
        try:
            return self._sync_taps()
        finally:
            self._sync_loopback()

    def _sync_loopback(self) -> None:
        with self._lock:
            if not self.policy().blocks_loopback:
                return
            script = loopback.script(self._nat_bridge)
            listing = run("nft", "list", "table", "inet", loopback.TABLE, check=False)
            if not loopback.is_loaded(listing, self._nat_bridge):
                run("nft", "--file", "-", stdin=script)
            if not self._has_exported_loopback:
                self._export(script, suffix="-loopback")
                self._has_exported_loopback = True

    def _sync_taps(self) -> int:
        with self._lock:
            policy = self.policy()
            if not (policy.local_vms or (self._may_have_table and self._is_confirmed)):
                return 0
            try:
                taps = list_taps()
            except BlixardError:
                if policy.local_vms:
                    raise
                # Ignore the error, because iproute2 may be missing on a host that uses neither
                # security groups nor cluster networks.
                taps = {}
            # Read the policy again, because a device that has just appeared may belong to a VM that
            # the earlier policy lacks.
            policy = self.policy()
            orphans = self._disconnect_orphans(taps)
            taps = {index: tap for index, tap in taps.items() if index not in orphans}
            self._identify(policy, taps)
            filtered, unfiltered, owners = self._classify(policy, taps)
            try:
                if policy.local_vms or filtered:
                    self._load(policy, self._ports(policy, taps, filtered, unfiltered))
                else:
                    self._unload()
            except BlixardError:
                update_taps(taps, owners, filtered.keys() - self._filtered.keys())
                raise
            disconnected = [index for index, tap in taps.items() if tap.is_disconnected]
            update_taps(taps, owners, () if self._is_confirmed else disconnected)
            return len(filtered)

    def recheck_seconds(self) -> float | None:
        if not (self._may_have_table and (times := self._unidentified_since.values())):
            return None
        age = time.monotonic() - max(times)
        return min(max(age / 4, _RECHECK_SECONDS_MIN), _RECHECK_SECONDS_MAX)

    def close(self) -> None:
        """Remove the fallback table that blocks guests while the main table is missing.

        The kernel also removes that table when this process exits. The filters in the main table
        stay in force.
        """
        if self._guard is not None:
            self._guard.close()
        self._guard, self._guard_script = None, ""

    @contextmanager
    def watch(self, on_change: Callable[[], None]) -> Iterator[None]:
        with watch_links(on_change), watch_ruleset(on_change):
            yield

    def _identify(self, policy: Policy, taps: Mapping[int, Tap]) -> None:
        """Find the guest behind each new device."""
        known = {index: self._suffixes[index] for index in taps.keys() & self._suffixes.keys()}
        new = {index: tap for index, tap in taps.items() if index not in known}
        self._suffixes = known | identify_taps(new, set(map(mac_suffix, policy.nics)))
        waiting, since = taps.keys() - self._suffixes.keys(), self._unidentified_since
        for index in waiting - since.keys() if policy.local_vms else ():
            _log.info("blocking a device until libvirt names its guest", device=taps[index].name)
        self._unidentified_since = {index: since.get(index, time.monotonic()) for index in waiting}

    def _disconnect_orphans(self, taps: Mapping[int, Tap]) -> set[int]:
        """Disconnect filtered guests whose VM is not in the cluster state; return their devices.

        Such a guest can exist after an older cluster state was restored. The guest's rules are then
        unknown.
        """
        orphans = {i: tap for i, tap in taps.items() if tap.owner and not self.has_vm(tap.owner)}
        for index, tap in orphans.items():
            if self._is_confirmed and not tap.is_disconnected:
                _log.warning(
                    "disconnecting a filtered guest whose VM is not in the cluster state",
                    uuid=tap.owner,
                    device=tap.name,
                )
                update_taps({index: tap}, {index: tap.owner}, [index])
        return set(orphans)

    def _classify(
        self, policy: Policy, taps: Mapping[int, Tap]
    ) -> tuple[dict[int, FilteredNic], list[int], dict[int, str]]:
        """Return the devices to filter, the devices to leave unfiltered, and the devices' owners.

        A device that is in neither of the first two results is blocked. An owner is the UUID of the
        VM to which a filtered or blocked device belongs.
        """
        by_suffix = {mac_suffix(mac): nic for mac, nic in policy.nics.items()}
        filtered, unfiltered, owners = {}, [], {}
        for index, tap in sorted(taps.items()):
            if nic := by_suffix.get(self._suffixes.get(index, "")):
                filtered[index], owners[index] = nic, nic.uuid
            elif tap.owner in policy.filtered_vms or (tap.owner and not self._is_confirmed):
                # Keep the device blocked. Either the guest still holds an interface that was
                # removed from its VM, or the policy may be outdated.
                owners[index] = tap.owner
            elif index in self._suffixes:
                unfiltered.append(index)
        return filtered, unfiltered, owners

    def _ports(
        self,
        policy: Policy,
        taps: Mapping[int, Tap],
        filtered: Mapping[int, FilteredNic],
        unfiltered: list[int],
    ) -> Ports:
        by_suffix = {mac_suffix(mac): tenant for mac, tenant in policy.nat_tenants.items()}
        tenants = {i: by_suffix[key] for i, key in self._suffixes.items() if key in by_suffix}
        # A device stays on nat until the node has moved it to the network in the VM's settings.
        tenants |= {
            index: nic.separated_tenant
            for index, nic in filtered.items()
            if nic.separated_tenant and taps[index].bridge == self._nat_bridge
        }
        needs_gateways = any(n.has_address_filter and not n.address for n in filtered.values())
        by_bridge = list_gateways() if needs_gateways else {}
        gateways = {index: by_bridge.get(taps[index].bridge, []) for index in filtered}
        return Ports(filtered, unfiltered, tenants, gateways)

    def _load(self, policy: Policy, ports: Ports) -> None:
        filtered, unfiltered = ports.filtered, ports.unfiltered
        self._may_have_table = True
        previous, self._filtered = self._filtered, {}
        listing = run("nft", "--terse", "list", "table", "bridge", TABLE, check=False)
        if listing and not (self._is_confirmed or self._guard):
            return  # keep an earlier process's table until a quorum has confirmed the state
        self._filtered = previous if listing else {}
        now = time.monotonic()
        deadlines = self._resume_deadlines(filtered, now, has_records=bool(listing))
        ruleset = Ruleset(policy, ports)
        if ruleset.version not in listing or deadlines != self._resume_until:
            resuming = {
                index: 0 if deadline == math.inf else math.ceil(deadline - now)
                for index, deadline in deadlines.items()
                if deadline > now
            }
            run("nft", "--file", "-", stdin=ruleset.script(_OBJECT.findall(listing), resuming))
            self._export(ruleset.script((), dict.fromkeys(filtered, RESUME_SECONDS)))
        self._filtered, self._resume_until = filtered, deadlines
        if (script := guard_script(unfiltered)) != self._guard_script:
            # libnftables, which `NftSession` uses, terminates the calling process if netlink is
            # unavailable. The session is therefore opened only here, after the program nft has
            # shown that netlink works.
            self._guard = self._guard or NftSession()
            self._guard.run(script)
            self._guard_script = script

    def _resume_deadlines(
        self, filtered: Mapping[int, FilteredNic], now: float, *, has_records: bool
    ) -> dict[int, float]:
        """Return until when each device may continue TCP connections that are not tracked."""
        deadlines = {}
        for index, nic in filtered.items():
            deadline = self._resume_until.get(index, 0.0)
            if nic.is_migrating:
                deadlines[index] = math.inf
            elif deadline == math.inf or not has_records:
                deadlines[index] = now + RESUME_SECONDS
            elif deadline:
                deadlines[index] = deadline
        return deadlines

    def _unload(self) -> None:
        self._export("")
        self.close()
        with suppress(BlixardError):  # a host without nft has no table
            run("nft", "delete", "table", "bridge", TABLE, check=False)
        self._may_have_table, self._filtered = False, {}

    def _export(self, script: str, suffix: str = "") -> None:
        """Write the file that restores the table when the host's firewall is reloaded."""
        if (path := self._export_path) is None:
            return
        path = path.with_stem(path.stem + suffix)
        try:
            if script:
                write_private(path, script.encode())
            else:
                path.unlink(missing_ok=True)
        except OSError as error:
            _log.warning("failed to export the security groups", path=str(path), error=str(error))
            with suppress(OSError):
                path.unlink()  # a reload must not bring back old rules
