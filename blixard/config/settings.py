"""Declares the daemon's settings as immutable values, with one group per component.

Every field declares its description, unit and limits. `blixard.config.keys` reads them from here,
so the loader's messages, docs/reference/configuration.md and packaging/blixard.toml stay consistent. Each
component receives only its own group.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, field


def _meta(
    description: str,
    *,
    unit: str = "",
    form: str = "",
    ge: int | None = None,
    le: int | None = None,
) -> Meta:
    """Return the metadata of a field. ``form`` is a key of `blixard.config.forms.FORMS`."""
    return Meta(description=description, ge=ge, le=le, extra={"unit": unit, "form": form})


class Node(msgspec.Struct, frozen=True, kw_only=True):
    """The identity and directories of this node."""

    name: Annotated[
        str, _meta("Name of this node in the cluster. Empty: the host's short name.", form="name?")
    ] = ""
    data_dir: Annotated[
        str, _meta("Directory of everything that must survive a restart.", form="path")
    ] = "/var/lib/blixard"
    run_dir: Annotated[
        str,
        _meta("Directory of sockets and of files that end with the host's uptime.", form="path"),
    ] = "/run/blixard"
    group: Annotated[
        str,
        _meta("Group that owns the Unix sockets. Its members are administrators.", form="group"),
    ] = "blixard"
    event_loop: Annotated[
        Literal["asyncio", "uvloop"],
        _meta(
            "What runs the daemon's network code. uvloop is faster, and has to be installed: "
            "pip install uvloop."
        ),
    ] = "asyncio"
    labels: Annotated[
        Mapping[str, str], _meta("Labels that placement rules can select on.", form="label")
    ] = field(default_factory=dict)


class Grpc(msgspec.Struct, frozen=True, kw_only=True):
    """The gRPC listener."""

    bind_address: Annotated[
        str, _meta("Address and port of the gRPC listener (TLS).", form="bind_address")
    ] = "0.0.0.0:7001"
    max_message_size: Annotated[
        int,
        _meta("Largest request accepted, over QUIC too.", unit="bytes", ge=4096, le=1 << 30),
    ] = 4194304
    unix_socket: Annotated[
        str, _meta("Unix socket for gRPC. Empty: <run_dir>/grpc.sock.", form="path?")
    ] = ""


class Http(msgspec.Struct, frozen=True, kw_only=True):
    """The HTTP/JSON listener."""

    bind_address: Annotated[
        str, _meta("Address and port of the HTTPS listener.", form="bind_address")
    ] = "0.0.0.0:8001"
    max_body_size: Annotated[
        int,
        _meta(
            "Largest JSON body accepted; image uploads are streams and not bound by it.",
            unit="bytes",
            ge=4096,
            le=1 << 30,
        ),
    ] = 4194304
    unix_socket: Annotated[
        str, _meta("Unix socket for HTTP. Empty: <run_dir>/api.sock.", form="path?")
    ] = ""
    announce: Annotated[
        bool,
        _meta(
            "Tell the local network by multicast DNS where the HTTPS listener is, so that clients "
            "find it by mdns:. Everybody there learns this node's name and its cluster's id."
        ),
    ] = False


class Iroh(msgspec.Struct, frozen=True, kw_only=True):
    """The QUIC peer-to-peer transport."""

    enabled: Annotated[
        bool,
        _meta(
            "Serve QUIC where transport.mode says so, at the UDP port that has the number of "
            "cluster.bind_address. false: not even there."
        ),
    ] = True
    home_relay: Annotated[
        str, _meta("URL of the relay that reaches this node behind NAT. Empty: none.", form="url?")
    ] = ""
    alpn_protocols: Annotated[
        tuple[str, ...],
        _meta(
            "ALPN protocols of VMs and images that are offered. Those of the other services "
            "always are.",
            form="alpn",
        ),
    ] = ("blixard/vm/1", "blixard/vm-image/1")


ServiceGroup = Literal[
    "health", "status", "monitoring", "vm_ops", "vm_images", "scheduling", "migration", "raft"
]


class Strategy(msgspec.Struct, frozen=True, kw_only=True):
    """The choice of transport for each kind of traffic between nodes."""

    prefer_iroh_for: Annotated[
        tuple[ServiceGroup, ...],
        _meta(
            "Service groups that go over QUIC in mode dual; docs/operations/transports.md lists them."
        ),
    ] = ()
    raft_transport: Annotated[
        Literal["always_grpc", "always_iroh", "adaptive"],
        _meta("Transport of Raft's messages, where transport.mode has QUIC."),
    ] = "always_grpc"
    fallback_to_grpc: Annotated[
        bool, _meta("In mode dual, use gRPC when QUIC is refused or its connection breaks.")
    ] = True


class Transport(msgspec.Struct, frozen=True, kw_only=True):
    """The transports that this node serves."""

    mode: Annotated[
        Literal["grpc", "iroh", "dual"],
        _meta(
            "Which transports this node serves its API on beside HTTP, and calls other nodes over. "
            "iroh: QUIC; dual: gRPC and QUIC."
        ),
    ] = "grpc"
    trusted_proxies: Annotated[
        tuple[str, ...],
        _meta(
            "Addresses or networks of proxies in front of the HTTPS and gRPC listeners. The audit "
            "log takes a caller's address from their X-Forwarded-For, and from nobody else's.",
            form="network",
        ),
    ] = ()
    grpc: Grpc = Grpc()
    http: Http = Http()
    iroh: Iroh = Iroh()
    strategy: Strategy = Strategy()

    @property
    def serves_quic(self) -> bool:
        """Whether there is a QUIC listener."""
        return self.mode != "grpc" and self.iroh.enabled


class P2p(msgspec.Struct, frozen=True, kw_only=True):
    """Peer-to-peer distribution of images."""

    enable_image_sharing: Annotated[
        bool, _meta("Hand images to other nodes and fetch from them.")
    ] = True
    bind_address: Annotated[
        str,
        _meta(
            "Address and port where other nodes fetch images (TLS). Where they cannot reach it, "
            "images go over the port of cluster.bind_address, which is slower.",
            form="bind_address",
        ),
    ] = "0.0.0.0:7003"
    image_cache_dir: Annotated[
        str, _meta("Directory of the image store. Empty: <data_dir>/images.", form="path?")
    ] = ""
    max_cache_size_gb: Annotated[
        int,
        _meta(
            "What images may take on this node. When that is nearly reached, copies go that no VM "
            "and no rule of the cluster needs; what does not fit all the same is refused.",
            unit="GiB",
            ge=1,
            le=1 << 20,
        ),
    ] = 100


class Migration(msgspec.Struct, frozen=True, kw_only=True):
    """Live migration of VMs between nodes."""

    bind_address: Annotated[
        str,
        _meta(
            "Address and port where other nodes send running VMs to (TLS). An address of this host "
            "in a network of its own has them come over that network.",
            form="bind_address",
        ),
    ] = "0.0.0.0:7004"
    max_mib_per_second: Annotated[
        int,
        _meta(
            "What one running VM that leaves this node takes of the network at most. 0: no limit.",
            unit="MiB/s",
            ge=0,
            le=1_000_000,
        ),
    ] = 0
    at_once: Annotated[
        int,
        _meta("VMs that may come to this node at a time; others wait.", ge=1, le=64),
    ] = 2
    cluster_at_once: Annotated[
        int,
        _meta(
            "VMs that may be on their way in the whole cluster when one is to come to this node; "
            "others wait. 0: there is no limit.",
            ge=0,
            le=10_000,
        ),
    ] = 0


class Images(msgspec.Struct, frozen=True, kw_only=True):
    """Import of images."""

    import_dirs: Annotated[
        tuple[str, ...],
        _meta("Directories from which administrators may import an image by path.", form="path"),
    ] = ()
    max_virtual_size_gb: Annotated[
        int, _meta("Largest virtual disk size of an image.", unit="GiB", ge=1, le=16384)
    ] = 16384
    allow_addresses: Annotated[
        tuple[str, ...],
        _meta(
            "Networks that an import from a URL may connect to although they are not public.",
            form="network",
        ),
    ] = ()
    fetch_concurrency: Annotated[
        int, _meta("Imports from URLs at a time; others wait.", unit="imports", ge=1, le=64)
    ] = 2
    fetch_timeout_seconds: Annotated[
        int,
        _meta("How long one import from a URL may take.", unit="seconds", ge=1, le=604_800),
    ] = 21600
    sftp_known_hosts_file: Annotated[
        str,
        _meta(
            "Host keys of the SFTP servers to import from, as OpenSSH's known_hosts. "
            "Empty: nothing is imported over SFTP.",
            form="path?",
        ),
    ] = ""
    sftp_key_file: Annotated[
        str,
        _meta(
            "Private key that this node logs in to SFTP servers with, readable by root alone. "
            "Only admins may import what it opens. Empty: nothing is imported over SFTP.",
            form="path?",
        ),
    ] = ""
    scrub_interval_hours: Annotated[
        int,
        _meta(
            "How often each stored image and VM replica is read again to find damage. 0: never.",
            unit="hours",
            ge=0,
            le=87600,
        ),
    ] = 168
    scrub_rate_mib: Annotated[
        int,
        _meta("What that reads at most.", unit="MiB/s", ge=1, le=100_000),
    ] = 20


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """Backups of VMs."""

    stores: Annotated[
        Mapping[str, str],
        _meta(
            "Directories that backups of VMs go to, by the names that callers know them by. Each "
            "is used once blixard vm backup init has made it a store.",
            form="path",
        ),
    ] = field(default_factory=dict)
    old_keys: Annotated[
        tuple[str, ...],
        _meta(
            "Copies of pki/secrets.key of other clusters, readable by root alone. They open the "
            "user-data in the backups that those have taken.",
            form="path",
        ),
    ] = ()
    scheduled_at_once: Annotated[
        int,
        _meta("Backups that this node takes at a time for schedules; others wait.", ge=1, le=4),
    ] = 2
    scrub_interval_hours: Annotated[
        int,
        _meta(
            "Time between two scrubs of a store. A scrub reads all backups to find damage. "
            "0: this node does not scrub.",
            unit="hours",
            ge=0,
            le=87600,
        ),
    ] = 168
    scrub_rate_mib: Annotated[
        int,
        _meta("The highest rate at which a scrub reads a store.", unit="MiB/s", ge=1, le=100_000),
    ] = 20


class Vm(msgspec.Struct, frozen=True, kw_only=True):
    """How this node runs VMs."""

    backend: Annotated[
        Literal["libvirt", "fake"],
        _meta("What runs the VMs. fake keeps them in memory only, for trials without libvirt."),
    ] = "libvirt"
    libvirt_uri: Annotated[str, _meta("libvirt connection URI.", form="uri")] = "qemu:///system"
    accelerator: Annotated[
        Literal["auto", "kvm", "tcg"],
        _meta("auto: KVM when a probe shows that it works, else TCG (emulation, slow)."),
    ] = "auto"
    stop_timeout_seconds: Annotated[
        int,
        _meta(
            "How long a guest may take to shut down before it is switched off.",
            unit="seconds",
            ge=1,
            le=86400,
        ),
    ] = 60
    nat_network: Annotated[
        str,
        _meta(
            "Name of the libvirt network, and of its bridge, behind the network nat.",
            form="interface",
        ),
    ] = "blixard-nat"
    nat_subnet: Annotated[
        str,
        _meta(
            "IPv4 network of the VMs on nat. It must be none that the host has a route to.",
            form="subnet",
        ),
    ] = "192.168.147.0/24"
    forward_beyond_loopback: Annotated[
        bool, _meta("Whether VMs may have ports forwarded on addresses that other hosts reach.")
    ] = False


class Network(msgspec.Struct, frozen=True, kw_only=True):
    """A network that VMs can connect to, backed by a host bridge."""

    bridge: str


class Etcd(msgspec.Struct, frozen=True, kw_only=True):
    """The etcd that stores the log if consensus.engine is etcd. Must be the same on all nodes."""

    endpoints: Annotated[
        tuple[str, ...],
        _meta("Client URLs of its members; one that fails is left for the next.", form="etcd"),
    ] = ("http://127.0.0.1:2379",)
    prefix: Annotated[
        str,
        _meta("Beginning of the keys that are this cluster's, and nobody else's.", form="prefix"),
    ] = "/blixard"
    ca_file: Annotated[
        str,
        _meta("CA certificate of its servers. Empty: those that this host trusts.", form="path?"),
    ] = ""
    cert_file: Annotated[
        str, _meta("Certificate that this node shows it. Empty: none.", form="path?")
    ] = ""
    key_file: Annotated[str, _meta("Private key of cert_file.", form="path?")] = ""
    user: Annotated[
        str, _meta("User that may read and write the keys. Empty: it asks for none.")
    ] = ""
    password_file: Annotated[str, _meta("File with that user's password.", form="path?")] = ""


class Consensus(msgspec.Struct, frozen=True, kw_only=True):
    """Replicated state."""

    engine: Annotated[
        Literal["raft", "etcd", "single"],
        _meta(
            "Consensus engine. raft: the embedded one; single is its name of old. etcd: the log is "
            "kept in an etcd that is there already."
        ),
    ] = "raft"
    snapshot_every_entries: Annotated[
        int, _meta("Log entries between two snapshots.", unit="entries", ge=1, le=10_000_000)
    ] = 10000
    result_window_seconds: Annotated[
        int,
        _meta(
            "How long the result of a request is kept for a retry under the same request id.",
            unit="seconds",
            ge=60,
            le=604_800,
        ),
    ] = 3600
    etcd: Etcd = Etcd()


class Cluster(msgspec.Struct, frozen=True, kw_only=True):
    """Communication with the other nodes, and joining a cluster."""

    bind_address: Annotated[
        str,
        _meta("Address and port of the listener for other members (TLS).", form="bind_address"),
    ] = "0.0.0.0:7002"
    advertise_address: Annotated[
        str,
        _meta(
            "Where other members reach that listener. Empty: this host's own address, and the "
            "port of bind_address.",
            form="address?",
        ),
    ] = ""
    join: Annotated[
        tuple[str, ...],
        _meta(
            "gRPC or HTTPS addresses of members whose cluster this node joins at its first start. "
            "Empty: it begins a cluster of its own.",
            form="address",
        ),
    ] = ()
    join_token_file: Annotated[
        str,
        _meta(
            "File with the enrolment token for that, as blixard cluster token create writes it.",
            form="path?",
        ),
    ] = ""


class Log(msgspec.Struct, frozen=True, kw_only=True):
    """The daemon's log, on standard error."""

    level: Annotated[
        Literal["debug", "info", "warning", "error"], _meta("Least severity that is logged.")
    ] = "info"
    format: Annotated[
        Literal["text", "json"], _meta("text for people, json for one object a line.")
    ] = "text"


class Audit(msgspec.Struct, frozen=True, kw_only=True):
    """The audit log."""

    keep_mb: Annotated[
        int,
        _meta(
            "How much of each of its two chains is kept: of files of 16 MiB, the oldest beyond "
            "that is removed. 0: everything.",
            unit="MiB",
            ge=0,
            le=1 << 30,
        ),
    ] = 4096


class Tls(msgspec.Struct, frozen=True, kw_only=True):
    """The node's certificate."""

    extra_names: Annotated[
        tuple[str, ...],
        _meta(
            "DNS names and IP addresses that the certificate carries beside the host's own.",
            form="host",
        ),
    ] = ()


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """Rate limits per caller on this node. Callers on Unix sockets are not limited."""

    calls_per_second: Annotated[
        int,
        _meta("Calls that a token may make in the long run. 0: no limit.", ge=0, le=1_000_000),
    ] = 1000
    calls_at_once: Annotated[
        int,
        _meta("Calls that a token may make at once after a quiet time.", ge=1, le=1_000_000),
    ] = 5000


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """All settings of one daemon."""

    networks: Annotated[
        Mapping[str, Network],
        _meta("Networks for VMs beside user and nat, by name: bridges of the host."),
    ] = field(default_factory=dict)
    node: Node = Node()
    transport: Transport = Transport()
    p2p: P2p = P2p()
    migration: Migration = Migration()
    images: Images = Images()
    backup: Backup = field(default_factory=Backup)
    vm: Vm = Vm()
    consensus: Consensus = Consensus()
    cluster: Cluster = Cluster()
    log: Log = Log()
    tls: Tls = Tls()
    audit: Audit = Audit()
    limits: Limits = Limits()


def with_derived(settings: Settings, host_name: str) -> Settings:
    """Return the settings with every "Empty: ..." default replaced by its derived value.

    :param host_name: the host's short or fully qualified name, used if node.name is empty.
    """
    replace = msgspec.structs.replace
    node = replace(settings.node, name=settings.node.name or host_name.partition(".")[0].lower())
    run_dir, data_dir = PurePosixPath(node.run_dir), PurePosixPath(node.data_dir)
    grpc, http, p2p = settings.transport.grpc, settings.transport.http, settings.p2p
    return replace(
        settings,
        node=node,
        transport=replace(
            settings.transport,
            grpc=replace(grpc, unix_socket=grpc.unix_socket or str(run_dir / "grpc.sock")),
            http=replace(http, unix_socket=http.unix_socket or str(run_dir / "api.sock")),
        ),
        p2p=replace(p2p, image_cache_dir=p2p.image_cache_dir or str(data_dir / "images")),
    )
