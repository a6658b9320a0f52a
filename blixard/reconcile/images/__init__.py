"""Fetches and evicts image replicas. `plan` decides, and `loop` acts."""
