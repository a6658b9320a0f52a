"""Checks whether backups can be restored, and records the result. Every function blocks."""

from __future__ import annotations

from collections.abc import Callable

from blixard.backups import manifest, marks
from blixard.backups.manifest import Body, Label
from blixard.backups.packs import Damaged
from blixard.backups.pieces import Pieces


class Verifier:
    """Reads every chunk of the backups that it is given, each chunk once.

    :param read: called with the number of bytes read.
    """

    def __init__(self, pieces: Pieces, read: Callable[[int], None]) -> None:
        self._pieces, self._read = pieces, read
        self._whole: dict[str, bool] = {}

    def check(self, label: Label) -> str | None:
        """Like `problem`, and update the backup's mark. Return None if it was deleted meanwhile."""
        directory = self._pieces.directory
        try:
            problem = self.problem(directory.manifest(label).body)
        except FileNotFoundError:
            return None
        except Damaged as error:
            problem = f"its manifest {error}"
        if not directory.manifest_path(label).exists():
            return None
        marks.set_backup_damage(directory, label, problem)
        return problem

    def problem(self, body: Body) -> str:
        """Return a description of a backup's damage, or '' if it is intact."""
        # Do not stop at the first error, so that all damaged packs get marked.
        damaged = [
            description
            for description, content in body.contents()
            if sum(not self._is_whole(name) for name in content.lists.values())
        ]
        return f"chunks of {' and '.join(damaged)} are missing or damaged" if damaged else ""

    def _to_read(self, needs: list[bytes]) -> set[bytes]:
        return set(needs)

    def _is_whole(self, name: str) -> bool:
        if name not in self._whole:
            try:
                needs = manifest.pieces_in(self._pieces.get(bytes.fromhex(name)))
            except Damaged:
                self._whole[name] = False
                return False
            wanted = self._to_read(needs)
            new = wanted - self._pieces.index.noted(list(wanted))
            found = self._pieces.read(list(new))
            self._pieces.index.note(found)
            self._read(sum(map(len, found.values())))
            self._whole[name] = len(found) == len(new)
        return self._whole[name]


class Assessor(Verifier):
    """Works out which backups the known damage affects.

    Unmarked packs are trusted. So only the block lists are read, and the chunks that no unmarked
    pack has.
    """

    def __init__(self, pieces: Pieces) -> None:
        super().__init__(pieces, lambda read_bytes: None)
        pieces.ignore_packs_without_table()

    def _to_read(self, needs: list[bytes]) -> set[bytes]:
        return self._pieces.lacking(needs)
