"""Selecting the guest addresses that belong to the VM's NICs."""

from __future__ import annotations

from blixard.hypervisor.qga.interfaces import INTERFACES_COMMAND, Interface, nic_addresses
from blixard.hypervisor.qga.session import parse_reply

# The reply of qemu-ga 7.2 in a guest that runs containers.
REPLY = """{"return": [
 {"name": "lo", "ip-addresses": [
   {"ip-address-type": "ipv4", "ip-address": "127.0.0.1", "prefix": 8},
   {"ip-address-type": "ipv4", "ip-address": "10.99.0.1", "prefix": 32}],
  "statistics": {"tx-packets": 1}, "hardware-address": "00:00:00:00:00:00"},
 {"name": "enp1s0", "ip-addresses": [
   {"ip-address-type": "ipv4", "ip-address": "192.0.2.10", "prefix": 24}],
  "hardware-address": "52:54:00:AA:00:01"},
 {"name": "br0", "ip-addresses": [
   {"ip-address-type": "ipv4", "ip-address": "192.0.2.11", "prefix": 24}],
  "hardware-address": "52:54:00:aa:00:02"},
 {"name": "docker0", "ip-addresses": [
   {"ip-address-type": "ipv4", "ip-address": "172.17.0.1", "prefix": 16}],
  "hardware-address": "02:42:ac:11:00:01"},
 {"name": "wg0", "ip-addresses": [
   {"ip-address-type": "ipv4", "ip-address": "10.8.0.1", "prefix": 24}]},
 {"name": "enp2s0", "hardware-address": "52:54:00:aa:00:03"}]}"""


def test_only_addresses_of_the_vms_nics_are_returned() -> None:
    interfaces = parse_reply("web1", INTERFACES_COMMAND, REPLY, list[Interface])
    macs = {f"52:54:00:aa:00:0{number}" for number in (1, 2, 3)}
    assert list(nic_addresses(interfaces, macs)) == ["192.0.2.10", "192.0.2.11"]
    assert list(nic_addresses(interfaces, set())) == []
