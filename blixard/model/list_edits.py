"""The feature level of requests that add or remove single labels and rules."""

from __future__ import annotations

LIST_EDITS_LEVEL = 21
"""An older leader would ignore these fields, and report success."""
