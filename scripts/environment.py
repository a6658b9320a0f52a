"""Restarts a script in the project's virtual environment when it lacks the project's packages."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import NoReturn

VENV = Path(__file__).resolve().parent.parent / ".venv"


def start_again(missing: ImportError) -> NoReturn:
    """Re-execute this script with the Python of .venv after a failed import.

    :raises ImportError: `missing`, if the script already runs in .venv.
    """
    python = VENV / "bin" / "python"
    if Path(sys.prefix) == VENV:
        raise missing
    if not python.exists():
        sys.exit(f"{Path(sys.argv[0]).name}: {missing}. Run scripts/setup --dev first")
    os.execv(python, [str(python), *sys.argv])
