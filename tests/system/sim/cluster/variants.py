"""The clusters and the mixes of steps among which a seed chooses. Pure."""

from __future__ import annotations

from typing import NamedTuple

WITNESS = "witness"
SHAPES = {
    "three": ("voter",) * 3,
    "witness": ("voter", "voter", WITNESS),
    "five": ("voter",) * 5,
    "agents": ("voter",) * 3 + ("agent",) * 2,
}
"""The roles of node1, node2 and so on."""

MIXES: dict[str, dict[str, float]] = {
    "general": {},
    "ha": {
        "create_with_ha": 40,
        "lose_armed_host": 6,
        "lose_uplink": 1,
        "flap_link": 0.6,
        "crash_repeatedly": 0.6,
        "lose_packets": 0.4,
        "restart_repeatedly": 0.4,
        "migrate": 4,
        "arm_ha": 5,
        "fail_over": 0.5,
        "restore_from_lost_host": 0.5,
    },
    "recovery": {
        "back_up": 5,
        "replicate": 2,
        "lose_root_disk": 3,
        "lose_host_with_copies": 2,
        "roll_back_pool": 2,
        "replace_pool_drive": 2,
        "replace_host": 0.5,
        "lose_raft_log": 0.3,
        "lose_system_disk": 0.3,
        "fail_over": 12,
        "restore_from_lost_host": 12,
        "return_to_old_disk": 4,
        "restore_in_place": 2,
        "follow_advice": 4,
    },
}
"""The weights that differ from those of the steps. No seed omits a kind that its mix names."""


class Variant(NamedTuple):
    """With `is_upgraded`, the hosts begin at the previous feature level."""

    shape: str
    mix: str
    is_upgraded: bool

    def __str__(self) -> str:
        return f"{self.shape}, {self.mix}" + ", upgraded" * self.is_upgraded


def variant_of(seed: int, shape: str = "", mix: str = "") -> Variant:
    """The three periods have no common divisor, so consecutive seeds reach every combination."""
    return Variant(
        shape or list(SHAPES)[seed % len(SHAPES)],
        mix or list(MIXES)[seed % len(MIXES)],
        is_upgraded=seed % 5 < 2,
    )
