"""Finds the disks that no record accounts for. Start with `finder`."""
