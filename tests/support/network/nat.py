"""A small internet of network namespaces, with each host behind a chosen type of NAT.

    host 192.168.N.2 -- router 198.18.N.2 -- internet 198.18.N.1 -- other sites

A host without NAT has the address 198.18.N.2 itself. No interface leads out of the namespaces, so
their traffic cannot reach the machine's own network. Needs root, iproute2 and nftables.
"""

from __future__ import annotations

import ctypes
import itertools
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

_PREFIX = "nat"
_NAMESPACES = Path("/run/netns")
_CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)
_numbers = itertools.count()


class Nat(StrEnum):
    """How a site treats UDP. All types except NONE refuse incoming TCP connections."""

    NONE = "none"
    """A public address."""
    FULL_CONE = "full_cone"
    """The port is preserved, and every sender reaches it."""
    PORT_RESTRICTED = "port_restricted"
    """The port is preserved, and only an address and port that the host has sent to reaches it."""
    SYMMETRIC = "symmetric"
    """As PORT_RESTRICTED, but with a random public port for each destination."""
    UDP_BLOCKED = "udp_blocked"
    """Only outgoing TCP works."""


@dataclass(frozen=True)
class Host:
    """A host. `address` is its own address, and `public_address` is the one that others see."""

    namespace: str
    address: str
    public_address: str
    nat: Nat
    site: int

    def command(self, *arguments: str) -> list[str]:
        """Wrap a command so that it runs on this host. The process ID stays the command's."""
        return ["ip", "netns", "exec", self.namespace, *arguments]

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Move this thread to the host. A socket that is created meanwhile stays on the host."""
        with (
            Path("/proc/thread-self/ns/net").open("rb") as here,
            (_NAMESPACES / self.namespace).open("rb") as target,
        ):
            _set_namespace(target.fileno())
            try:
                yield
            finally:
                _set_namespace(here.fileno())


class NatNetwork:
    """Creates the hosts. See `nat_network`."""

    def __init__(self) -> None:
        self._name = f"{_PREFIX}-{os.getpid()}-{next(_numbers)}"
        self._namespaces: list[str] = []
        self._hosts: list[Host] = []
        self._internet = f"{self._name}-internet"

    def add_host(self, nat: Nat = Nat.NONE) -> Host:
        """Add a site with one host."""
        site = len(self._hosts) + 1
        public, gateway = f"198.18.{site}.2", f"198.18.{site}.1"
        edge = self._add_namespace(f"{self._name}-site{site}", is_router=nat is not Nat.NONE)
        _ip(
            self._internet,
            f"link add site{site} type veth peer name wan netns {edge}",
            f"address add {gateway}/24 dev site{site}",
            f"link set site{site} up",
        )
        _ip(edge, *_configure("wan", public, gateway))
        if nat is Nat.NONE:
            self._hosts.append(Host(edge, public, public, nat, site))
            return self._hosts[-1]
        _ip(edge, "link add lan up type bridge", f"address add 192.168.{site}.1/24 dev lan")
        _nft(edge, _router_rules(nat, f"192.168.{site}.2"))
        return self._add_to_lan(site, public, nat)

    def add_neighbor(self, host: Host) -> Host:
        """Add a host behind the same NAT. FULL_CONE forwards only to a site's first host."""
        assert host.nat is not Nat.NONE
        return self._add_to_lan(host.site, host.public_address, host.nat)

    def add_guest(
        self, host: Host, bridge: str, address: str, mac: str = "", *, tap: str = ""
    ) -> Host:
        """Add a namespace whose eth0 is connected to a bridge of `host`, as a VM would be.

        :param address: an address in a /24 subnet.
        :param tap: the name of the host's device, which then has a MAC address as from libvirt.
        """
        number = len(self._namespaces)
        namespace = self._add_namespace(f"{self._name}-guest{number}", is_router=False)
        peer = f"name eth0 {f'address {mac}' if mac else ''} netns {namespace}"
        device = f"{tap} address fe{mac[2:]}" if tap else f"guest{number}"
        _ip(host.namespace, f"link add {device} master {bridge} up type veth peer {peer}")
        _ip(namespace, f"address add {address}/24 dev eth0", "link set eth0 up")
        return Host(namespace, address, address, Nat.NONE, 0)

    def cut(self, a: Host, b: Host) -> None:
        """Silently drop all packets between the sites of two hosts."""
        _nft(self._internet, f"add element ip internet severed {_both_ways(a, b)}")

    def restore(self, a: Host, b: Host) -> None:
        """Undo `cut`."""
        _nft(self._internet, f"delete element ip internet severed {_both_ways(a, b)}")

    def _start(self) -> None:
        self._add_namespace(self._internet, is_router=True)
        _ip(self._internet, "route add blackhole default")
        _nft(
            self._internet,
            """
            table ip internet {
                set severed { type ipv4_addr . ipv4_addr; }
                chain forward {
                    type filter hook forward priority filter
                    ip saddr . ip daddr @severed drop
                }
            }
            """,
        )

    def _add_to_lan(self, site: int, public: str, nat: Nat) -> Host:
        number = 2 + sum(host.site == site for host in self._hosts)
        address, router = f"192.168.{site}.{number}", f"{self._name}-site{site}"
        namespace = self._add_namespace(f"{router}-{number}", is_router=False)
        _ip(
            router,
            f"link add port{number} type veth peer name eth0 netns {namespace}",
            f"link set port{number} master lan up",
        )
        _ip(namespace, *_configure("eth0", address, f"192.168.{site}.1"))
        self._hosts.append(Host(namespace, address, public, nat, site))
        return self._hosts[-1]

    def _add_namespace(self, name: str, *, is_router: bool) -> str:
        _run("ip", "netns", "add", name)
        self._namespaces.append(name)
        with Host(name, "", "", Nat.NONE, 0).entered():
            Path("/proc/sys/net/ipv4/ip_forward").write_text(str(int(is_router)))
        _ip(name, "link set lo up")
        return name

    def _remove(self) -> None:
        for name in self._namespaces:
            _run("ip", "netns", "delete", name)


def missing_prerequisite() -> str:
    """Return why this machine cannot create the network, or ''."""
    if os.geteuid() or not (shutil.which("ip") and shutil.which("nft")):
        return "network namespaces with NAT need root, iproute2 and nftables"
    return ""


@contextmanager
def nat_network() -> Iterator[NatNetwork]:
    """Yield an empty network, and remove it afterwards. The caller stops its own processes."""
    network = NatNetwork()
    try:
        network._start()
        yield network
    finally:
        network._remove()


def _router_rules(nat: Nat, first_host: str) -> str:
    forward_udp = f"iifname wan meta l4proto udp dnat to {first_host}"
    # The input chain drops unsolicited packets, as a home router does. If the router accepted them,
    # connection tracking would reserve their port, and the host's own packets would get another.
    return f"""
        table ip router {{
            chain prerouting {{
                type nat hook prerouting priority dstnat
                {forward_udp if nat is Nat.FULL_CONE else ""}
            }}
            chain postrouting {{
                type nat hook postrouting priority srcnat
                oifname wan masquerade {"fully-random" if nat is Nat.SYMMETRIC else ""}
            }}
            chain input {{
                type filter hook input priority filter
                iifname wan drop
            }}
            chain forward {{
                type filter hook forward priority filter
                {"oifname wan meta l4proto udp drop" if nat is Nat.UDP_BLOCKED else ""}
                ct state established,related accept
                ct status dnat accept
                iifname wan drop
            }}
        }}
    """


def _configure(device: str, address: str, gateway: str) -> tuple[str, ...]:
    return (
        f"address add {address}/24 dev {device}",
        f"link set {device} up",
        f"route add default via {gateway}",
    )


def _both_ways(a: Host, b: Host) -> str:
    first, second = a.public_address, b.public_address
    return f"{{ {first} . {second}, {second} . {first} }}"


def _ip(namespace: str, *commands: str) -> None:
    _run("ip", "-n", namespace, "-batch", "-", text="\n".join(commands) + "\n")


def _nft(namespace: str, rules: str) -> None:
    _run("ip", "netns", "exec", namespace, "nft", "-f", "-", text=rules + "\n")


def _run(*arguments: str, text: str = "") -> None:
    done = subprocess.run(arguments, input=text, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(arguments)}: {done.stderr.strip()}")


def _set_namespace(descriptor: int) -> None:
    if _libc.setns(descriptor, _CLONE_NEWNET):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
