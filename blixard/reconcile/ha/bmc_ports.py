"""The dependencies of the loops that use BMCs."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from blixard.aiokit.watermark import Watch
from blixard.bmc.login import Login
from blixard.model.replicated.bmc import BmcRecord, password_of
from blixard.model.replicated.commands import Body
from blixard.model.replicated.records import Outcome
from blixard.security.secretbox import SecretBox
from blixard.state.cluster import ClusterState


@dataclass(frozen=True, kw_only=True)
class BmcPorts:
    """The dependencies of `BmcCheckLoop` and `ask_bmc`.

    :param hardware_ids: asks a node for its host's IDs; raises BlixardError if it does not respond.
    :param on_query: receives the result of each query about a failed host, for the metrics.
    """

    node: str
    state: Callable[[], ClusterState]
    watch: Watch
    propose: Callable[[Body], Awaitable[Outcome]]
    now_ms: Callable[[], int]
    secrets: SecretBox
    hardware_ids: Callable[[str], Awaitable[tuple[str, ...]]]
    on_query: Callable[[str], None] = lambda result: None

    def login(self, bmc: BmcRecord) -> Login:
        """Return the login to a BMC.

        :raises BlixardError: FAILED_PRECONDITION if this node cannot decrypt the password.
        """
        return Login(bmc.settings, self.secrets.open(bmc.password, password_of(bmc.node)))
