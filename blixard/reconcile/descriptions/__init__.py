"""Keeps the descriptions of a node's data up to date. Start reading at `writer`."""
