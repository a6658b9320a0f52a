"""Decides which notifications are sent, and when. Start with `loops`.

The daemon imports the loops only in a cluster that has a notification target.
"""
