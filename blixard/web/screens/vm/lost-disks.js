// Replaces a lost disk of a VM with a blank disk, and restores or recreates its lost firmware state.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { ChangeDialog, SelectField, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";

/** @param {{vm: Schema<"VmSummary">, onClose: () => void}} props */
export function RecreateDiskDialog({ vm: { name, uuid }, onClose }) {
  const status = useCall("VmService/GetVmStatus", { name }).data?.vm?.status;
  const [chosen, setChosen] = useState("");
  const lost = [...(status?.root_disk_lost ? [""] : []), ...(status?.lost_volumes ?? [])];
  const volume = lost.includes(chosen) ? chosen : lost[0];
  const options = lost.map((value) => ({ value, label: value ? `Volume ${value}` : "Root disk" }));
  return html`<${ChangeDialog} kind="vm.recreate-disk" uuid=${uuid} title=${`Give ${name} a blank disk`} confirm="Recreate" danger dryRun
    method="VmService/RecreateVmDisk" request=${lost.length ? { name, volume } : null} typeToConfirm=${name}
    summary="The lost data does not come back. Scheduled backups resume, and in time displace the backups of the lost disk."
    success=${`Requested a blank disk for ${name}`} onClose=${onClose}>
    <${SelectField} label="Lost disk" name="volume" options=${options} value=${volume} onChange=${setChosen} />
  <//>`;
}

/** @param {{vm: Schema<"VmSummary">, onClose: () => void}} props */
export function KeepDisksDialog({ vm: { name, uuid }, onClose }) {
  return html`<${ChangeDialog} kind="vm.keep-disks" uuid=${uuid} title=${`Keep the older disks of ${name}`} confirm="Keep" danger dryRun
    method="VmService/RecoverVm" request=${{ name, keep_disks: true }} typeToConfirm=${name}
    summary="The VM continues without the newer data. The newer replicas become old disks, and new backups rank above the existing backups."
    success=${`${name} keeps its older disks`} onClose=${onClose} />`;
}

/** @param {{vm: Schema<"VmSummary">, onClose: () => void}} props */
export function RecreateFirmwareDialog({ vm: { name, uuid }, onClose }) {
  return html`<${ChangeDialog} kind="vm.recreate-firmware" uuid=${uuid} title=${`Give ${name} a blank firmware state`} confirm="Recreate" danger dryRun
    method="VmService/RecreateVmDisk" request=${{ name, firmware_state: true }} typeToConfirm=${name}
    summary="The lost keys and boot entries do not come back, so an encrypted guest asks for its recovery key. The disks are not changed."
    success=${`Requested a blank firmware state for ${name}`} onClose=${onClose} />`;
}

/** @param {{vm: Schema<"VmSummary">, onClose: () => void}} props */
export function RestoreFirmwareDialog({ vm: { name, uuid }, onClose }) {
  const [backup, setBackup] = useState("");
  const [store, setStore] = useState("");
  return html`<${ChangeDialog} kind="backup.restore-firmware" uuid=${uuid} title=${`Restore the firmware state of ${name}`} confirm="Restore" dryRun
    method="VmService/RestoreVmDisk" request=${{ name, backup, store, firmware_state: true }}
    summary="Only the lost TPM state or UEFI variables are replaced. The disks are not changed."
    success=${`Restored the firmware state of ${name}`} onClose=${onClose}>
    <${TextField} label="Backup ID" name="backup" placeholder="The newest good backup" value=${backup} onChange=${setBackup} />
    <${TextField} label="Backup store" name="store" placeholder="Automatic" value=${store} onChange=${setStore} />
  <//>`;
}
