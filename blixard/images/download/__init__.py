"""Assembles an image that arrives from other nodes, reusing local chunks. Start with `incoming`."""
