"""Lists, adopts and deletes the data that no VM uses. Start with `listing`."""
