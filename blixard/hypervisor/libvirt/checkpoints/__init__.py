"""Checkpoints, dirty bitmaps and NBD exports for backups, replicas and clones.

Start with `sessions`.
"""
