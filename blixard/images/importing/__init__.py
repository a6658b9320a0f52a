"""Turns an upload or a local file into a stored image. Start with `upload`."""
