"""The rules by which a restored state catches up with the data. Start with `catch_up`."""
