// The progress and the cancellation of a VM's live restore or live import.

import { Button, Card, ChangeDialog, openDialog, Progress } from "../../components/index.js";
import { bytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";

/** @param {{name: string, uuid: string, kind: string, onClose: () => void}} props */
function CancelDialog({ name, uuid, kind, onClose }) {
  return html`<${ChangeDialog} kind="vm.cancel-copy" uuid=${uuid} title=${`Cancel the live ${kind} of ${name}`} confirm="Discard" dismiss="Keep copying"
    danger dryRun method="VmService/CancelLiveCopy" request=${{ name, discard_writes: true }} typeToConfirm=${name}
    summary="The guest's writes since the start of the copy are lost." success=${`Cancelled the live ${kind} of ${name}`} onClose=${onClose} />`;
}

/** @param {import("./vm.js").TabProps} props */
export function LiveCopyProgress({ vm: { status }, row: { name, uuid }, allows }) {
  if (!status.live_copy || status.state === "deleting") return null;
  const { kind, source, done_bytes, total_bytes, merging } = status.live_copy;
  const copied = total_bytes ? `${bytes(done_bytes)} of ${bytes(total_bytes)}` : "Starting the copy";
  const cancel = html`<${Button} small kind="danger" onClick=${() => openDialog(CancelDialog, { name, uuid, kind })}>Cancel the copy<//>`;
  return html`
    <${Card} title=${`Live ${kind}`} actions=${allows("VmService/CancelLiveCopy") && cancel}
      subtitle="The VM is not protected yet: backups, snapshots, replication and failover wait for the end of the copy.">
      <${Progress} label=${`From ${source}`} value=${done_bytes} max=${total_bytes} text=${merging ? "Merging the guest's writes" : copied} />
    <//>
  `;
}
