"""Declares the daemon's settings as immutable values, with one group per component.

Every field declares its description, unit and limits. The loader's error messages,
docs/reference/configuration.md and packaging/blixard.toml are all built from these declarations
(see `blixard.config.keys`). Each component receives only its own group.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, field

from blixard.config.formats import relay_origin
from blixard.model.ha import HOST_SHUTDOWN_SECONDS_MAX


def _meta(
    description: str,
    *,
    unit: str = "",
    form: str = "",
    ge: int | None = None,
    le: int | None = None,
) -> Meta:
    """Return the metadata of a field. ``form`` is a key of `blixard.config.formats.FORMATS`."""
    return Meta(description=description, ge=ge, le=le, extra={"unit": unit, "form": form})


class Node(msgspec.Struct, frozen=True, kw_only=True):
    """The identity and directories of this node."""

    name: Annotated[
        str,
        _meta(
            "Name of this node in the cluster. Empty: the host's short name at the first start. "
            "A node keeps its name.",
            form="name?",
        ),
    ] = ""
    data_dir: Annotated[str, _meta("Directory for persistent data.", form="path")] = (
        "/var/lib/blixard"
    )
    run_dir: Annotated[
        str,
        _meta(
            "Directory for sockets and other runtime files, which do not survive a host reboot.",
            form="path",
        ),
    ] = "/run/blixard"
    group: Annotated[
        str,
        _meta("Group that owns the Unix sockets. Its members are administrators.", form="group"),
    ] = "blixard"
    event_loop: Annotated[
        Literal["asyncio", "uvloop"],
        _meta(
            "Event loop of the daemon. uvloop is faster, but must be installed separately: pip "
            "install uvloop."
        ),
    ] = "asyncio"
    labels: Annotated[
        Mapping[str, str], _meta("Labels that placement rules can select on.", form="label")
    ] = field(default_factory=dict)
    hardware_id: Annotated[
        str,
        _meta(
            "UUID or serial number that this host's BMC reports. Empty: the system UUID and serial "
            "number from the firmware."
        ),
    ] = ""
    witness: Annotated[
        bool,
        _meta(
            "Join as a witness: a voter that needs no libvirt and gets no VMs, images or keys. "
            "Takes effect when the host joins a cluster."
        ),
    ] = False
    ignored_checks: Annotated[
        tuple[str, ...],
        _meta("Checks of blixard doctor, such as scratch, that the list of problems omits."),
    ] = ()


class Grpc(msgspec.Struct, frozen=True, kw_only=True):
    """The gRPC listener."""

    bind_address: Annotated[
        str, _meta("Address and port of the gRPC listener (TLS).", form="bind_address")
    ] = "0.0.0.0:7001"
    max_message_size: Annotated[
        int,
        _meta("Maximum request size. Also applies to QUIC.", unit="bytes", ge=4096, le=1 << 30),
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
            "Maximum size of a JSON request body. Does not apply to image uploads, which are "
            "streamed.",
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
            "Announce the HTTPS listener by multicast DNS, so that clients can discover it with "
            "mdns:. This reveals the node's name and the cluster ID to the local network."
        ),
    ] = False


class Iroh(msgspec.Struct, frozen=True, kw_only=True):
    """The QUIC peer-to-peer transport."""

    enabled: Annotated[
        bool,
        _meta(
            "Serve QUIC if transport.mode includes it or a member has a relay, on the UDP port "
            "with the same number as cluster.bind_address. false: never serve QUIC, and contact "
            "no relay."
        ),
    ] = True
    home_relay: Annotated[
        str,
        _meta(
            "URL of the relay through which other nodes reach this node behind NAT, in any "
            "transport.mode. Empty: this node contacts no relay.",
            form="url?",
        ),
    ] = ""
    fallback_relays: Annotated[
        tuple[str, ...],
        _meta("Up to 3 more relays to which this node stays connected.", form="relay"),
    ] = ()
    use_peer_relays: Annotated[
        bool,
        _meta(
            "If home_relay is set, also connect to the relays of other members, without the relay "
            "token. false: connect only to the relays in these settings."
        ),
    ] = True
    relay_discovery_port: Annotated[
        int,
        _meta(
            "UDP port at which this node asks its relays for its public address, for hole "
            "punching. 0: do not ask.",
            ge=0,
            le=65535,
        ),
    ] = 7842
    relay_token_file: Annotated[
        str,
        _meta(
            "File that contains the access token for home_relay and fallback_relays. Empty: none.",
            form="path?",
        ),
    ] = ""
    relay_ca_file: Annotated[
        str,
        _meta(
            "PEM file with CA certificates to trust for relays, in addition to the system's.",
            form="path?",
        ),
    ] = ""
    alpn_protocols: Annotated[
        tuple[str, ...],
        _meta(
            "ALPN protocols to offer for the VM and image services. The protocols of the other "
            "services are always offered.",
            form="alpn",
        ),
    ] = ("blixard/vm/1", "blixard/vm-image/1")

    @property
    def relays(self) -> tuple[str, ...]:
        """The canonical URLs of this node's relays, starting with the home relay."""
        urls = (self.home_relay, *self.fallback_relays) if self.enabled and self.home_relay else ()
        return tuple(dict.fromkeys(filter(None, map(relay_origin, urls))))


ServiceGroup = Literal[
    "health", "status", "monitoring", "vm_ops", "vm_images", "scheduling", "migration", "raft"
]


class Strategy(msgspec.Struct, frozen=True, kw_only=True):
    """The choice of transport for each kind of traffic between nodes."""

    prefer_iroh_for: Annotated[
        tuple[ServiceGroup, ...],
        _meta(
            "Service groups that use QUIC in mode dual; docs/operations/transports.md lists them."
        ),
    ] = ()
    raft_transport: Annotated[
        Literal["always_grpc", "always_iroh", "adaptive"],
        _meta("Transport for Raft messages, if transport.mode includes QUIC."),
    ] = "always_grpc"
    fallback_to_grpc: Annotated[
        bool, _meta("In mode dual, fall back to gRPC if a QUIC connection is refused or lost.")
    ] = True


class Transport(msgspec.Struct, frozen=True, kw_only=True):
    """The transports that this node serves."""

    mode: Annotated[
        Literal["grpc", "iroh", "dual"],
        _meta(
            "Transports on which this node serves its API (in addition to HTTP) and calls other "
            "nodes. iroh: QUIC; dual: gRPC and QUIC."
        ),
    ] = "grpc"
    trusted_proxies: Annotated[
        tuple[str, ...],
        _meta(
            "Addresses or networks of proxies in front of the HTTPS and gRPC listeners. The audit "
            "log takes a caller's address from X-Forwarded-For only for these proxies.",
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
        bool, _meta("Serve images to other nodes and fetch images from them.")
    ] = True
    bind_address: Annotated[
        str,
        _meta(
            "Address and port from which other nodes fetch images (TLS). If this port is "
            "unreachable, transfers use the port of cluster.bind_address, which is slower.",
            form="bind_address",
        ),
    ] = "0.0.0.0:7003"
    image_cache_dir: Annotated[
        str, _meta("Directory of the image store. Empty: <data_dir>/images.", form="path?")
    ] = ""
    max_cache_size_gb: Annotated[
        int,
        _meta(
            "Maximum disk space for images on this node. Near the limit, image replicas that no "
            "VM or cluster rule needs are evicted. An image that still does not fit is rejected.",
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
            "Address and port for incoming live migrations (TLS). To use a dedicated migration "
            "network, set this host's address on that network.",
            form="bind_address",
        ),
    ] = "0.0.0.0:7004"
    data_path: Annotated[
        Literal["auto", "native", "tunnel"],
        _meta(
            "How live migrations send disks and memory. auto: directly between the QEMU processes "
            "(native TLS) if that is possible and both nodes have QEMU 9.0, and otherwise through "
            "the tunnel. native: the same as auto. tunnel: migrations from and to this node always "
            "use the tunnel."
        ),
    ] = "auto"
    native_ports: Annotated[
        str,
        _meta(
            "TCP ports for incoming live migrations with native TLS, on the host address of "
            "bind_address. Each migration uses two ports.",
            form="ports",
        ),
    ] = "7005-7020"
    channels: Annotated[
        int,
        _meta(
            "Parallel connections (multifd) for the memory of a live migration with native TLS. "
            "The lower value of the two nodes applies.",
            ge=1,
            le=64,
        ),
    ] = 4
    compression: Annotated[
        Literal["auto", "always", "never"],
        _meta(
            "Whether live migrations with native TLS compress the memory with zstd. auto: if the "
            "link or the bandwidth limit is slower than the compression. always: in every "
            "migration from this node, where possible. never: in no migration from or to this node."
        ),
    ] = "auto"
    max_mib_per_second: Annotated[
        int,
        _meta(
            "Bandwidth limit for each outgoing live migration. 0: no limit.",
            unit="MiB/s",
            ge=0,
            le=1_000_000,
        ),
    ] = 0
    at_once: Annotated[
        int,
        _meta(
            "Maximum number of concurrent migrations to this node. Further migrations wait.",
            ge=1,
            le=64,
        ),
    ] = 2
    cluster_at_once: Annotated[
        int,
        _meta(
            "Maximum number of concurrent migrations in the cluster, checked when a migration to "
            "this node starts. Further migrations wait. 0: no limit.",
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
        int, _meta("Maximum virtual disk size of an image.", unit="GiB", ge=1, le=16384)
    ] = 16384
    allow_addresses: Annotated[
        tuple[str, ...],
        _meta(
            "Non-public networks to which an import from a URL may connect.",
            form="network",
        ),
    ] = ()
    builtin_catalog: Annotated[
        bool,
        _meta("Include the vendors' cloud images, such as debian:13, in the image catalogue."),
    ] = True
    catalog: Annotated[
        tuple[str, ...],
        _meta(
            "Further entries of the image catalogue. Each replaces a built-in entry with the same "
            "name and version.",
            form="catalog",
        ),
    ] = ()
    proxy: Annotated[
        str,
        _meta(
            "HTTP proxy for imports from public http and https servers. Empty: connect directly.",
            form="proxy?",
        ),
    ] = ""
    proxy_user: Annotated[str, _meta("User at the proxy. Empty: no authentication.")] = ""
    proxy_password_file: Annotated[
        str, _meta("File that contains the proxy user's password.", form="path?")
    ] = ""
    fetch_concurrency: Annotated[
        int,
        _meta(
            "Maximum number of concurrent imports from URLs. Further imports wait.",
            unit="imports",
            ge=1,
            le=64,
        ),
    ] = 2
    fetch_timeout_seconds: Annotated[
        int,
        _meta("Time limit for one import from a URL.", unit="seconds", ge=1, le=604_800),
    ] = 21600
    sftp_known_hosts_file: Annotated[
        str,
        _meta(
            "Host keys of the SFTP servers to import from, in OpenSSH's known_hosts format. "
            "Empty: SFTP imports are disabled.",
            form="path?",
        ),
    ] = ""
    sftp_key_file: Annotated[
        str,
        _meta(
            "Private key with which this node logs in to SFTP servers. Must be readable only by "
            "root. Only admins may import with this key. Empty: SFTP imports are disabled.",
            form="path?",
        ),
    ] = ""
    scrub_interval_hours: Annotated[
        int,
        _meta(
            "Time between two scrubs of each stored image and VM replica. A scrub reads the data "
            "to find damage. 0: never.",
            unit="hours",
            ge=0,
            le=87600,
        ),
    ] = 168
    scrub_rate_mib: Annotated[
        int,
        _meta(
            "Maximum read rate of a scrub of images and VM replicas.",
            unit="MiB/s",
            ge=1,
            le=100_000,
        ),
    ] = 20


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """Backups of VMs."""

    stores: Annotated[
        Mapping[str, str],
        _meta(
            "Backup stores: a directory for each store name. Initialize each store with blixard "
            "vm backup init before use.",
            form="path",
        ),
    ] = field(default_factory=dict)
    buckets: Annotated[
        Mapping[str, str],
        _meta(
            "S3 buckets for off-site copies: a bucket file for each store name, readable only by "
            "root. The file has the endpoint, the bucket's name and the credentials.",
            form="path",
        ),
    ] = field(default_factory=dict)
    keys: Annotated[
        Mapping[str, str],
        _meta(
            "Keys of the encrypted stores: a key file for each store name, readable only by root. "
            "Create a key with blixard vm backup keygen before you initialize the store.",
            form="path",
        ),
    ] = field(default_factory=dict)
    old_keys: Annotated[
        tuple[str, ...],
        _meta(
            "Copies of pki/secrets.key from other clusters, readable only by root. They decrypt "
            "the user-data in backups taken by those clusters.",
            form="path",
        ),
    ] = ()
    read_only: Annotated[
        bool,
        _meta("Never write to a store or a bucket, for example because another site owns them."),
    ] = False
    threads: Annotated[
        int,
        _meta(
            "Threads that compress, encrypt and verify the data of each store. 0: half of the "
            "host's CPUs, but at least 2 and at most 8.",
            ge=0,
            le=32,
        ),
    ] = 0
    scheduled_at_once: Annotated[
        int,
        _meta(
            "Maximum number of concurrent scheduled backups on this node. Further backups wait.",
            ge=1,
            le=4,
        ),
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
        _meta("Maximum read rate of a scrub of a store.", unit="MiB/s", ge=1, le=100_000),
    ] = 20


class Bulk(msgspec.Struct, frozen=True, kw_only=True):
    """Bulk jobs: backups, restores, clones, disk moves and replication."""

    max_mib_per_second: Annotated[
        int,
        _meta(
            "Rate limit that all bulk jobs of this node share. Replication gets at least half of "
            "the rate when it needs that much. 0: no limit.",
            unit="MiB/s",
            ge=0,
            le=1_000_000,
        ),
    ] = 0
    scratch_dir: Annotated[
        str,
        _meta(
            "Existing directory for scratch space, which holds the blocks that a guest overwrites "
            "before a backup or replication has read them. Empty: /var/lib/libvirt/qemu.",
            form="path?",
        ),
    ] = ""


class Vm(msgspec.Struct, frozen=True, kw_only=True):
    """The hypervisor and network settings for this node's VMs."""

    backend: Annotated[
        Literal["libvirt", "fake"],
        _meta(
            "Hypervisor backend. fake only simulates VMs, for testing without libvirt. Its guests "
            "survive a restart of the daemon, but cannot migrate between daemon processes."
        ),
    ] = "libvirt"
    fake_devices: Annotated[
        tuple[str, ...],
        _meta(
            "Devices that the fake backend simulates, such as pci:10de:2236, vf:8086:10ca (a "
            "virtual function of a network adapter) or usb:0529:0001:SERIAL.",
            form="fake_device",
        ),
    ] = ()
    fake_cores: Annotated[
        int,
        _meta("Cores that the fake backend simulates for dedicated CPUs.", ge=0, le=1024),
    ] = 0
    libvirt_uri: Annotated[str, _meta("libvirt connection URI.", form="uri")] = "qemu:///system"
    accelerator: Annotated[
        Literal["auto", "kvm", "tcg"],
        _meta(
            "QEMU accelerator. auto: KVM if a probe shows that it works, otherwise TCG (slow "
            "emulation)."
        ),
    ] = "auto"
    stop_timeout_seconds: Annotated[
        int,
        _meta(
            "Time that a guest has to shut down. A stop or restart then fails, while a drain or a "
            "deletion powers the guest off.",
            unit="seconds",
            ge=1,
            le=86400,
        ),
    ] = 60
    host_shutdown_seconds: Annotated[
        int,
        _meta(
            "Time that the guests have to shut down when their host shuts down. Guests that still "
            "run are then powered off.",
            unit="seconds",
            ge=1,
            le=HOST_SHUTDOWN_SECONDS_MAX,
        ),
    ] = 300
    start_order_wait_seconds: Annotated[
        int,
        _meta(
            "Time for which this host's VMs wait after its boot for a missing host that has VMs "
            "with a lower autostart_order.",
            unit="seconds",
            ge=0,
            le=86400,
        ),
    ] = 300
    nat_network: Annotated[
        str,
        _meta(
            "Name of the libvirt network and bridge that implement the network nat.",
            form="interface",
        ),
    ] = "blixard-nat"
    nat_subnet: Annotated[
        str,
        _meta(
            "IPv4 subnet of the network nat. It must not overlap with any network to which the "
            "host has a route.",
            form="subnet",
        ),
    ] = "192.168.147.0/24"
    isolated_bridges: Annotated[
        tuple[str, ...],
        _meta("Bridges whose uplink was removed on purpose. Their networks stay available."),
    ] = ()
    forward_beyond_loopback: Annotated[
        bool, _meta("Allow port forwards to VMs on addresses that other hosts can reach.")
    ] = False
    verify_before_failover: Annotated[
        bool,
        _meta(
            "In a failover to this node, verify all data of the replica before the guest starts, "
            "instead of afterwards. The outage then grows with the amount of data."
        ),
    ] = False


class Ha(msgspec.Struct, frozen=True, kw_only=True):
    """High availability: this node's lease and watchdog."""

    watchdog: Annotated[
        str,
        _meta(
            "Watchdog device that resets the host if the guard cannot fence the armed guests. "
            "The guard opens the device only once the node has a VM with high availability. "
            "Empty: no watchdog; high availability then needs a BMC that may power off the host.",
            form="path?",
        ),
    ] = "/dev/watchdog"
    watchdog_timeout_seconds: Annotated[
        int,
        _meta(
            "Timeout to request from the watchdog. A failover waits for the timeout that the "
            "device reports, which can differ, and twice as long for Intel's iTCO_wdt. A restart "
            "of the guard must take less time.",
            unit="seconds",
            ge=1,
            le=600,
        ),
    ] = 15
    watchdog_extra_seconds: Annotated[
        int,
        _meta(
            "Additional time that a failover waits, for a watchdog that resets the host later than "
            "it reports. The fencing test of the playbook blixard.core.verify measures the delay.",
            unit="seconds",
            ge=0,
            le=600,
        ),
    ] = 0
    lease_seconds: Annotated[
        int,
        _meta(
            "Time for which armed guests keep running after this node's last contact with a "
            "quorum. The leader's waits scale with this value, so use the same value on all nodes.",
            unit="seconds",
            ge=1,
            le=3600,
        ),
    ] = 30
    cold_start_wait_seconds: Annotated[
        int,
        _meta(
            "Time for which a failover that would lose data waits for the missing host after a "
            "cold start of the cluster. The leader's value applies, so use the same value on all "
            "nodes.",
            unit="seconds",
            ge=0,
            le=86400,
        ),
    ] = 600


class Network(msgspec.Struct, frozen=True, kw_only=True):
    """A network that VMs can connect to, backed by a host bridge."""

    bridge: str


class Etcd(msgspec.Struct, frozen=True, kw_only=True):
    """The etcd that stores the log if consensus.engine is etcd. Must be the same on all nodes."""

    endpoints: Annotated[
        tuple[str, ...],
        _meta(
            "Client URLs of the etcd members. If an endpoint fails, the next one is used.",
            form="etcd",
        ),
    ] = ("http://127.0.0.1:2379",)
    prefix: Annotated[
        str,
        _meta(
            "Prefix of this cluster's keys in etcd. Nothing else may use this prefix.",
            form="prefix",
        ),
    ] = "/blixard"
    ca_file: Annotated[
        str,
        _meta(
            "CA certificate for verifying the etcd servers. Empty: the host's trusted CAs.",
            form="path?",
        ),
    ] = ""
    cert_file: Annotated[
        str, _meta("Client certificate that this node presents to etcd. Empty: none.", form="path?")
    ] = ""
    key_file: Annotated[str, _meta("Private key of cert_file.", form="path?")] = ""
    user: Annotated[
        str,
        _meta("etcd user with read and write access to the keys. Empty: no user authentication."),
    ] = ""
    password_file: Annotated[
        str, _meta("File that contains the etcd user's password.", form="path?")
    ] = ""


class Consensus(msgspec.Struct, frozen=True, kw_only=True):
    """The consensus engine that replicates the cluster state."""

    engine: Annotated[
        Literal["raft", "etcd"],
        _meta(
            "Consensus engine. raft: the embedded engine. etcd: the log is stored in an "
            "existing etcd cluster."
        ),
    ] = "raft"
    log_dir: Annotated[
        str,
        _meta(
            "Existing directory on a separate disk for the Raft log. The daemon moves the log "
            "when it starts. Empty: the log is in <data_dir>/raft. Not used with etcd.",
            form="path?",
        ),
    ] = ""
    snapshot_every_entries: Annotated[
        int, _meta("Log entries between two snapshots.", unit="entries", ge=1, le=10_000_000)
    ] = 10000
    state_check_seconds: Annotated[
        int,
        _meta(
            "Time between two comparisons of the nodes' states. The leader's value applies.",
            unit="seconds",
            ge=60,
            le=86_400,
        ),
    ] = 300
    result_window_seconds: Annotated[
        int,
        _meta(
            "How long the result of a request is kept for retries with the same request ID.",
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
            "Address at which other members reach the cluster listener. Empty: this host's "
            "address and the port of bind_address.",
            form="address?",
        ),
    ] = ""
    standby_addresses: Annotated[
        tuple[str, ...],
        _meta(
            "Addresses of the cluster listener on further networks, at most three. Other members "
            "try them in order while advertise_address fails.",
            form="address",
        ),
    ] = ()
    join: Annotated[
        tuple[str, ...],
        _meta(
            "gRPC or HTTPS addresses of members of the cluster that this node joins at its first "
            "start. Empty: the node bootstraps a new cluster, unless it has a home relay and the "
            "enrolment token names a relay.",
            form="address",
        ),
    ] = ()
    join_token_file: Annotated[
        str,
        _meta(
            "File that contains the enrolment token for joining, as written by blixard cluster "
            "token create.",
            form="path?",
        ),
    ] = ""


class Log(msgspec.Struct, frozen=True, kw_only=True):
    """The daemon's log, on standard error."""

    level: Annotated[
        Literal["debug", "info", "warning", "error"], _meta("Minimum severity of logged events.")
    ] = "info"
    format: Annotated[
        Literal["text", "json"],
        _meta("Log format. text: human-readable; json: one object per line."),
    ] = "text"


class Audit(msgspec.Struct, frozen=True, kw_only=True):
    """The audit log."""

    keep_mb: Annotated[
        int,
        _meta(
            "Maximum size of each of the two audit chains. Above the limit, the oldest files (16 "
            "MiB each) are removed. 0: no limit.",
            unit="MiB",
            ge=0,
            le=1 << 30,
        ),
    ] = 4096


class Tls(msgspec.Struct, frozen=True, kw_only=True):
    """The node's certificates."""

    extra_names: Annotated[
        tuple[str, ...],
        _meta(
            "Additional DNS names and IP addresses to include in the node's certificate.",
            form="host",
        ),
    ] = ()
    certificate_file: Annotated[
        str,
        _meta(
            "PEM certificate chain that browsers trust. The HTTPS listener presents it for its DNS "
            "names, and reloads it when it changes. Empty: only the node's own certificate.",
            form="path?",
        ),
    ] = ""
    key_file: Annotated[str, _meta("Private key of certificate_file.", form="path?")] = ""
    ask_browsers_for_certificate: Annotated[
        bool,
        _meta(
            "Ask web browsers for a client certificate too, as other HTTPS clients are asked. A "
            "browser then shows a dialog to each user who has any certificate."
        ),
    ] = False


class Ui(msgspec.Struct, frozen=True, kw_only=True):
    """The web UI."""

    url: Annotated[
        str,
        _meta(
            "URL at which browsers reach the web UI, for the links of blixard ui. Empty: this "
            "node's address and HTTPS port.",
            form="https?",
        ),
    ] = ""
    session_seconds: Annotated[
        int, _meta("Lifetime of a browser session.", unit="seconds", ge=60, le=604_800)
    ] = 43200


class Oidc(msgspec.Struct, frozen=True, kw_only=True):
    """Single sign-on to the web UI with OpenID Connect. Should be the same on all nodes."""

    issuer: Annotated[
        str,
        _meta("Issuer URL of the identity provider. Empty: no single sign-on.", form="issuer?"),
    ] = ""
    client_id: Annotated[str, _meta("Client ID of the cluster at the identity provider.")] = ""
    client_secret_file: Annotated[
        str,
        _meta("File that contains the client secret. Empty: a public client.", form="path?"),
    ] = ""
    ca_file: Annotated[
        str,
        _meta(
            "PEM file with CA certificates to trust for the identity provider, in addition to the "
            "system's.",
            form="path?",
        ),
    ] = ""
    label: Annotated[
        str, _meta("Name of the identity provider on the sign-in page.", form="label")
    ] = "single sign-on"
    scopes: Annotated[tuple[str, ...], _meta("Scopes to request in addition to openid.")] = (
        "email",
        "profile",
    )
    user_claim: Annotated[
        str,
        _meta(
            "Claim that names the user in policies and in the audit log. Users must not be able "
            "to choose its value."
        ),
    ] = "email"
    groups_claim: Annotated[
        str, _meta("Claim that lists the user's groups. Dots select a nested claim.")
    ] = "groups"
    groups: Annotated[
        tuple[str, ...],
        _meta(
            "Access by group. The first entry that matches a group of the user determines the "
            "role, and all matching entries with that role determine the tenants. A user without "
            "a match cannot sign in.",
            form="grant",
        ),
    ] = ()


class Notifications(msgspec.Struct, frozen=True, kw_only=True):
    """How this node reaches the servers of notification targets."""

    proxy: Annotated[
        str, _meta("HTTP proxy for webhooks. Empty: connect directly.", form="proxy?")
    ] = ""
    proxy_user: Annotated[str, _meta("User at the proxy. Empty: no authentication.")] = ""
    proxy_password_file: Annotated[
        str, _meta("File that contains the proxy user's password.", form="path?")
    ] = ""
    direct_hosts: Annotated[
        tuple[str, ...],
        _meta("Hosts of webhooks to reach without the proxy, as they are written in the URLs."),
    ] = ()


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """Rate limits per caller on this node. Callers on Unix sockets are not limited."""

    calls_per_second: Annotated[
        int,
        _meta(
            "Sustained rate limit per token, in calls per second. 0: no limit.", ge=0, le=1_000_000
        ),
    ] = 1000
    calls_at_once: Annotated[
        int,
        _meta(
            "Burst limit per token: the number of calls allowed at once after an idle period.",
            ge=1,
            le=1_000_000,
        ),
    ] = 5000


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """All settings of one daemon."""

    networks: Annotated[
        Mapping[str, Network],
        _meta("Host bridges that VMs can use in addition to user and nat, by network name."),
    ] = field(default_factory=dict)
    node: Node = Node()
    transport: Transport = Transport()
    p2p: P2p = P2p()
    migration: Migration = Migration()
    images: Images = Images()
    backup: Backup = field(default_factory=Backup)
    bulk: Bulk = Bulk()
    vm: Vm = Vm()
    ha: Ha = Ha()
    consensus: Consensus = Consensus()
    cluster: Cluster = Cluster()
    log: Log = Log()
    tls: Tls = Tls()
    ui: Ui = Ui()
    oidc: Oidc = Oidc()
    audit: Audit = Audit()
    notifications: Notifications = Notifications()
    limits: Limits = Limits()


def with_derived_defaults(settings: Settings, host_name: str) -> Settings:
    """Return the settings with the node name, socket paths and image directory filled in.

    Only empty values are replaced. Their defaults depend on the host name or on other settings.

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
