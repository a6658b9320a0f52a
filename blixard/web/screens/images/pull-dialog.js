// The dialog that pulls an image from the image catalogue.

import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { Button, ChangeDialog, openDialog, SelectField } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useImages } from "../../store/cluster.js";
import { useIdentity } from "../../store/session.js";
import { runFetch } from "./dialogs.js";
import { referenceOf } from "./reference.js";

/** Hidden if the catalogue is empty, and from tenants, which cannot add shared images. */
export function PullButton() {
  const entries = useCall("VmImageService/ListImageCatalog", {}).data?.entries ?? [];
  if (useIdentity().tenants.length > 0 || entries.length === 0) return null;
  return html`<${Button} icon="download" needs="VmImageService/FetchVmImage"
    onClick=${() => openDialog(PullDialog, { entries })}>Pull from catalogue<//>`;
}

/** @param {{entries: Schema<"CatalogEntry">[], onClose: () => void}} props */
function PullDialog({ entries, onClose }) {
  const references = entries.map(referenceOf);
  const [reference, setReference] = useState(references[0] ?? "");
  // The request must not turn into a refresh when its own image appears.
  const [existing] = useState([...useImages().values()].map(referenceOf));
  const refresh = existing.includes(reference);
  const entry = entries[references.indexOf(reference)];
  const request = entry ? { name: entry.name, version: entry.version, from_catalog: true, refresh } : null;
  const effect = refresh
    ? `${reference} exists and stays unchanged. If the vendor has a new file, the host will store it as a dated version.`
    : `The host will download ${reference} for all tenants.`;
  return html`<${ChangeDialog} kind="image.pull" title="Pull an image from the catalogue" confirm=${refresh ? "Refresh" : "Pull"}
    method="VmImageService/FetchVmImage" request=${request} run=${runFetch(request)} cancellable
    summary=${`${effect} Keep this dialog open until the download ends.`}
    success=${`The cluster has the vendor's current file for ${reference}`} onClose=${onClose}>
    <${SelectField} label="Image" name="name" options=${references} value=${reference} onChange=${setReference}
      hint=${entry && `From ${new URL(entry.url).host}`} />
  <//>`;
}
