"""Reading backups to see that they are whole; each piece once. Everything here blocks."""

from __future__ import annotations

from collections.abc import Callable

from blixard.backups import manifest
from blixard.backups.manifest import Body
from blixard.backups.packs import Damaged
from blixard.backups.pieces import Pieces


class Verifier:
    """:param read: hears of each so many bytes that were read."""

    def __init__(self, pieces: Pieces, read: Callable[[int], None]) -> None:
        self._pieces, self._read = pieces, read
        self._whole: dict[str, bool] = {}

    def problem(self, body: Body) -> str:
        """What is wrong with a backup; '' where nothing is."""
        # All of it is read, so that all damaged packs are marked.
        hurt = [
            what
            for what, content in body.contents()
            if sum(not self._is_whole(name) for name in content.lists.values())
        ]
        return f"pieces of {' and '.join(hurt)} are missing or damaged" if hurt else ""

    def _is_whole(self, name: str) -> bool:
        if name not in self._whole:
            try:
                needs = manifest.pieces_in(self._pieces.get(bytes.fromhex(name)))
            except Damaged:
                self._whole[name] = False
                return False
            new = set(needs) - self._pieces.index.noted(needs)
            found = self._pieces.read(list(new))
            self._pieces.index.note(found)
            self._read(sum(map(len, found.values())))
            self._whole[name] = len(found) == len(new)
        return self._whole[name]
