"""Appends parcels to the log on the appender, and offers parcels to the appender on other nodes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import structlog

from blixard.consensus.etcd import messages as m
from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.errors import Full, Refused, Uncertain
from blixard.consensus.etcd.layout import Layout, Parcel, pack, read, unpack, write
from blixard.consensus.etcd.options import BATCH_BYTES_MAX, Options
from blixard.consensus.etcd.outbox import Outbox
from blixard.consensus.etcd.presence import Office
from blixard.model.errors import BlixardError, Code

_Offer = tuple[bytes, int, Parcel]  # the offer key, its mod revision, and the parcel

_log = structlog.get_logger(__name__)


class Sender:
    """Sends parcels in steps that are safe to retry. See `blixard.consensus.etcd.outbox`.

    If a step gets no response, its parcel is in doubt: it may be in the log. Such a parcel is
    retried until its outcome is known.
    """

    def __init__(
        self, client: EtcdClient, layout: Layout, outbox: Outbox, *, name: str, options: Options
    ) -> None:
        self._client = client
        self._layout = layout
        self._outbox = outbox
        self._key = layout.offer(name)
        self._options = options
        self._in_doubt = 0  # the number of the parcel in doubt, or 0

    async def step(self, office: Office | None) -> bool:
        """Perform the next step. Return False if there is nothing to do until something changes."""
        own = self._outbox.current()
        if office is None or office.over:
            return own is not None and await self._offer(own)
        if office.head is None:
            # No other node can have appended since this node was elected.
            office.head = self._head(await self._client.get(self._layout.head))
        return await self._append(office, office.head, own)

    async def _offer(self, own: Parcel) -> bool:
        """Write this node's parcel to its offer key for the appender to pick up."""
        if self._outbox.offered:
            return False
        outcome = await self._commit(
            own,
            [m.unchanged(self._key, self._outbox.revision)],
            [m.put(self._key, pack(own))],
            [m.get(self._key)],
        )
        if outcome is not None and outcome.held:
            self._outbox.lies(outcome.revision)
        elif outcome is not None:
            self._outbox.learn(outcome.reads[0].items)
        return True

    async def _append(self, office: Office, head: tuple[int, int], own: Parcel | None) -> bool:
        """Append this node's parcel and the offered parcels to the log in one transaction."""
        offers = self._choose(office, own)
        if not offers:
            return False
        index, revision = head
        last = index + sum(len(parcel.payloads) for _, _, parcel in offers)
        outcome = await self._commit(
            own,
            [
                m.still(self._layout.appender, office.elected),
                m.unchanged(self._layout.head, revision),
                *(m.unchanged(key, changed) for key, changed, _ in offers),
            ],
            [
                m.put(self._layout.head, write(last)),
                m.put(self._layout.entries(last), pack(tuple(parcel for _, _, parcel in offers))),
                *(
                    m.put(key, pack(Parcel(parcel.origin, parcel.number)))
                    for key, _, parcel in offers
                ),
            ],
            [
                m.get(self._layout.appender),
                m.get(self._layout.head),
                *(m.get(key) for key, _, _ in offers),
            ],
        )
        if outcome is None:
            return True
        if not outcome.held:
            self._look_again(office, outcome)
            return True
        office.head = (last, outcome.revision)
        for key, _, parcel in offers:
            if parcel is own:
                self._outbox.taken(own.number, outcome.revision)
            else:
                office.note_taken(key, outcome.revision)
        return True

    def _look_again(self, office: Office, outcome: m.Outcome) -> None:
        """Refresh the state after an append's conditions failed.

        Either an earlier attempt succeeded, another node is now the appender, or an offer changed.
        """
        appender, head, *offers = outcome.reads
        office.over = [item.created for item in appender.items] != [office.elected]
        office.head = self._head(head)
        for found in offers:
            if found.items and found.items[0].key != self._key:
                office.see(found.items[0])
            else:
                self._outbox.learn(found.items)

    def _choose(self, office: Office, own: Parcel | None) -> list[_Offer]:
        """Return this node's parcel and as many offered parcels as fit in the same etcd value."""
        waiting: list[_Offer] = [(key, *offer) for key, offer in office.offers.items()]
        if own is not None:
            waiting.insert(0, (self._key, self._outbox.revision, own))
        chosen: list[_Offer] = []
        entries = size = 0
        for offer in waiting:
            entries += len(offer[2].payloads)
            size += sum(map(len, offer[2].payloads))
            if chosen and (entries > self._options.batch_entries or size > BATCH_BYTES_MAX):
                break
            chosen.append(offer)
        return chosen

    async def _commit(
        self,
        own: Parcel | None,
        conditions: Iterable[Any],
        then: Iterable[Any],
        else_: Iterable[Any],
    ) -> m.Outcome | None:
        """Run a transaction. Return None if etcd rejected it and the outbox has been updated."""
        try:
            return await self._client.commit(conditions, then, else_)
        except Uncertain:
            self._in_doubt = 0 if own is None else own.number
            raise
        except Refused as error:
            if own is None or own.number == self._in_doubt or self._outbox.offered:
                raise
            if isinstance(error, Full) and await self._got_through(own):
                return None
            _log.error("etcd rejected commands", commands=len(own.payloads), reason=str(error))
            reason = str(error)
            self._outbox.refuse_current(lambda: BlixardError(Code.UNAVAILABLE, reason))
            return None

    async def _got_through(self, own: Parcel) -> bool:
        """Return whether etcd stored the parcel despite responding that its database is full."""
        self._in_doubt = own.number  # until the read below returns
        found = (await self._client.get(self._key)).items
        self._in_doubt = 0
        marks = [unpack(item, Parcel) for item in found]
        if [(mark.origin, mark.number) for mark in marks] != [(own.origin, own.number)]:
            return False
        self._outbox.learn(found)
        return True

    def _head(self, found: m.Found) -> tuple[int, int]:
        """Return the log's last index and the revision of its append; (0, 0) for an empty log."""
        return (read(found.items[0], int), found.items[0].revision) if found.items else (0, 0)
