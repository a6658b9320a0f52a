"""Converts replicated records into the values that the API returns. Start with `records`."""
