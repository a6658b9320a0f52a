"""Formats messages, and sends them by mail or to a webhook. Start with `sending`.

The daemon imports this package only in a cluster that has a notification target.
`blixard.reconcile.notifications` decides what to send, and when.
"""
