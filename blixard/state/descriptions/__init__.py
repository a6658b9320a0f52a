"""Derives descriptions from the state (`content`), and compares their age (`history`)."""
