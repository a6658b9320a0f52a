// Gives a stopped VM a new root disk from another image.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { ChangeDialog, SelectField } from "../../components/index.js";
import { html } from "../../lib/html.js";

/** @param {{vm: Schema<"VmSummary">, onClose: () => void}} props */
export function RebuildDialog({ vm: { name, image: current }, onClose }) {
  const [image, setImage] = useState("");
  const images = useCall("VmImageService/ListVmImages", {}).data?.images ?? [];
  const others = images.map((other) => `${other.name}:${other.version}`).filter((key) => key !== current);
  return html`<${ChangeDialog} kind="vm.rebuild" title=${`Rebuild ${name}`} confirm="Rebuild" danger dryRun
    method="VmService/RebuildVm" request=${image ? { name, image } : null} typeToConfirm=${name}
    summary="The VM gets a new root disk, and keeps its addresses, volumes and backups. The former root disk becomes an old disk, to which the VM can return."
    success=${`Requested a new root disk for ${name}`} onClose=${onClose}>
    <${SelectField} label="New image" name="image" options=${[{ value: "", label: "Choose an image" }, ...others]}
      value=${image} onChange=${setImage} />
  <//>`;
}
