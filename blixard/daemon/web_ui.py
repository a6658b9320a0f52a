"""Builds the parts of the daemon that serve sign-ins to the web UI."""

from __future__ import annotations

from blixard.config.formats import is_unspecified, parse_bind_address
from blixard.config.settings import Settings
from blixard.services.access.oidc_provider import OidcProvider
from blixard.services.access.sign_in import SignIn
from blixard.services.base.ports import UiUrls
from blixard.services.pipeline import Pipeline


def make_sign_in(settings: Settings, pipeline: Pipeline) -> SignIn:
    """Return the node's sign-in service."""
    node_ctx = pipeline.node_ctx
    return SignIn(
        node_ctx,
        session_seconds=settings.ui.session_seconds,
        provider=OidcProvider(settings.oidc, node_ctx.now_ms) if settings.oidc.issuer else None,
        readiness=pipeline.readiness,
    )


def ui_urls(settings: Settings, https_address: str, member_address: str) -> UiUrls:
    """Return the URLs at which browsers reach this node.

    :param https_address: the address to which the HTTPS listener is bound.
    :param member_address: the address at which other nodes reach this node.
    """
    bound_host, port = parse_bind_address(https_address)
    address = member_address if is_unspecified(bound_host) else https_address
    return UiUrls(node=f"https://{address.rpartition(':')[0]}:{port}", public=settings.ui.url)
