"""Defines the daemon's settings and loads them from a file, the environment and flags.

Start with `blixard.config.settings`, which declares each setting with its type, limits, default and
description. `blixard.config.keys` derives a table of keys from those declarations, and
`blixard.config.reference` generates the reference page and the sample file from that table.

At startup the daemon calls `blixard.config.loader.load`, which takes these steps:

1. `blixard.config.layers` reads three layers: the TOML file, `BLIXARD_*` variables and flags.
2. `blixard.config.normalize` normalizes each value, and `blixard.config.keys` validates it.
3. The layers are merged into an immutable `Settings`, and computed defaults (such as the node name,
   which comes from the host name) are filled in.
4. `blixard.config.checks` looks for settings that conflict with each other.
5. `load` returns the settings with any warnings, or raises one `ConfigError` with all problems.
"""
