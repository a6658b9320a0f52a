"""Builds the backup stores and the schedule loop."""
