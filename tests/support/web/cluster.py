"""A cluster of three daemons with the fake backend, for blocking callers such as browser tests."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from blixard.client import Client
from blixard.client.loop_thread import LoopThread
from blixard.model.cluster import Role
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.web import sample_data

USERS: Mapping[str, tuple[Role, tuple[str, ...]]] = {
    "admin": (Role.ADMIN, ()),
    "operator": (Role.OPERATOR, ()),
    "viewer": (Role.VIEWER, ()),
    "auditor": (Role.AUDITOR, ()),
    "tenant": (Role.OPERATOR, (sample_data.TENANT,)),
}
"""The role and the tenants of each user's token."""

_NODE_LABELS = {"n1": "rack=a,disk=nvme", "n2": "rack=a,disk=nvme", "n3": "rack=b,disk=ssd"}


class WebCluster:
    """The running nodes ``n1`` to ``n3``.

    :ivar client: an administrator's client on the Unix socket of ``n1``.
    :ivar tokens: a token for each of the `USERS`.
    """

    def __init__(self, root: Path, cluster: Cluster, loop: LoopThread, client: Client) -> None:
        self.root = root
        self.client = client
        self.daemons: Mapping[str, DaemonProcess] = cluster.daemons
        self.tokens = {
            user: client.create_token(user, role, tenants=tenants)
            for user, (role, tenants) in USERS.items()
        }
        self._cluster = cluster
        self._loop = loop

    def origin(self, node: str = "n1") -> str:
        """Return a node's HTTPS endpoint."""
        return self.daemons[node].https_endpoint

    def kill(self, node: str) -> None:
        """Kill a node's daemon."""
        self._loop.run(self._cluster.kill(node))

    def start(self, node: str) -> None:
        """Start a killed daemon again on the same HTTPS port, and wait until it has caught up."""
        daemon = self.daemons[node]
        daemon.settings["transport.http.bind_address"] = daemon.ready["https"]
        self._loop.run(self._cluster.start_member(node))
        self._loop.run(self._cluster.wait_converged())


@contextmanager
def web_cluster(
    *, filled: bool = True, settings: Mapping[str, str] | None = None
) -> Iterator[WebCluster]:
    """Run a cluster with an initialized backup store.

    :param filled: create the resources of `sample_data`.
    :param settings: settings for every daemon.
    """
    with ExitStack() as stack:
        root = stack.enter_context(scratch_directory())
        (root / "backups").mkdir()
        cluster = Cluster(
            root,
            settings={
                "backup.stores": f"{sample_data.STORE}={root / 'backups'}",
                "images.allow_addresses": "127.0.0.1/32",
                **(settings or {}),
            },
            member_settings={name: {"node.labels": text} for name, text in _NODE_LABELS.items()},
        )
        # The traffic between the nodes passes through relays that need a running event loop.
        loop = LoopThread()
        stack.callback(loop.close)
        loop.run(cluster.__aenter__())
        stack.callback(lambda: loop.run(cluster.__aexit__()))
        client = stack.enter_context(Client(cluster.endpoint("n1"), on_warning=lambda _: None))
        client.init_vm_backup_store()
        if filled:
            sample_data.fill(client, root)
        yield WebCluster(root, cluster, loop, client)
