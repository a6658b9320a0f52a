"""Whether this node's copies of images are whole, as the replicated state shows it.

The store's own marks are the truth; the state follows them, at once where something is found and
by `follow` where that failed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import structlog

from blixard.images.store import ImageStore
from blixard.model import command as c
from blixard.model.record import Outcome
from blixard.state.cluster import ClusterState
from blixard.state.image_sources import sources
from blixard.state.replicas import names_of

_log = structlog.get_logger(__name__)


class ImageHealth:
    """Reports of one node.

    :param propose: commits a command of the node's own.
    """

    def __init__(
        self,
        node: str,
        images: ImageStore,
        state: Callable[[], ClusterState],
        propose: Callable[[c.Body], Awaitable[Outcome]],
    ) -> None:
        self._node = node
        self._images = images
        self._state = state
        self._propose = propose

    async def report(self, sha256: str, *, damaged: bool) -> bool:
        """Let the state say it of this node's copy; True where it said otherwise before.

        :raises BlixardError: where it cannot be committed now.
        """
        said = {
            self._node in image.damaged_on
            for image in self._state().images.values()
            if image.sha256 == sha256 and self._node in image.holders
        }
        if (not damaged) not in said:  # no record says the opposite
            return False
        outcome = await self._propose(
            c.ReportImage(sha256=sha256, node=self._node, damaged=damaged)
        )
        # Refused: the last record was deleted meanwhile.
        if outcome.code is None and damaged:
            whole = sources(names_of(self._state(), sha256))
            remedy = (
                f"it comes again from {', '.join(sorted(whole))}" if whole else "import it again"
            )
            _log.error("an image is damaged on this node", sha256=sha256, remedy=remedy)
        elif outcome.code is None:
            _log.info("an image is whole again on this node", sha256=sha256)
        return outcome.code is None

    async def follow(self) -> None:
        """Report what the store knows of every image that this node is said to hold.

        :raises BlixardError: where the store cannot be looked at, or nothing be committed.
        """
        held = {
            image.sha256 for image in self._state().images.values() if self._node in image.holders
        }
        for sha256 in sorted(held):
            await self.report(sha256, damaged=not await self._images.is_sound(sha256))
