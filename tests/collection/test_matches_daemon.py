"""The collection and the daemon never import each other. These tests keep them consistent."""

from __future__ import annotations

import ast
import re
import tomllib
from enum import StrEnum
from pathlib import Path

import pytest
import yaml
from packaging.version import Version

from ansible_collections.blixard.core.plugins.module_utils import (
    _argspec,
    _client,
    _image,
    _migrate,
    _node,
    _nodes,
    _operation,
    _snapshot,
    _tenants,
    _vm,
    _volume,
)
from blixard.model.image import ImageFormat, ImportPhase
from blixard.model.operation import Unmovable
from blixard.model.placement import PlacementSpec
from blixard.model.requests import Returning, UsageRange
from blixard.model.vm import DesiredState, DiskSpec, NicSpec, VmSpec, WaitCondition
from blixard.schema.methods import BY_KEY, Effect, Kind

ROOT = Path(__file__).resolve().parents[2]
COLLECTION = ROOT / "ansible_collections" / "blixard" / "core"
VM_OPTIONS = _argspec.VM["argument_spec"]


def enum_values(enum: type[StrEnum]) -> set[str]:
    return {member.value for member in enum}


def test_every_field_of_a_vm_is_an_option() -> None:
    assert set(_vm.SPEC_FIELDS.values()) == set(VmSpec.__struct_fields__) - {"name"}
    assert set(_vm.SPEC_FIELDS) < set(VM_OPTIONS)
    assert set(VM_OPTIONS["nics"]["options"]) == set(NicSpec.__struct_fields__)
    assert VM_OPTIONS["nics"]["options"]["network"]["default"] == NicSpec().network
    fields = {"size": "size_mib", "iops_limit": "limit_iops", "rate_limit": "limit_mib_per_second"}
    disk = {fields.get(name, name) for name in VM_OPTIONS["disks"]["options"]}
    assert disk == set(DiskSpec.__struct_fields__)
    assert set(VM_OPTIONS["placement"]["options"]) == set(PlacementSpec.__struct_fields__)


def test_choices_are_those_of_the_api() -> None:
    assert set(VM_OPTIONS["state"]["choices"]) == enum_values(DesiredState) | set(_vm.STATE_ALIASES)
    assert set(_vm.STATE_CONDITIONS) == set(_vm.EXCLUDED_CONDITIONS) == enum_values(DesiredState)
    assert set(VM_OPTIONS["wait_for"]["choices"]) == enum_values(WaitCondition)
    formats = set(_argspec.IMAGE["argument_spec"]["format"]["choices"])
    assert formats == enum_values(ImageFormat) | {"auto"}
    assert ImportPhase.DONE.value == "done"
    node = _argspec.NODE["argument_spec"]
    assert set(node["unmovable"]["choices"]) == enum_values(Unmovable)
    assert set(node["return_vms"]["choices"]) == enum_values(Returning) | {"none"}
    usage = _argspec.VM_INFO["argument_spec"]["usage"]
    assert set(usage["choices"]) == enum_values(UsageRange) | {"now"}


@pytest.mark.parametrize(
    ("key", "kind"),
    [
        ("VmService/ApplyVm", Kind.UNARY),
        ("VmService/WaitVm", Kind.UNARY),
        ("VmService/GetVmStatus", Kind.UNARY),
        ("VmService/ListVms", Kind.UNARY),
        ("VmImageService/ApplyVmImage", Kind.UNARY),
        ("VmImageService/GetVmImage", Kind.UNARY),
        ("VmImageService/ListVmImages", Kind.UNARY),
        ("VmImageService/ShareVmImage", Kind.SERVER_STREAM),
        ("VmImageService/UploadVmImage", Kind.UPLOAD),
        ("VmImageService/FetchVmImage", Kind.SERVER_STREAM),
        ("VmImageService/WatchImageTransfers", Kind.SERVER_STREAM),
        ("VmService/CreateVmSnapshot", Kind.UNARY),
        ("VmService/DeleteVmSnapshot", Kind.UNARY),
        ("VmService/RevertVmSnapshot", Kind.UNARY),
        ("VmService/ListVmSnapshots", Kind.UNARY),
        ("VmService/WaitVmSnapshot", Kind.UNARY),
        ("VmService/MigrateVm", Kind.UNARY),
        ("OperationService/ListOperations", Kind.UNARY),
        ("OperationService/GetOperation", Kind.UNARY),
        ("VolumeService/ApplyVolume", Kind.UNARY),
        ("VolumeService/GetVolume", Kind.UNARY),
        ("NodeService/ListNodes", Kind.UNARY),
        ("NodeService/CordonNode", Kind.UNARY),
        ("NodeService/UncordonNode", Kind.UNARY),
        ("NodeService/DrainNode", Kind.UNARY),
        ("NodeService/ReturnVms", Kind.UNARY),
        ("MemberService/ListMembers", Kind.UNARY),
        ("ClusterService/HealthCheck", Kind.UNARY),
    ],
)
def test_the_methods_called_exist(key: str, kind: Kind) -> None:
    modules = (_vm, _image, _snapshot, _volume, _migrate, _node, _nodes, _operation, _tenants)
    source = "".join(Path(module.__file__ or "").read_text() for module in modules)
    assert f'"{key}"' in source
    assert BY_KEY[key].kind is kind
    assert BY_KEY[key].effect is not Effect.LOCAL  # the collection retries every call


def test_collection_and_project_have_the_same_version() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    galaxy = yaml.safe_load((COLLECTION / "galaxy.yml").read_text())["version"]
    assert Version(project).base_version == galaxy
    assert f"blixard.core/{galaxy}" == _client.USER_AGENT


def test_the_collection_never_imports_the_daemon() -> None:
    sources = list(COLLECTION.rglob("*.py"))
    assert len(sources) > 15
    for source in sources:
        for node in ast.walk(ast.parse(source.read_text())):
            if isinstance(node, ast.Import | ast.ImportFrom):
                assert not re.match(r"(import|from) blixard\b", ast.unparse(node)), source


def test_every_module_has_an_action_plugin_and_a_short_name() -> None:
    modules = {path.stem for path in (COLLECTION / "plugins" / "modules").glob("*.py")}
    actions = {path.stem for path in (COLLECTION / "plugins" / "action").glob("*.py")}
    runtime = yaml.safe_load((COLLECTION / "meta" / "runtime.yml").read_text())
    routes = runtime["plugin_routing"]
    assert modules == actions == set(runtime["action_groups"]["all"])
    short = {name.removeprefix("blixard_"): f"blixard.core.{name}" for name in modules}
    for kind in ("modules", "action"):
        assert {name: route["redirect"] for name, route in routes[kind].items()} == short


@pytest.mark.parametrize("role", sorted(path.name for path in (COLLECTION / "roles").iterdir()))
def test_role_defaults_match_the_argument_specs(role: str) -> None:
    directory = COLLECTION / "roles" / role
    specs = yaml.safe_load((directory / "meta" / "argument_specs.yml").read_text())
    options = [
        option for entry in specs["argument_specs"].values() for option in entry["options"].items()
    ]
    output = {name: option["default"] for name, option in options if "default" in option}
    assert output == yaml.safe_load((directory / "defaults" / "main.yml").read_text())


WITHOUT_A_MODULE = {
    "covered by an Apply method": (
        "CreateVm UpdateVm StopVm DeleteVm PauseVm ResumeVm RestartVm CloneVm RenameVm "
        "CreateVolume ResizeVolume DeleteVolume DeleteVmImage PrefetchVmImage PinVmImage "
        "ReplicateVmImage"
    ),
    "another method returns the same information": (
        "FollowOperation ListVmImageCopies GetNodeDiagnostics"
    ),
    "the cluster role uses the CLI for it": "EnterCluster LeaveCluster",
    "the role recover_site uses the CLI for it": "GetRestorePause DeclareLost",
    "called between daemons, or done automatically": (
        "JoinCluster RenewCertificate AdmitMigration MeasureVm LocateMember VerifyVmImage "
        "ReadState "
        "GetMemberCertificate RenewMemberCertificate CheckVmDisks RenewLease GetHardwareIds "
        "GetPowerProgress "
        "GetLocalUsage ListLocalUsage ProbeMigration GetNodeObservations CheckPoolPath "
        "CheckCephPool GetRecentUsage MeasureLocalDisks"
    ),
    "meant for interactive use": (
        "OpenVmConsole OpenVmDisplay ResetVm StartVmAlone GetTransportStatus "
        "ListAllowedActions ListVmEvents ListBackupJobs BuildUserData ResyncState "
        "ListEnrolments RevokeEnrolment CreateSignInLink ExportPlaybook SendTestNotification"
    ),
}


def test_each_method_has_a_module_or_a_reason_to_have_none() -> None:
    code = "".join(file.read_text() for file in COLLECTION.glob("plugins/*_utils/*.py"))
    methods = {key.partition("/")[2] for key in BY_KEY}
    unused = {name for name in methods if not re.search(rf"\b{name}\b", code)}
    assert unused == set(" ".join(WITHOUT_A_MODULE.values()).split())
