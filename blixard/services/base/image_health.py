"""Reports the health of this node's image replicas to the replicated state.

The local image store is the authority on which of its files are damaged.
`report` updates the state as soon as damage is found or repaired, and `report_all` catches up on
reports that failed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import structlog

from blixard.images.store import ImageStore
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import records_with_sha256
from blixard.state.images.sources import source_nodes

_log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class ImageHealthReporter:
    """Reports the replica health of one node.

    :param propose: commits a command on behalf of the node itself.
    """

    node: str
    images: ImageStore
    state: Callable[[], ClusterState]
    propose: Callable[[c.Body], Awaitable[Outcome]]

    async def report(self, sha256: str, *, damaged: bool) -> bool:
        """Report whether this node's replica is damaged. Return True if the state changed.

        :raises BlixardError: if the report cannot be committed.
        """
        recorded = {
            self.node in image.damaged_on
            for image in self.state().images.values()
            if image.sha256 == sha256 and self.node in image.holders
        }
        if (not damaged) not in recorded:  # no record needs to change
            return False
        outcome = await self.propose(c.ReportImage(sha256=sha256, node=self.node, damaged=damaged))
        # Log the damage only if the report was accepted. A rejection means that the last image
        # record with this content was deleted meanwhile.
        if outcome.code is None and damaged:
            intact = source_nodes(records_with_sha256(self.state(), sha256))
            remedy = (
                f"the image will be fetched again from {', '.join(sorted(intact))}"
                if intact
                else "import the image again"
            )
            _log.error("image replica is damaged", sha256=sha256, remedy=remedy)
        elif outcome.code is None:
            _log.info("image replica is repaired", sha256=sha256)
        return outcome.code is None

    async def report_all(self) -> None:
        """Report the health of every replica that the state lists for this node.

        :raises BlixardError: if the store cannot be read or a report cannot be committed.
        """
        local_images = {
            image.sha256 for image in self.state().images.values() if self.node in image.holders
        }
        for sha256 in sorted(local_images):
            await self.report(sha256, damaged=not await self.images.is_intact(sha256))
