"""Finds the log of this node's cluster in etcd, or starts a new log if there is none."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.consensus.etcd import messages as m
from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.directory import create
from blixard.consensus.etcd.layout import Layout, decode_json, encode_json
from blixard.consensus.storage.raft.identity import Identity
from blixard.model.errors import BlixardError, Code


async def find_or_create_log(
    client: EtcdClient,
    layout: Layout,
    directory: Path,
    stored_identity: Identity | None,
    bootstrap_identity: Callable[[], Identity],
) -> Identity:
    """Return this node's identity in the cluster that owns the log, creating the log if needed.

    :param directory: the node's data directory, which must be locked.
    :param stored_identity: the identity stored in the directory, or None for a new node.
    :param bootstrap_identity: generates the cluster ID and node ID for a new log. Blocking. Raises
        a BlixardError if this node must not start a new log.
    :raises BlixardError: FAILED_PRECONDITION if the log belongs to another cluster.
    """
    result = await client.retry_forever(partial(client.get, layout.cluster))
    if not result.items:
        # Raises if this node must not start a new log.
        generated = await in_thread(bootstrap_identity)
        if stored_identity is None:
            await in_thread(lambda: create(directory, generated))
            stored_identity = generated
        put_cluster_id = m.put(layout.cluster, encode_json(stored_identity.cluster_id))
        create_log = partial(client.commit, [m.modified_at(layout.cluster, 0)], [put_cluster_id])
        await client.retry_forever(create_log)
        result = await client.retry_forever(partial(client.get, layout.cluster))
    cluster = decode_json(result.items[0], str)
    if stored_identity is None or stored_identity.cluster_id != cluster:
        node_description = (
            "new" if stored_identity is None else f"in cluster {stored_identity.cluster_id}"
        )
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the log at {layout.cluster.decode()} in etcd belongs to cluster {cluster}, but this "
            f"node is {node_description}: join the node to that cluster first, or configure "
            "another prefix",
        )
    return stored_identity
