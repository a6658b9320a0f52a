// Gives a VM a new root disk from another image.
import { useState } from "preact/hooks";
import { call } from "../../api/client.js";
import { useCall } from "../../api/hooks.js";
import { href } from "../../app/router.js";
import { ChangeDialog, SelectField } from "../../components/index.js";
import { html } from "../../lib/html.js";

/** @import { ChangeOptions } from "../../components/change/use-change.js" */

const STOP_WAIT_SECONDS = 600;

/**
 * Stops the guest, rebuilds the VM and starts the guest again, as the CLI does. Closing the dialog does not abort
 * these steps, because that would leave the VM stopped.
 * @param {{name: string, image: string}} request
 * @returns {NonNullable<ChangeOptions["run"]>}
 */
function rebuildRunning(request) {
  const { name } = request;
  return async ({ send, report }) => {
    report({ text: `Shutting ${name} down` });
    await send("VmService/StopVm", { name });
    try {
      await call("VmService/WaitVm", { name, conditions: ["stopped"], timeout_seconds: STOP_WAIT_SECONDS });
      return await send("VmService/RebuildVm", request);
    } finally {
      // After a refusal, the guest runs again from the disk that it had.
      await send("VmService/StartVm", { name });
    }
  };
}

/** @param {{vm: Schema<"VmSummary">, onClose: () => void}} props */
export function RebuildDialog({ vm: { name, uuid, state, image: current }, onClose }) {
  const [image, setImage] = useState("");
  const images = useCall("VmImageService/ListVmImages", {}).data?.images ?? [];
  const disks = images.filter(({ is_iso }) => !is_iso);
  const others = disks.map((other) => `${other.name}:${other.version}`).filter((key) => key !== current);
  const request = image ? { name, image } : null;
  const restarts = !["stopped", "stopping", "failed"].includes(state);
  return html`<${ChangeDialog} kind="vm.rebuild" uuid=${uuid} title=${`Rebuild ${name}`} confirm="Rebuild" danger dryRun
    method="VmService/RebuildVm" request=${request} run=${request && restarts ? rebuildRunning(request) : undefined} typeToConfirm=${name}
    summary="The VM gets a new root disk, and keeps its addresses, volumes and backups. The former root disk becomes an old disk, to which the VM can return from its recovery points."
    success=${`Requested a new root disk for ${name}`} onClose=${onClose}>
    <${SelectField} label="New image" name="image" options=${[{ value: "", label: "Choose an image" }, ...others]}
      value=${image} onChange=${setImage} />
    ${restarts && html`<p>The guest is shut down and started again. Keep this browser tab open until then.</p>`}
    <p class="muted">
      The new system gets the VM's stored SSH keys and user-data. To replace them, <a href=${href("edit-vm", name)} onClick=${onClose}>edit the VM</a> first.
    </p>
  <//>`;
}
