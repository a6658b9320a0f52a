// The actions on one VM, for the VM's page and for the row menu of the VM list.

import { href } from "../../app/router.js";
import { openDialog } from "../../components/index.js";
import { snapshot } from "../../store/cluster.js";
import { lacksBackup } from "../vms/query.js";
import { CloneDialog, DeleteDialog, FailoverDialog, MigrateDialog, RenameDialog } from "./dialogs.js";
import { KeepDisksDialog, RecreateDiskDialog, RecreateFirmwareDialog, RestoreFirmwareDialog } from "./lost-disks.js";
import { PauseDialog, RestartDialog, ResumeDialog, StartDialog, StopDialog } from "./power-dialogs.js";
import { RebuildDialog } from "./rebuild.js";

/** @import { MenuAction } from "../../components/menu.js" */
/** @typedef {Schema<"VmSummary">} VmRow */

/** @param {VmRow} vm */
export function isOff({ state }) {
  return state === "stopped" || state === "failed";
}

/**
 * The cluster refuses a failover while the VM's host is reachable and can run the VM.
 * @param {VmRow} vm
 */
function canFailOver(vm) {
  // A failover also finishes a deletion that waits for an unreachable host.
  const isHostLost = vm.state === "unknown" || Boolean(snapshot.value.nodes.get(vm.node)?.silent_since_ms);
  if ((vm.on_shared_pool && isHostLost) || vm.ha?.state === "waiting") return true;
  return Boolean(vm.replication) && (vm.state === "unknown" || vm.state === "failed" || Boolean(vm.disk_damage));
}

/**
 * Returns the actions that suit the VM's state, by name.
 * @param {VmRow} vm
 */
export function actionsOf(vm) {
  const off = isOff(vm);
  const { name, state } = vm;
  /** @type {(label: string, icon: string, needs: Method, dialog: typeof StartDialog, danger?: boolean) => MenuAction} */
  const opens = (label, icon, needs, dialog, danger) => ({
    ...{ label, icon, needs, danger },
    disabled: state === "deleting" && dialog !== FailoverDialog && "The VM is being deleted",
    onSelect: () => openDialog(dialog, { vm }),
  });
  /** @type {(label: string, icon: string, needs: Method, target: string) => MenuAction} */
  const links = (label, icon, needs, target) => ({ label, icon, needs, href: target });
  return {
    start: off && opens("Start", "start", "VmService/StartVm", StartDialog),
    resume: state === "paused" && opens("Resume", "start", "VmService/ResumeVm", ResumeDialog),
    stop: state !== "stopped" && opens("Stop", "stop", "VmService/StopVm", StopDialog),
    restart: !off && opens("Restart", "restart", "VmService/RestartVm", RestartDialog),
    pause: state === "running" && opens("Pause", "pause", "VmService/PauseVm", PauseDialog),
    console: links("Console", "console", "VmService/ReadVmConsole", href("vms", name, "console")),
    edit: links("Edit", "edit", "VmService/UpdateVm", href("edit-vm", name)),
    migrate: opens("Migrate", "migrate", "VmService/MigrateVm", MigrateDialog),
    failover: canFailOver(vm) && opens("Fail over", "replica", "VmService/RecoverVm", FailoverDialog),
    restore:
      !lacksBackup(vm) && links("Restore a backup", "restore", "VmService/RestoreVm", href("vms", name, "backups")),
    recreate: opens("Recreate disk", "volume", "VmService/RecreateVmDisk", RecreateDiskDialog, true),
    keepDisks: opens("Keep the older disks", "volume", "VmService/RecoverVm", KeepDisksDialog, true),
    restoreFirmware:
      !lacksBackup(vm) && opens("Restore firmware state", "restore", "VmService/RestoreVmDisk", RestoreFirmwareDialog),
    recreateFirmware: opens(
      "Recreate firmware state",
      "volume",
      "VmService/RecreateVmDisk",
      RecreateFirmwareDialog,
      true,
    ),
    rebuild: opens("Rebuild", "restore", "VmService/RebuildVm", RebuildDialog, true),
    clone: opens("Clone", "copy", "VmService/CloneVm", CloneDialog),
    rename: opens("Rename", "label", "VmService/RenameVm", RenameDialog),
    delete: opens("Delete", "delete", "VmService/DeleteVm", DeleteDialog, true),
  };
}

/**
 * Returns the items of a VM's menu.
 * @param {VmRow} vm
 * @returns {import("../../components/menu.js").MenuItem[]}
 */
export function vmActions(vm) {
  const actions = actionsOf(vm);
  return [
    ...[actions.start, actions.resume, actions.stop, actions.restart, actions.pause],
    "separator",
    ...[actions.console, actions.edit, actions.migrate, actions.failover, actions.clone, actions.rename],
    "separator",
    actions.rebuild,
    actions.delete,
  ];
}
