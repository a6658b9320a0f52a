"""Executes the directives of the quorum and configuration change scenarios."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.consensus.core import confchange, quorum
from blixard.consensus.core.errors import ConfChangeRejected
from blixard.consensus.core.storage import NO_LIMIT
from blixard.consensus.core.tracker import Tracker
from tests.support.raft.datadriven import Directive
from tests.support.raft.text import conf_state_text, parse_changes, raw_progress_text

_VOTES = {"y": True, "n": False}


class QuorumRunner:
    """Runs ``committed`` and ``vote`` on a simple (``cfg``) or joint (``cfgj``) configuration."""

    def run(self, directive: Directive) -> str:
        """Execute one directive and return its output."""
        incoming, other = _voters(directive, "cfg"), _voters(directive, "cfgj")
        # Values are listed per voter in configuration order. A voter in both halves appears once.
        voters = list(dict.fromkeys([*incoming, *other]))
        if directive.command == "vote":
            votes = _by_voter(voters, directive.values.get("votes", []))
            return self._vote(incoming, other, {v: _VOTES[text] for v, text in votes.items()})
        indexes = _by_voter(voters, directive.values.get("idx", []))
        known = {voter: int(text) for voter, text in indexes.items()}
        joint = "cfgj" in directive.values or "cfgj" in directive.words
        return self._committed(incoming, other, known, joint=joint)

    def _vote(self, incoming: list[int], other: list[int], votes: dict[int, bool]) -> str:
        result = quorum.joint_vote(incoming, other, votes)
        assert result is quorum.joint_vote(other, incoming, votes), "a joint vote has no order"
        if not other:
            assert result is quorum.majority_vote(incoming, votes)
        return f"Vote{result.name.capitalize()}"

    def _committed(
        self, incoming: list[int], other: list[int], known: dict[int, int], *, joint: bool
    ) -> str:
        first, second = _match_indexes(incoming, known), _match_indexes(other, known)
        index = quorum.joint_index(first, second)
        assert index == quorum.joint_index(second, first), "a joint quorum has no order"
        if not joint:
            assert index == quorum.majority_index(first)
        assert index == _index_by_counting(incoming, other, known)
        return "\n".join(_bars(incoming, other, known)) + _index_text(index)


def _voters(directive: Directive, key: str) -> list[int]:
    values = directive.values.get(key, [])
    return [] if values == ["zero"] else [int(value) for value in values]


def _by_voter(voters: list[int], values: list[str]) -> dict[int, str]:
    return {v: text for v, text in zip(voters, values, strict=True) if text != "_"}


def _match_indexes(voters: list[int], known: dict[int, int]) -> list[int]:
    return [known.get(voter, 0) for voter in voters]


def _index_by_counting(incoming: list[int], other: list[int], known: dict[int, int]) -> int:
    """Compute the commit index by definition: the highest index on a quorum of each half."""

    def has_quorum(voters: list[int], index: int) -> bool:
        have = sum(known.get(voter, 0) >= index for voter in voters)
        return not voters or have > len(voters) // 2

    if not incoming and not other:
        return quorum.UNBOUNDED
    candidates = [0, *known.values()]
    return max(
        i for i in candidates if i == 0 or (has_quorum(incoming, i) and has_quorum(other, i))
    )


def _bars(incoming: list[int], other: list[int], known: dict[int, int]) -> Iterator[str]:
    """Yield a bar for each voter, whose length is the number of voters it is ahead of."""
    voters = sorted({*incoming, *other})
    if not voters:
        yield "<empty majority quorum>"
        return
    width = len(voters)
    yield " " * width + "    idx"
    for voter in voters:
        if voter not in known:
            yield f"?{' ' * width} {0:5}    (id={voter})"
            continue
        index = known[voter]
        ahead = sum(
            (known.get(v, 0), v) < (index, voter) for v in voters if (known.get(v, 0) != index)
        )
        # Voters with equal indexes get equal bars, although the lower ID sorts first.
        yield f"{'x' * ahead}>{' ' * (width - ahead)} {index:5}    (id={voter})"
    yield ""


def _index_text(index: int) -> str:
    return "∞" if index == quorum.UNBOUNDED else str(index)


class ConfChangeRunner:
    """Runs ``apply_simple_change``, ``enter-joint`` and ``leave-joint``. Each advances the log by
    one entry.
    """

    def __init__(self) -> None:
        self.tracker = Tracker(0, 10, NO_LIMIT)
        self.last_index = 0

    def run(self, directive: Directive) -> str:
        """Execute one directive and return its output."""
        changes = parse_changes(directive.input)
        try:
            if directive.command == "simple":
                changed = confchange.apply_simple_change(self.tracker, changes, self.last_index)
            elif directive.command == "enter-joint":
                changed = confchange.enter_joint(
                    self.tracker, changes, self.last_index, auto_leave=directive.flag("autoleave")
                )
            else:
                changed = confchange.leave_joint(self.tracker)
        except ConfChangeRejected as refused:
            return str(refused)
        finally:
            self.last_index += 1
        self.tracker.install(*changed)
        lines = [conf_state_text(self.tracker.conf_state)]
        lines += [f"{n}: {raw_progress_text(p)}" for n, p in self.tracker.progress.items()]
        return "\n".join(lines)
