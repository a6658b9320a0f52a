"""Defines what a node needs in order to connect to an RBD pool."""

from __future__ import annotations

from dataclasses import dataclass, field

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


def connection_to(spec: PoolSpec, pool_id: str, key: str) -> CephConnection:
    """Return the connection to the RBD pool that `spec` defines."""
    return CephConnection(
        pool_id=pool_id,
        monitors=spec.ceph_monitors or (),
        pool=spec.ceph_pool or "",
        user=spec.ceph_user or "",
        key=key,
    )
