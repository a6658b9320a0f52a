// The dialogs that take, restore, verify and delete backups. The backups screen uses them too.

import { useRef, useState } from "preact/hooks";
import { ApiError } from "../../api/errors.js";
import { useCall } from "../../api/hooks.js";
import { ChangeDialog, Checkbox, Facts, Segmented, SelectField, TextField } from "../../components/index.js";
import { bytes, count, dateTime, mib } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useVm } from "../../store/cluster.js";
import { PoolField } from "../pools/pool-field.js";
import { useHostOptions } from "./dialogs.js";

/** @typedef {{backup: Schema<"VmBackup">, onClose: () => void}} BackupDialogProps */
/** @typedef {{done_bytes?: number, total_bytes?: number, problem?: string}} StreamItem */

const KEEP_OPEN = "Keep this dialog open until the end. Closing it cancels the work.";
const CONTINUES = "If you close this dialog, the work continues as an operation.";

/**
 * Returns the `run` of a dialog whose method streams its progress. The node cancels the work if the stream is closed.
 * @param {Method} method
 * @param {object} request
 * @param {(item: StreamItem) => void} [inspect] Can throw to fail the change.
 * @returns {NonNullable<import("../../components/change/use-change.js").ChangeOptions["run"]>}
 */
function withProgress(method, request, inspect) {
  return ({ send, signal, requestId, report }) => {
    /** @param {StreamItem} item */
    const onItem = (item) => {
      const { done_bytes = 0, total_bytes = 0 } = item;
      report({
        value: done_bytes,
        max: total_bytes,
        text: bytes(done_bytes) + (total_bytes ? ` of ${bytes(total_bytes)}` : ""),
      });
      inspect?.(item);
    };
    report({ text: "Starting" });
    return send(method, request, { signal, requestId, onItem: (item) => onItem(Object(item)) });
  };
}

/**
 * Like `withProgress`, for work that continues without the stream.
 * @param {Method} method
 * @param {object} request
 * @returns {import("../../components/change/use-change.js").ChangeOptions["run"]}
 */
function detached(method, request) {
  return (tools) => {
    // Only an item proves that the work has begun. Ending the stream sooner could cancel the request.
    const stream = new AbortController();
    const run = withProgress(method, { ...request, detach: true }, () => tools.signal.aborted && stream.abort());
    return run({ ...tools, signal: stream.signal });
  };
}

/** @param {{name: string, uuid: string, stores: Schema<"VmBackupStore">[], store: string, onClose: () => void}} props */
export function TakeBackupDialog({ name, uuid, stores, store: initialStore, onClose }) {
  const [store, setStore] = useState(initialStore);
  const [full, setFull] = useState(false);
  const request = { name, store, full };
  const free = stores.find((each) => each.name === store)?.free_bytes ?? 0;
  const blocks = full ? "All blocks are read" : "Only the blocks that changed since the last backup are read";
  return html`
    <${ChangeDialog}
      kind="backup.create"
      uuid=${uuid}
      title="Back up ${name}"
      confirm="Back up"
      method="VmService/BackupVm"
      request=${request}
      run=${detached("VmService/BackupVm", request)}
      summary="${blocks}, and the guest is not interrupted. The store ${store} has ${bytes(free)} free. ${CONTINUES}"
      success="Backed up ${name}"
      onClose=${onClose}
    >
      ${stores.length > 1 && html`<${SelectField} label="Store" name="store" options=${stores.map((each) => each.name)} value=${store} onChange=${setStore} />`}
      <${Checkbox} label="Full backup" name="full" hint="Also verifies the stored data that is reused." value=${full} onChange=${setFull} />
    <//>
  `;
}

/**
 * The backup to use. An empty ID leaves the choice to the cluster, and the time is 0 if it is unknown.
 * @typedef {Pick<Schema<"VmBackup">, "id" | "name" | "store" | "created_at_ms">} BackupChoice
 */

/** @param {number} ms */
function asOf(ms) {
  return ms ? ` as of ${dateTime(ms)}` : "";
}

/** @param {Schema<"RestoreVmProgress">} reply */
function restorePlan({ vm, backup }) {
  if (!vm) return null;
  const { name, vcpus = 0, memory_mib = 0, disk_mib = 0, disks = [] } = vm.spec;
  const facts = [
    ["Backup", backup],
    ["VM", `${name} on ${vm.node}`],
    ["Hardware", `${count(vcpus, "vCPU")}, ${mib(memory_mib)} of memory, ${mib(disk_mib)} root disk`],
    disks.length > 0 && ["Volumes", disks.map(({ volume }) => volume).join(", ")],
  ];
  return html`<${Facts} items=${facts} />`;
}

const IDENTITIES = [
  { value: "", label: "Automatic" },
  { value: "keep_identity", label: "The original UUID and addresses" },
  { value: "new_identity", label: "A copy with its own UUID and addresses" },
];

/** @param {{backup: BackupChoice, initial?: {replace?: boolean, keepVolumes?: boolean, start?: boolean, newName?: string}, onClose: () => void}} props */
export function RestoreDialog({ backup: { id, name, store, created_at_ms }, initial = {}, onClose }) {
  const existing = useVm(name);
  const firstUuid = useRef(existing?.uuid);
  firstUuid.current ??= existing?.uuid;
  const [mode, setMode] = useState(initial.replace ? "replace" : "new");
  const [pool, setPool] = useState("");
  const [newName, setNewName] = useState(initial.newName ?? (existing ? `${name}-restored` : name));
  const [node, setNode] = useState("");
  const [start, setStart] = useState(initial.start ?? false);
  const [live, setLive] = useState(false);
  const [identity, setIdentity] = useState("");
  const [keepVolumes, setKeepVolumes] = useState(initial.keepVolumes ?? false);
  const [discardDisks, setDiscardDisks] = useState(false);
  const [backupLabels, setBackupLabels] = useState(false);
  const [hostIsOff, setHostIsOff] = useState(false);
  const hosts = useHostOptions("Automatic");
  const replace = mode === "replace";
  const lostHost = replace && existing?.state === "unknown" ? existing.node : "";
  const target = replace
    ? {
        replace,
        ...(keepVolumes && { keep_volumes: true }),
        ...(discardDisks && !lostHost && { discard_disks: true }),
        ...(lostHost && hostIsOff && { host_is_off: true, from_node: lostHost, node }),
      }
    : {
        new_name: newName === name ? "" : newName,
        node,
        ...(identity && { [identity]: true }),
      };
  const request = {
    name,
    backup: id,
    store,
    ...target,
    ...(pool && { pool }),
    ...(live && { live }),
    ...(backupLabels && { labels_from_backup: true }),
    power: start || live ? "running" : "stopped",
  };
  const modes = [
    { value: "new", label: "As a new VM" },
    { value: "replace", label: `Over ${name}` },
  ];
  const fate = discardDisks && !lostHost ? "are deleted permanently" : "become an old disk";
  const effect = replace ? `The disks and hardware of ${name} are replaced. Its current disks ${fate}. ` : "";
  return html`
    <${ChangeDialog}
      kind="backup.restore"
      uuid=${replace ? firstUuid.current : undefined}
      title="Restore ${name}${asOf(created_at_ms)}"
      confirm="Restore"
      danger=${replace}
      typeToConfirm=${replace ? name : ""}
      method="VmService/RestoreVm"
      request=${replace || newName ? request : null}
      dryRun
      plan=${restorePlan}
      run=${detached("VmService/RestoreVm", request)}
      summary=${effect + CONTINUES}
      success="${live ? "Began the live restore of" : "Restored"} ${replace ? name : newName}"
      onClose=${onClose}
    >
      ${existing && html`<${Segmented} label="Restore" name="replace" options=${modes} value=${mode} onChange=${setMode} />`}
      <div class="form-row">
        ${!replace && html`<${TextField} label="Name" name="new_name" required value=${newName} onChange=${setNewName} />`}
        ${(!replace || lostHost) && html`<${SelectField} label="Host" name="node" options=${hosts} value=${node} onChange=${setNode} />`}
      </div>
      <${PoolField} name="pool" automatic=${replace ? "Keep the current pools" : "As in the backup"} value=${pool} onChange=${setPool} />
      ${replace && !lostHost && html`<${Checkbox} label="Leave the volumes as they are" name="keep_volumes" value=${keepVolumes} onChange=${setKeepVolumes} />`}
      ${replace && !lostHost && html`<${Checkbox} label="Delete the current disks" name="discard_disks" hint="Otherwise the VM can return to them for seven days." value=${discardDisks} onChange=${setDiscardDisks} />`}
      ${!existing && html`<${SelectField} label="Identity" name="keep_identity" options=${IDENTITIES} hint="By default, a deleted VM of this cluster returns as itself under its own name." value=${identity} onChange=${setIdentity} />`}
      ${
        lostHost &&
        html`
          <${Checkbox}
            label="I have made sure that ${lostHost} is powered off"
            name="host_is_off"
            hint="If the host is still running, the VM runs twice (split brain)."
            value=${hostIsOff}
            onChange=${setHostIsOff}
          />
        `
      }
      <${Checkbox} label="Use the labels of the backup" name="labels_from_backup" hint="Otherwise a copy has no labels, and a replaced VM keeps its own." value=${backupLabels} onChange=${setBackupLabels} />
      <${Checkbox} label="Start the VM at once (live restore)" name="live" hint="The VM depends on the backup store until its disks are copied." value=${live} onChange=${setLive} />
      ${!live && html`<${Checkbox} label="Start the VM afterwards" name="power" value=${start} onChange=${setStart} />`}
    <//>
  `;
}

/** @param {{volumes: string[]}} backup */
export function diskOptions({ volumes }) {
  return [{ value: "", label: "Root disk" }, ...volumes.map((name) => ({ value: name, label: `Volume ${name}` }))];
}

/** @param {Schema<"RestoreVmDiskProgress">} reply */
function restoreDiskPlan({ volume, backup }) {
  if (!volume) return null;
  const facts = [
    ["Backup", backup],
    ["New volume", `${volume.name} on ${volume.node}, ${mib(volume.size_mib)}`],
  ];
  return html`<${Facts} items=${facts} />`;
}

/** @param {{backup: BackupChoice & {volumes: string[]}, initial?: {disk: string, volume: string}, onClose: () => void}} props */
export function RestoreDiskDialog({ backup, initial, onClose }) {
  const { id, name, store, created_at_ms } = backup;
  const [disk, setDisk] = useState(initial?.disk ?? "");
  const [volume, setVolume] = useState(initial?.volume ?? `${name}-restored`);
  const [pool, setPool] = useState("");
  const [node, setNode] = useState("");
  const hosts = useHostOptions("Automatic");
  const request = { name, backup: id, store, node, disk, volume, ...(pool && { pool }) };
  return html`
    <${ChangeDialog}
      kind="backup.restore-disk"
      title="Restore a disk of ${name}${asOf(created_at_ms)}"
      confirm="Restore"
      method="VmService/RestoreVmDisk"
      request=${volume ? request : null}
      dryRun
      plan=${restoreDiskPlan}
      run=${detached("VmService/RestoreVmDisk", request)}
      summary="The disk becomes a new volume, or replaces a lost volume of that name. ${CONTINUES}"
      success="Restored the volume ${volume}"
      onClose=${onClose}
    >
      <${SelectField} label="Disk" name="disk" options=${diskOptions(backup)} value=${disk} onChange=${setDisk} />
      <div class="form-row">
        <${TextField} label="New volume" name="volume" required value=${volume} onChange=${setVolume} />
        <${SelectField} label="Host" name="node" options=${hosts} value=${node} onChange=${setNode} />
      </div>
      <${PoolField} name="pool" value=${pool} onChange=${setPool} />
    <//>
  `;
}

/** @param {StreamItem} item */
function failIfDamaged({ problem }) {
  if (problem) throw new ApiError({ code: "failed_precondition", message: `The backup is damaged: ${problem}` });
}

/** @param {BackupDialogProps} props */
export function VerifyBackupDialog({ backup: { id, name, store, size_bytes, created_at_ms }, onClose }) {
  const request = { name, backups: [id], store };
  return html`
    <${ChangeDialog}
      kind="backup.verify"
      title="Verify the backup of ${name} from ${dateTime(created_at_ms)}"
      confirm="Verify"
      method="VmService/VerifyVmBackups"
      request=${request}
      run=${withProgress("VmService/VerifyVmBackups", request, failIfDamaged)}
      cancellable
      summary="Reads up to ${bytes(size_bytes)} from the store ${store}, and compares the data with its checksums. ${KEEP_OPEN}"
      success="The backup is intact"
      onClose=${onClose}
    />
  `;
}

/** @param {BackupDialogProps} props */
export function DeleteBackupDialog({ backup: { id, name, store, created_at_ms }, onClose }) {
  const [dataLost, setDataLost] = useState(false);
  const [release, setRelease] = useState(false);
  const others = useCall("VmService/ListVmBackups", { name, store }).data?.backups.filter((each) => each.id !== id);
  const remaining =
    others &&
    (others.length > 0
      ? `${name} keeps ${count(others.length, "other backup")} there.`
      : `No other backup of ${name} remains there.`);
  return html`
    <${ChangeDialog}
      kind="backup.delete"
      title="Delete the backup of ${name} from ${dateTime(created_at_ms)}"
      confirm="Delete"
      danger
      method="VmService/DeleteVmBackups"
      request=${{ name, backups: [id], store, ...(dataLost && { data_lost: true }), ...(release && { release }) }}
      summary="The backup is permanently deleted from the store ${store}. ${remaining ?? ""}"
      success=${(/** @type {ReplyOf<"VmService/DeleteVmBackups">} */ reply) =>
        reply.released?.length ? "Released the backup" : `Deleted the backup, which freed ${bytes(reply.freed_bytes)}`}
      onClose=${onClose}
    >
      <${Checkbox} label="Even if it is the best reachable copy of the VM" name="data_lost" value=${dataLost} onChange=${setDataLost} />
      <${Checkbox} label="If object lock protects it, let the lock end and delete it then" name="release" value=${release} onChange=${setRelease} />
    <//>
  `;
}
