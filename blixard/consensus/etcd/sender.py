"""Sends this node's batches of commands to the log in etcd.

One elected node, the appender, writes to the log. Every other node offers its batch by writing the
batch to its own offer key, where the appender picks it up.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import structlog

from blixard.consensus.etcd import messages as m
from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.errors import DatabaseFull, RequestRejected, UncertainOutcome
from blixard.consensus.etcd.layout import (
    CommandBatch,
    Layout,
    decode_json,
    encode_json,
    pack,
    unpack,
)
from blixard.consensus.etcd.options import BATCH_BYTES_MAX, Options
from blixard.consensus.etcd.outbox import Outbox
from blixard.consensus.etcd.session import AppenderTerm
from blixard.model.errors import BlixardError, Code

_Offer = tuple[bytes, int, CommandBatch]  # the offer key, its mod revision, and the batch

_log = structlog.get_logger(__name__)


class Sender:
    """Sends batches in steps that are safe to retry. See `blixard.consensus.etcd.outbox`.

    If a step gets no response, its batch may or may not be in the log. Such a batch is retried
    until its outcome is known.
    """

    def __init__(
        self, client: EtcdClient, layout: Layout, outbox: Outbox, *, name: str, options: Options
    ) -> None:
        self._client = client
        self._layout = layout
        self._outbox = outbox
        self._key = layout.offer_key(name)
        self._options = options
        self._uncertain_batch = 0  # the number of the batch whose outcome is unknown, or 0

    async def step(self, term: AppenderTerm | None) -> bool:
        """Perform the next step. Return False if there is nothing to do until something changes."""
        own_batch = self._outbox.current_batch()
        if term is None or term.ended:
            return own_batch is not None and await self._offer(own_batch)
        if term.head is None:
            # Read the log's last index only once, because no other node can append while this node
            # is the appender.
            term.head = self._parse_head(await self._client.get(self._layout.head))
            # During the read, this node may have applied the previous appender's copy of
            # `own_batch`. To avoid a duplicate, the next step asks the outbox for the batch again.
            return True
        return await self._append(term, term.head, own_batch)

    async def _offer(self, own_batch: CommandBatch) -> bool:
        """Write this node's batch to its offer key for the appender to pick up."""
        if self._outbox.offered:
            return False
        outcome = await self._commit(
            own_batch,
            [m.modified_at(self._key, self._outbox.revision)],
            [m.put(self._key, pack(own_batch))],
            [m.get(self._key)],
        )
        if outcome is not None and outcome.succeeded:
            self._outbox.mark_offered(outcome.revision)
        elif outcome is not None:
            self._outbox.update_from_offer_key(outcome.reads[0].items)
        return True

    async def _append(
        self, term: AppenderTerm, head: tuple[int, int], own_batch: CommandBatch | None
    ) -> bool:
        """Append this node's batch and the offered batches to the log in one transaction."""
        offers = self._select_batches(term, own_batch)
        if not offers:
            return False
        index, revision = head
        last = index + sum(len(batch.payloads) for _, _, batch in offers)
        outcome = await self._commit(
            own_batch,
            [
                m.created_at(self._layout.appender, term.elected),
                m.modified_at(self._layout.head, revision),
                *(m.modified_at(key, offer_revision) for key, offer_revision, _ in offers),
            ],
            [
                m.put(self._layout.head, encode_json(last)),
                m.put(self._layout.entries_key(last), pack(tuple(batch for _, _, batch in offers))),
                *(
                    m.put(key, pack(CommandBatch(batch.origin, batch.number)))
                    for key, _, batch in offers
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
        if not outcome.succeeded:
            self._refresh(term, outcome)
            return True
        term.head = (last, outcome.revision)
        for key, _, batch in offers:
            if batch is own_batch:
                self._outbox.mark_appended(own_batch.number, outcome.revision)
            else:
                term.mark_appended(key, outcome.revision)
        return True

    def _refresh(self, term: AppenderTerm, outcome: m.TxnResult) -> None:
        """Refresh the state after an append's conditions failed.

        Either an earlier attempt succeeded, another node is now the appender, or an offer changed.
        """
        appender, head, *offers = outcome.reads
        term.ended = [item.created for item in appender.items] != [term.elected]
        term.head = self._parse_head(head)
        for offer in offers:
            if offer.items and offer.items[0].key != self._key:
                term.record_offer(offer.items[0])
            else:
                self._outbox.update_from_offer_key(offer.items)

    def _select_batches(self, term: AppenderTerm, own_batch: CommandBatch | None) -> list[_Offer]:
        """Return this node's batch and as many offered batches as fit in the same etcd value."""
        waiting: list[_Offer] = [(key, *offer) for key, offer in term.offers.items()]
        if own_batch is not None:
            waiting.insert(0, (self._key, self._outbox.revision, own_batch))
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
        own_batch: CommandBatch | None,
        conditions: Iterable[Any],
        then: Iterable[Any],
        else_: Iterable[Any],
    ) -> m.TxnResult | None:
        """Run a transaction and return its result.

        Returns None if etcd rejected the transaction and the outcome of `own_batch` is certain. The
        outbox then has that outcome: the batch failed, or etcd stored it despite a full database.
        Any other rejection is raised, so that the step is retried.
        """
        try:
            return await self._client.commit(conditions, then, else_)
        except UncertainOutcome:
            self._uncertain_batch = 0 if own_batch is None else own_batch.number
            raise
        except RequestRejected as error:
            if (
                own_batch is None
                or own_batch.number == self._uncertain_batch
                or self._outbox.offered
            ):
                raise
            if isinstance(error, DatabaseFull) and await self._was_stored(own_batch):
                return None
            _log.error(
                "etcd rejected commands", commands=len(own_batch.payloads), reason=str(error)
            )
            reason = str(error)
            self._outbox.fail_current(lambda: BlixardError(Code.UNAVAILABLE, reason))
            return None

    async def _was_stored(self, own_batch: CommandBatch) -> bool:
        """Return whether etcd stored the batch despite responding that its database is full."""
        self._uncertain_batch = own_batch.number  # until the read below returns
        items = (await self._client.get(self._key)).items
        self._uncertain_batch = 0
        stored_batches = [unpack(item, CommandBatch) for item in items]
        if [(stored.origin, stored.number) for stored in stored_batches] != [
            (own_batch.origin, own_batch.number)
        ]:
            return False
        self._outbox.update_from_offer_key(items)
        return True

    def _parse_head(self, result: m.RangeResult) -> tuple[int, int]:
        """Return the log's last index and the revision of its append; (0, 0) for an empty log."""
        return (
            (decode_json(result.items[0], int), result.items[0].revision)
            if result.items
            else (0, 0)
        )
