// Turns the commands that a problem's remedy quotes into buttons. The table is keyed by command, not by the kind of
// problem, so a button appears exactly when the daemon advises its command, also for a kind that is added later.
import { call } from "../../api/client.js";
import { openDialog } from "../../components/index.js";
import { snapshot } from "../../store/cluster.js";
import { lacksBackup } from "../vms/query.js";

/** @typedef {{label: string, needs: Method, open: () => Promise<void>}} Remedy */

/** A quoted command. The capturing group makes `split` return the commands at the odd positions. */
export const COMMAND = /(?<!\w)'([^']+)'(?!\w)/;
const READ_ONLY =
  /^(?:(?!update |set )[a-z-]+ )*(?:show|list|status|doctor|top|stores|copies|recovery-points|console|support)(?: |$)| --dry-run$/;
/** Advice that applies only if a VM has a backup, up to the end of its sentence. The group is the VM's name. */
const IF_BACKED_UP = /the VM has a backup, .*?'blixard vm backup restore\S* ([\w.-]+).*?(?:\. |$)/g;
/** A placeholder such as NAME is in upper case, and therefore gets no button. */
const NAME = "([a-z0-9][\\w.-]*)";

/**
 * @template T
 * @param {T | null | undefined} resource
 */
function existing(resource) {
  if (!resource) throw new Error("The resource no longer exists, or is not loaded yet.");
  return resource;
}

const vm = (/** @type {string} */ name) => ({ vm: existing(snapshot.value.vms.get(name)) });
const node = (/** @type {string} */ name) => ({ node: existing(snapshot.value.nodes.get(name)) });

/** @param {string} id */
async function oldDisk(id) {
  const { old_disks } = await call("NodeService/ListOldDisks", {});
  return { disk: existing(old_disks.find((disk) => disk.id === id)) };
}

/**
 * @param {string} key the entry's ID or UUID
 * @param {string} node
 */
async function unusedEntry(key, node) {
  const { entries } = await call("UnusedDataService/ListUnusedData", { node });
  return { entry: existing(entries.find(({ id, uuid }) => key === id || key === uuid)) };
}

/**
 * Without an ID, the cluster chooses the backup, as it does for the command.
 * @param {string} name
 */
const backup = (name, id = "", store = "") => ({ backup: { name, id, store, created_at_ms: 0 } });

// The dialogs are loaded on demand, because the overview is the first screen.
const power = () => import("../vm/power-dialogs.js");
const restores = () => import("../vm/backup-dialogs.js");
const hosts = () => import("../hosts/dialogs.js");
const oldDisks = () => import("../hosts/old-disks.js");
const unused = () => import("../hosts/unused-data.js");
const repairs = () => import("./repair-dialogs.js");

/**
 * Each row has a regular expression for a whole command, in which @ stands for a name. `open` gets the captured groups.
 * No advised command has an option such as --host-is-off, which the user must confirm in the dialog.
 * @type {[pattern: string, label: string, needs: Method, open: (...groups: string[]) => Promise<void>][]}
 */
// biome-ignore format: a compact table
const TABLE = [
  ["vm start @", "Start", "VmService/StartVm",
    async (name) => openDialog((await power()).StartDialog, vm(name))],
  ["vm restart @", "Restart", "VmService/RestartVm",
    async (name) => openDialog((await power()).RestartDialog, vm(name))],
  ["vm resume @", "Resume", "VmService/ResumeVm",
    async (name) => openDialog((await power()).ResumeDialog, vm(name))],
  ["vm stop @", "Stop", "VmService/StopVm",
    async (name) => openDialog((await power()).StopDialog, vm(name))],
  ["vm migrate @(?: --to @)?", "Migrate", "VmService/MigrateVm",
    async (name, to) => openDialog((await import("../vm/dialogs.js")).MigrateDialog, { ...vm(name), to })],
  ["vm recover @", "Fail over", "VmService/RecoverVm",
    async (name) => openDialog((await import("../vm/dialogs.js")).FailoverDialog, vm(name))],
  ["vm recover @ --old-disk @", "Return to old disk", "VmService/RecoverVm",
    async (_, id) => openDialog((await oldDisks()).ReturnDialog, await oldDisk(id))],
  ["vm old-disk delete @", "Delete old disk", "NodeService/DeleteOldDisk",
    async (id) => openDialog((await oldDisks()).DeleteOldDiskDialog, await oldDisk(id))],
  ["vm backup restore @ --replace( --keep-volumes)?( --start)?", "Restore", "VmService/RestoreVm",
    async (name, keep, start) => openDialog((await restores()).RestoreDialog,
      { ...backup(name), initial: { replace: true, keepVolumes: Boolean(keep), start: Boolean(start) } })],
  ["vm backup restore @(?: @ --store @)? --name @", "Restore a copy", "VmService/RestoreVm",
    async (name, id, store, newName) => openDialog((await restores()).RestoreDialog,
      { ...backup(name, id, store), initial: { newName } })],
  ["vm backup restore-disk @ --disk @ --to @", "Restore $2", "VmService/RestoreVmDisk",
    async (name, disk, volume) => openDialog((await restores()).RestoreDiskDialog,
      { backup: { ...backup(name).backup, volumes: [disk] }, initial: { disk, volume } })],
  ["vm backup restore-firmware @", "Restore firmware state", "VmService/RestoreVmDisk",
    async (name) => openDialog((await import("../vm/lost-disks.js")).RestoreFirmwareDialog, vm(name))],
  ["vm backup drill @ --store @", "Drill", "VmService/DrillVmBackup",
    async (name, store) => openDialog((await import("../backups/drills.js")).DrillDialog, backup(name, "", store))],
  ["vm backup schedule set @ --pause", "Pause schedule", "BackupScheduleService/SetBackupSchedule",
    async (name) => openDialog((await import("../backups/schedule-dialogs.js")).PauseDialog,
      { schedule: existing((await call("BackupScheduleService/GetBackupSchedule", { name })).schedule) })],
  ["vm backup offsite run @", "Run", "OffsiteCopyService/StartOffsiteCopy",
    async (name) => openDialog((await import("../backups/offsite-dialogs.js")).RunDialog,
      { copy: existing((await call("OffsiteCopyService/ListOffsiteCopies", {})).copies.find(({ spec }) => spec.name === name)) })],
  ["volume delete @(?: --no-wait)?", "Delete volume", "VolumeService/ApplyVolume",
    async (name) => openDialog((await import("../volumes/volumes.js")).DeleteDialog,
      { volume: existing(snapshot.value.volumes.get(name)) })],
  ["unused adopt @ --node @(?: --name @)?", "Adopt", "UnusedDataService/AdoptUnusedData",
    async (id, node, newName) => openDialog((await unused()).AdoptDialog, { ...(await unusedEntry(id, node)), newName })],
  ["unused delete @ --node @ --to-trash", "Move to trash", "UnusedDataService/DeleteUnusedData",
    async (id, node) => openDialog((await unused()).DeleteDialog, { ...(await unusedEntry(id, node)), toTrash: true })],
  ["unused list --node @", "Unused data", "UnusedDataService/ListUnusedData",
    async (node) => openDialog((await unused()).UnusedDataDialog, { node })],
  ["pool accept-empty @(?: --node @)?", "Accept the empty storage", "PoolService/AcceptEmptyPool",
    async (name, node) => openDialog((await import("../pools/dialogs.js")).AcceptEmptyDialog, { name, node })],
  ["network update @((?: --node \\S+)+)", "Limit to working hosts", "NetworkService/SetNetwork",
    async (name, flags) => openDialog((await import("../networks/dialogs.js")).NetworkDialog,
      { base: existing((await call("NetworkService/GetNetwork", { name })).network), nodes: flags.split(" --node ").slice(1) })],
  ["node uncordon @", "Uncordon", "NodeService/UncordonNode",
    async (name) => openDialog((await hosts()).UncordonDialog, node(name))],
  ["node return @ --all --uncordon", "Return VMs", "NodeService/ReturnVms",
    async (name) => openDialog((await hosts()).ReturnDialog, node(name))],
  ["node lock release (\\S+)", "Release lock", "ClusterService/ReleaseMaintenanceLock",
    async (owner) => openDialog((await import("../hosts/lock.js")).ReleaseLockDialog, { owner })],
  ["node drain @", "Drain", "NodeService/DrainNode",
    async (name) => openDialog((await hosts()).DrainDialog, node(name))],
  ["cluster ha arm", "Arm", "ClusterService/SetHaArmed",
    async () => openDialog((await import("../ha/ha.js")).ArmDialog, {})],
  ["cluster ha end-wait", "End the wait", "ClusterService/EndFailoverWait",
    async () => openDialog((await import("../ha/waiting.js")).EndWaitDialog, {})],
  ["cluster recovery resume", "Resume", "ClusterService/SetRestorePause",
    async () => openDialog((await repairs()).ResumeDialog, {})],
  ["cluster platform --raise", "Update baseline", "ClusterService/RaisePlatform",
    async () => openDialog((await repairs()).BaselineDialog, {})],
  ["cluster resync @ --from @", "Resync", "MemberService/ResyncState",
    async (name, source) => openDialog((await repairs()).ResyncDialog, { name, source })],
  ["cert renew @", "Renew", "MemberService/RenewMemberCertificate",
    async (name) => openDialog((await repairs()).RenewDialog, { name })],
  ["vm backup prune --store @ --node @", "Free unused space", "VmService/DeleteVmBackups",
    async (store, node) => openDialog((await repairs()).PruneStoreDialog, { store, node })],
  ["token revoke @", "Revoke", "TokenService/RevokeToken",
    async (id) => openDialog((await import("../access/tokens.js")).RevokeDialog,
      { token: existing((await call("TokenService/ListTokens", {})).tokens.find((token) => token.id === id)) })],
  ["node bmc check @", "Check", "NodeService/CheckNodeBmc",
    async (name) => (await repairs()).checkBmc(name)],
  ["notification test @ --node @", "Send a test", "NotificationService/SendTestNotification",
    async (name, sender) => (await import("../notifications/notifications.js")).sendTest(name, sender)],
];

/**
 * @param {string} command
 * @returns {Remedy | undefined}
 */
function remedyFor(command) {
  for (const [pattern, label, needs, open] of TABLE) {
    const expression = new RegExp(`^${pattern.replaceAll("@", NAME)}$`);
    const match = expression.exec(command);
    if (match) return { label: command.replace(expression, label), needs, open: () => open(...match.slice(1)) };
  }
}

/**
 * Returns the buttons for the changes that a remedy advises, in order. If one of the changes has no button, there are
 * no buttons at all, because skipping a step of a remedy can lose data.
 * @param {string} text
 */
export function remediesOf(text) {
  const applicable = text.replace(IF_BACKED_UP, (advice, name) =>
    lacksBackup(snapshot.value.vms.get(name)) ? "" : advice,
  );
  const commands = applicable.split(COMMAND).filter((part, position) => position % 2 && part.startsWith("blixard "));
  // Quoted commands are consecutive steps, so an old disk's remedy words this alternative differently.
  const oldDiskId = /instead, recover the VM with --old-disk (\w+)/.exec(text)?.[1];
  if (oldDiskId) commands.unshift(`blixard vm recover vm --old-disk ${oldDiskId}`);
  const remedies = [];
  for (const command of new Set(commands.map((quoted) => quoted.slice("blixard ".length)))) {
    const remedy = remedyFor(command);
    if (remedy) remedies.push(remedy);
    else if (!READ_ONLY.test(command)) return [];
  }
  return remedies;
}
