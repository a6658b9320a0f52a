// Adopts the disks in a shared pool that belong to no VM or volume.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { ChangeDialog, Checkbox, Loaded, SelectField, TextField } from "../../components/index.js";
import { mib } from "../../lib/format.js";
import { html } from "../../lib/html.js";

export const ADOPT = "PoolService/AdoptDisk";

/** @param {Schema<"OrphanedDisk">} disk */
function diskOption({ uuid, is_volume, size_mib, in_use, recorded_as, error }) {
  const notes = [error || mib(size_mib), in_use && "in use", recorded_as && `a copy of ${recorded_as}`];
  return { value: uuid, label: `${is_volume ? "Volume" : "Root disk"} ${uuid} (${notes.filter(Boolean).join(", ")})` };
}

/** @param {{pool: string, initial?: {uuid?: string, name?: string}, onClose: () => void}} props */
export function AdoptDialog({ pool, initial = {}, onClose }) {
  const result = useCall("PoolService/ListOrphanedDisks", { name: pool });
  const [uuid, setUuid] = useState(initial.uuid ?? "");
  const [name, setName] = useState(initial.name ?? "");
  const [uefi, setUefi] = useState(false);
  const [secureBoot, setSecureBoot] = useState(false);
  const [tpm, setTpm] = useState(false);
  const disks = result.data?.disks ?? [];
  const disk = disks.find((listed) => listed.uuid === uuid) ?? (initial.uuid ? undefined : disks[0]);
  const isNewVm = disk && !disk.is_volume && !disk.recorded_as;
  const spec = { name, ...(isNewVm && { tpm, ...(uefi && { firmware: "uefi", secure_boot: secureBoot }) }) };
  const fields = () =>
    disk
      ? html`
        <${SelectField} label="Disk" name="uuid" options=${disks.map(diskOption)} value=${disk.uuid} onChange=${setUuid} />
        <${TextField} label="Name" name="spec.name" required value=${name} onChange=${setName} />
        ${isNewVm && html`<${Checkbox} label="The guest boots with UEFI" name="spec.firmware" value=${uefi} onChange=${setUefi} />`}
        ${isNewVm && uefi && html`<${Checkbox} label="Secure boot" name="spec.secure_boot" value=${secureBoot} onChange=${setSecureBoot} />`}
        ${isNewVm && html`<${Checkbox} label="TPM" name="spec.tpm" value=${tpm} onChange=${setTpm} />`}`
      : html`<p>No orphaned disks were found.</p>`;
  return html`<${ChangeDialog} kind="pool.adopt" title=${`Adopt an orphaned disk of ${pool}`} confirm="Adopt" dryRun
    method=${ADOPT} request=${disk && name ? { pool, uuid: disk.uuid, spec } : null} success=${`Adopted ${name}`}
    summary="A root disk becomes a stopped VM, whose settings you can then edit. No data is copied." onClose=${onClose}>
    <${Loaded} result=${result}>${fields}<//>
    ${result.data?.warnings.map((warning) => html`<p class="muted">Note: ${warning}.</p>`)}
  <//>`;
}
