"""The networks that guests can use, their addresses, and forwarded ports."""
