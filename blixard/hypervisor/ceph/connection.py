"""Defines what a node needs in order to connect to an RBD pool."""

from __future__ import annotations

from dataclasses import dataclass, field

from blixard.hypervisor.ceph import secure_mode
from blixard.model.pool import PoolSpec


@dataclass(frozen=True, kw_only=True)
class CephConnection:
    """An RBD pool's address and decrypted key. ``repr`` omits the key.

    :param pool_id: the random ID of the Blixard pool, which no other cluster's pool has.
    :param monitors: each is ``HOST:PORT`` or ``HOST``, with an IPv6 address in brackets.
    :param pool: the name of the pool in Ceph.
    :param user: the Ceph user, without the prefix ``client.``.
    :param key: the user's key in base64, as ``ceph auth get-key`` prints it.
    """

    pool_id: str
    monitors: tuple[str, ...]
    pool: str
    user: str
    key: str = field(repr=False)
    data_pool: str = ""
    namespace: str = ""
    is_secure: bool = False

    @property
    def pool_spec(self) -> str:
        """``POOL`` or ``POOL/NAMESPACE``, which precedes the name of an image."""
        return pool_spec(self.pool, self.namespace)

    @property
    def settings(self) -> dict[str, str]:
        """The options of Ceph that every client of the pool needs."""
        return secure_mode.SETTINGS if self.is_secure else {}

    @property
    def creation_options(self) -> tuple[str, ...]:
        """The options of the program `rbd` for a new image."""
        return (f"--data-pool={self.data_pool}",) if self.data_pool else ()

    def rados_options(self, pool: str = "") -> tuple[str, ...]:
        """Return the options of the program `rados` for an object, by default in `self.pool`."""
        namespace = (f"--namespace={self.namespace}",) if self.namespace else ()
        return (f"--pool={pool or self.pool}", *namespace)


def pool_spec(pool: str, namespace: str) -> str:
    """Return how Ceph's programs and libvirt name a pool together with its namespace."""
    return f"{pool}/{namespace}" if namespace else pool


def connection_to(spec: PoolSpec, pool_id: str, key: str) -> CephConnection:
    """Return the connection to the RBD pool that `spec` defines."""
    monitors = spec.ceph_monitors or ()
    return CephConnection(
        pool_id=pool_id,
        monitors=tuple(map(_with_secure_port, monitors)) if spec.ceph_secure else monitors,
        pool=spec.ceph_pool or "",
        user=spec.ceph_user or "",
        key=key,
        data_pool=spec.ceph_data_pool or "",
        namespace=spec.ceph_namespace or "",
        is_secure=bool(spec.ceph_secure),
    )


def _with_secure_port(monitor: str) -> str:
    has_port = ":" in monitor and not monitor.endswith("]")
    return monitor if has_port else f"{monitor}:{secure_mode.MONITOR_PORT}"
