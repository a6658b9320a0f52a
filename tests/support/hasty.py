"""A daemon that does not wait as long as a real one."""

HASTY = """
import functools, blixard.daemon.listeners as listeners
listeners.Limits = functools.partial(listeners.Limits, quiet_seconds=0.2, head_seconds=0.1)
"""
"""A prelude by which quiet streams speak often."""
