"""Tables and detail views of API replies. Start with `records`."""
