"""Live migration (start with `live_calls`) and offline migration (`offline_calls`)."""
