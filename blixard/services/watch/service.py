"""The handler of Watch: authorizes a stream, and sends the updates of the stream's feed.

A feed turns changes of the cluster state into updates. All streams with the same tenants and
resource kinds share one feed.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import aclosing, asynccontextmanager

from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.requests import WatchKind
from blixard.schema.methods import BY_KEY
from blixard.services.authz.authorizer import HOUR_MS
from blixard.services.base.context import CallContext
from blixard.services.watch import cursor
from blixard.services.watch.feed import Feed, Update, applied_index
from blixard.services.watch.snapshot import Changes, changes_between, listing, messages
from blixard.state.cluster import ClusterState

LIST_METHODS = {
    WatchKind.CLUSTER: BY_KEY["ClusterService/GetClusterStatus"],
    WatchKind.NODES: BY_KEY["NodeService/ListNodes"],
    WatchKind.VMS: BY_KEY["VmService/ListVms"],
    WatchKind.OPERATIONS: BY_KEY["OperationService/ListOperations"],
    WatchKind.IMAGES: BY_KEY["VmImageService/ListVmImages"],
    WatchKind.VOLUMES: BY_KEY["VolumeService/ListVolumes"],
}
"""The list method whose permission is required to watch each resource kind.

Watch therefore cannot bypass a policy that forbids the list method.
"""

_Kinds = tuple[WatchKind, ...]
_Replies = Iterable[r.WatchReply]


class WatchService:
    """The Watch handler. A feed exists only while a stream uses it."""

    def __init__(self) -> None:
        self._feeds: dict[tuple[tuple[str, ...], _Kinds], Feed] = {}

    async def watch(self, ctx: CallContext, request: r.WatchRequest) -> AsyncIterator[r.WatchReply]:
        """Stream a listing, or the changes since the cursor, and then all further changes."""
        kinds, tenants = _select_kinds(ctx, request.kinds), ctx.call.principal.tenants
        authorized_under = _policy_inputs(ctx)
        resume_from = cursor.state_at(
            request.cursor, ctx.node_ctx.state_machine.history, tenants, kinds
        )
        async with (
            self._subscribe(ctx, kinds) as feed,
            aclosing(_stream(ctx, feed, request.cursor, resume_from)) as replies,
        ):
            async for reply in replies:
                if (inputs := _policy_inputs(ctx)) != authorized_under:
                    ctx.reauthorize()
                    _select_kinds(ctx, kinds)
                    authorized_under = inputs
                yield reply

    @asynccontextmanager
    async def _subscribe(self, ctx: CallContext, kinds: _Kinds) -> AsyncIterator[Feed]:
        key = (ctx.call.principal.tenants, kinds)
        feed = self._feeds.get(key)
        if feed is None or feed.error is not None:
            feed = self._feeds[key] = Feed(ctx.node_ctx, *key)
        feed.stream_count += 1
        try:
            yield feed
        finally:
            feed.stream_count -= 1
            if not feed.stream_count:
                if self._feeds.get(key) is feed:
                    del self._feeds[key]
                await feed.close()


async def _stream(
    ctx: CallContext, feed: Feed, given_cursor: str, resume_from: ClusterState | None
) -> AsyncGenerator[r.WatchReply, None]:
    """Yield the messages of one stream.

    A feed can lag behind the state. The stream tells the caller that it is up to date (synced) only
    once the feed includes every change that was acknowledged before the call.
    """
    now_ms, first_index = ctx.node_ctx.now_ms, applied_index(ctx.node_ctx)

    def cursor_after(update: Update) -> str:
        return update.cursor if update.snapshot.log_index >= first_index else ""

    def own_messages(update: Update, changes: Changes, *, reset: bool = False) -> _Replies:
        position = cursor_after(update)
        return messages(update.snapshot, changes, cursor=position, now_ms=now_ms(), reset=reset)

    update = await feed.update_after(0)
    if resume_from is None:
        replies = own_messages(update, listing(update.snapshot), reset=True)
    else:
        while not cursor_after(update):
            kinds = tuple(update.snapshot.rows)
            yield r.WatchReply(cursor=given_cursor, now_ms=now_ms(), kinds=kinds)
            update = await feed.update_after(update.snapshot.sequence)
        replies = own_messages(update, cursor.changes_since(resume_from, update.snapshot))
    while True:
        for reply in replies:
            yield reply
        sent = update.snapshot
        update = await feed.update_after(sent.sequence)
        if update.snapshot.sequence == sent.sequence + 1 and cursor_after(update) == update.cursor:
            replies = update.messages
        else:
            replies = own_messages(update, changes_between(sent, update.snapshot))


def _select_kinds(ctx: CallContext, requested: _Kinds) -> _Kinds:
    """Return the requested kinds, or all allowed kinds if none is requested, in a fixed order.

    :raises BlixardError: PERMISSION_DENIED if a requested kind is denied, or all kinds are.
    """
    allowed: list[WatchKind] = []
    denials: list[BlixardError] = []
    for kind, method in LIST_METHODS.items():
        if requested and kind not in requested:
            continue
        if denial := ctx.denial(method, method.request()):
            denials.append(denial)
        else:
            allowed.append(kind)
    if denials and (requested or not allowed):
        raise denials[0]
    return tuple(allowed)


def _policy_inputs(ctx: CallContext) -> tuple[object, int]:
    """Return the policies and the current hour, because a policy can depend on the time."""
    return ctx.node_ctx.state_machine.state.policies, ctx.node_ctx.now_ms() // HOUR_MS
