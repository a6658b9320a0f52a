"""A prelude that shortens a daemon's stream intervals."""

SHORT_INTERVALS = """
import functools, blixard.daemon.listeners as listeners
listeners.Limits = functools.partial(
    listeners.Limits, stream_keepalive_seconds=0.2, header_delay_seconds=0.1
)
"""
"""Makes idle streams send keepalives more often."""
