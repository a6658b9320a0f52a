"""Builds the image store and peer-to-peer image transfer. Start with `setup`."""
