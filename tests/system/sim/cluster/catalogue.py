"""All kinds of steps, and the reasons why some changing RPCs have no step."""

from __future__ import annotations

from importlib import import_module
from pathlib import Path

from tests.system.sim.cluster.actor import KINDS

__all__ = ["KINDS", "WITHOUT_STEP"]

for _file in sorted(Path(__file__).with_name("steps").glob("*.py")):
    import_module(f"{__package__}.steps.{_file.stem}")

WITHOUT_STEP = {
    "only nodes make the call": (
        "AdmitMigration CheckVmDisks JoinCluster RenewLease RenewCertificate"
    ),
    "the call acts inside a guest, and changes no record and no simulated disk": (
        "ExecInVm CopyToVm CopyFromVm OpenVmConsole OpenVmDisplay"
    ),
    "the call starts a real program, which does not run in virtual time": (
        "ReadVmBackupFile GetNodeDiagnostics"
    ),
    "the feature needs a server outside the cluster: HTTP, SMTP, S3 or a BMC": (
        "FetchVmImage SetOffsiteCopy StartOffsiteCopy DeleteOffsiteCopy SetNodeBmc DeleteNodeBmc "
        "CheckNodeBmc SetNotificationTarget DeleteNotificationTarget SendTestNotification"
    ),
    "the image mover and the sign-in of browsers are not simulated": (
        "CancelImageTransfer CreateSignInLink"
    ),
    "the call differs from UploadVmImage only in where the bytes come from": "ShareVmImage",
    "the fake backend does not preserve a disk's bytes in an export or an adoption": (
        "ImportVm AdoptVm"
    ),
    "the call needs a lost site, undescribed data or new addresses, which no step causes": (
        "DeclareLost LocateMember"
    ),
    "the call overrides the run permit, so a guest may then run twice": "StartVmAlone",
    "only a removed node makes the call, which changes nothing in the cluster": "LeaveCluster",
}
"""The names of RPCs, by reason."""
