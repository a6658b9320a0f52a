"""Processes beside the daemon that carry much, so that its event loop sees a few messages a second.

The IO process of a backup store is a sidecar too, because the store's mount may hang.

Why they are processes: docs/decisions/040-a-process-for-images.md.
"""
