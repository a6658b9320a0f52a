"""The dependencies that the daemon passes to the notification loops."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from blixard.model.problem import Problem
from blixard.model.replicated.commands import Body
from blixard.model.replicated.records import Outcome
from blixard.security.http_proxy import NO_PROXY, HttpProxy
from blixard.security.secretbox import SecretBox
from blixard.state.cluster import ClusterState


@dataclass(frozen=True, kw_only=True)
class NotificationPorts:
    """Access to the replicated state and to the list of problems.

    `find_problems` returns the complete list, and the members whose observations are unknown.
    `on_attempt` is called with a target's name and with whether the delivery has succeeded.
    """

    node: str
    state: Callable[[], ClusterState]
    is_leader: Callable[[], bool]
    read_index: Callable[[], Awaitable[int]]
    propose: Callable[[Body], Awaitable[Outcome]]
    now_ms: Callable[[], int]
    secrets: SecretBox
    find_problems: Callable[[], Awaitable[tuple[list[Problem], frozenset[str]]]]
    on_attempt: Callable[[str, bool], None]
    webhook_proxy: HttpProxy = NO_PROXY
