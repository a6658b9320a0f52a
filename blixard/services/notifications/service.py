"""Implements the methods of NotificationService."""

from __future__ import annotations

from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.notification import (
    SMTP_PORTS,
    Event,
    EventType,
    NotificationTarget,
    NotificationTargetSpec,
    TargetType,
    WebhookFormat,
)
from blixard.model.problem import Severity
from blixard.model.replicated import notifications as n
from blixard.security.secretbox import SecretBox
from blixard.services.audit.service import recording_outcome
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.revisions import target_revision
from blixard.services.cluster.members import check_local_node
from blixard.state.cluster import ClusterState
from blixard.state.nodes.restore_pause import refuse_in_rehearsal

_NEW_SECRETS = b"secrets"


async def set_notification_target(
    ctx: CallContext, request: r.SetNotificationTargetRequest
) -> r.NotificationTargetReply:
    """Create a target, or replace its settings."""
    node_ctx, spec = ctx.node_ctx, request.spec
    refuse_in_rehearsal(node_ctx.state, "notification targets")
    if spec.format is WebhookFormat.JSON:
        spec = replace(spec, format=msgspec.UNSET)

    def decide(state: ClusterState) -> Decision:
        old = state.notifications.targets.get(spec.name)
        secrets = _requested_secrets(request, old, node_ctx.secrets)
        plaintext = msgspec.json.encode(secrets, order="deterministic").decode()
        sealed = node_ctx.secrets.seal(plaintext, n.secrets_of(spec.name))
        has_new_secrets = old is None or old.secrets.fingerprint != sealed.fingerprint
        if old and old.spec == spec and not has_new_secrets:
            return Decision(body=None)
        target = n.TargetRecord(
            spec=spec,
            secrets=sealed,
            revision=node_ctx.random(8).hex(),
            destination=_destination(spec, secrets.url),
            header_names=tuple(sorted(secrets.headers)),
        )
        memo = _NEW_SECRETS if has_new_secrets else b""
        has_expectation = request.create_only or request.expect_revision
        before = (old.revision if old else None) if has_expectation else msgspec.UNSET
        return Decision(body=n.PutNotificationTarget(target, before), memo=memo)

    if request.dry_run:
        decision = decide(node_ctx.state)
        state, changed, memo = ctx.dry_run(decision.body), decision.body is not None, decision.memo
    else:
        outcome = await ctx.commit(decide)
        state, changed, memo = node_ctx.state, bool(outcome), outcome.memo if outcome else b""
    target = state.notifications.targets.get(spec.name)
    return r.NotificationTargetReply(
        target=None if target is None else _view(state, target),
        changed=changed,
        secrets_changed=memo == _NEW_SECRETS,
    )


async def delete_notification_target(
    ctx: CallContext, request: r.DeleteNotificationTargetRequest
) -> r.NotificationTargetReply:
    """Remove a target, if it exists."""

    def decide(state: ClusterState) -> Decision:
        exists = request.name in state.notifications.targets
        return Decision(body=n.DropNotificationTarget(request.name) if exists else None)

    if request.dry_run:
        return r.NotificationTargetReply(changed=decide(ctx.node_ctx.state).body is not None)
    return r.NotificationTargetReply(changed=await ctx.commit(decide) is not None)


async def list_notification_targets(
    ctx: CallContext, request: r.ListNotificationTargetsRequest
) -> r.ListNotificationTargetsReply:
    """List the targets, sorted by name."""
    state = ctx.node_ctx.state
    targets = sorted(state.notifications.targets.items())
    return r.ListNotificationTargetsReply(tuple(_view(state, target) for _, target in targets))


async def send_test_notification(
    ctx: CallContext, request: r.SendTestNotificationRequest
) -> r.SendTestNotificationReply:
    """Send a test message from this node. A success resets the target's count of failures."""
    from blixard.notifications import errors, message, sending  # noqa: PLC0415 - needs a target

    node_ctx, name = ctx.node_ctx, request.name
    target = _testable_target(ctx, request)
    await ctx.commit_preliminary(n.NoteNotificationTest(name))
    event = Event(
        type=EventType.TEST,
        subject=f"notification-target/{name}",
        severity=Severity.INFO,
        summary=f"test message for the notification target {name}",
        id=f"test-{node_ctx.random(8).hex()}",
        at_ms=node_ctx.now_ms(),
        node=node_ctx.node,
    )
    test = message.Message(
        cluster_id=node_ctx.state.cluster_id, node=node_ctx.node, target=name, events=(event,)
    )
    with recording_outcome(ctx, event.subject):
        try:
            reason = await sending.send(target, test, node_ctx.secrets, node_ctx.webhook_proxy)
        except errors.DeliveryError as error:
            reason = str(error)
        if reason:
            route = f"from {node_ctx.node} to {target.destination}"
            raise BlixardError(
                Code.FAILED_PRECONDITION, f"the test message {route} has failed: {reason}"
            )
    if target.failures:
        await ctx.commit_preliminary(n.ReportDelivery(name, target.revision))
    return r.SendTestNotificationReply(node=node_ctx.node)


def _testable_target(ctx: CallContext, request: r.SendTestNotificationRequest) -> n.TargetRecord:
    node, state = ctx.node_ctx.node, ctx.node_ctx.state
    check_local_node(ctx.node_ctx, request.node)
    if (target := state.notifications.targets.get(request.name)) is None:
        raise BlixardError(
            Code.NOT_FOUND, f"there is no notification target {request.name}", field="name"
        )
    if (member := state.members.get(node)) is not None and member.is_witness:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{node} is a witness and sends no notifications: choose another node",
            field="node",
            reason=Reason.WITNESS,
        )
    return target


def _requested_secrets(
    request: r.SetNotificationTargetRequest, old: n.TargetRecord | None, secret_box: SecretBox
) -> n.TargetSecrets:
    """Return the secrets of the request, or the stored secrets if the request omits them."""
    spec = request.spec
    is_mail = spec.type is TargetType.MAIL
    if request.password or request.url or (is_mail and not spec.username):
        return n.TargetSecrets(
            request.password or request.routing_key, request.url, request.headers
        )
    # Otherwise a caller could change the server, and receive the stored secrets there.
    if old is None or _connection(old.spec) != _connection(spec):
        raise invalid(
            "password" if is_mail else "url",
            "missing: required for a new target, and when the settings of the connection change",
        )
    plaintext = secret_box.open(old.secrets, n.secrets_of(spec.name))
    return msgspec.json.decode(plaintext, type=n.TargetSecrets)


def _connection(spec: NotificationTargetSpec) -> NotificationTargetSpec:
    """Return the settings that decide which server receives the secrets."""
    # Only PagerDuty has a secret of its own, so the other formats can share their secrets.
    format_ = spec.format if spec.format is WebhookFormat.PAGERDUTY else msgspec.UNSET
    return replace(spec, min_severity=Severity.INFO, sender="", recipients=(), format=format_)


def _destination(spec: NotificationTargetSpec, url: str) -> str:
    if spec.type is TargetType.WEBHOOK:
        parts = urlsplit(url)
        return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
    host = f"[{spec.smtp_host}]" if ":" in spec.smtp_host else spec.smtp_host
    return f"{host}:{spec.smtp_port or SMTP_PORTS[spec.smtp_security]}"


def _view(state: ClusterState, target: n.TargetRecord) -> NotificationTarget:
    return NotificationTarget(
        spec=target.spec,
        destination=target.destination,
        header_names=target.header_names,
        pending_events=len(state.notifications.pending(target.spec.name)),
        failures=target.failures,
        error=target.error,
        delivered_at_ms=target.delivered_at_ms,
        revision=target_revision(target),
    )
