// Replaces a lost disk of a VM with a blank disk.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { ChangeDialog, SelectField } from "../../components/index.js";
import { html } from "../../lib/html.js";

/** @param {{vm: Schema<"VmSummary">, onClose: () => void}} props */
export function RecreateDiskDialog({ vm: { name }, onClose }) {
  const status = useCall("VmService/GetVmStatus", { name }).data?.vm?.status;
  const [chosen, setChosen] = useState("");
  const lost = [...(status?.root_disk_lost ? [""] : []), ...(status?.lost_volumes ?? [])];
  const volume = lost.includes(chosen) ? chosen : lost[0];
  const options = lost.map((value) => ({ value, label: value ? `Volume ${value}` : "Root disk" }));
  return html`<${ChangeDialog} kind="vm.recreate-disk" title=${`Give ${name} a blank disk`} confirm="Recreate" danger dryRun
    method="VmService/RecreateVmDisk" request=${lost.length ? { name, volume } : null} typeToConfirm=${name}
    summary="The lost data does not come back. Scheduled backups resume, and in time displace the backups of the lost disk."
    success=${`Requested a blank disk for ${name}`} onClose=${onClose}>
    <${SelectField} label="Lost disk" name="volume" options=${options} value=${volume} onChange=${setChosen} />
  <//>`;
}
