"""Names the feature levels, for the rules that replay the logs of those levels."""

RELEASE_0_20_LEVEL = 24
"""The one level of the release after 0.19.0."""
