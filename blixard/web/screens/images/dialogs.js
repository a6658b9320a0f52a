// The dialogs that add, distribute and delete images.

import { useState } from "preact/hooks";
import { stream, upload } from "../../api/client.js";
import { ChangeDialog, Checkbox, Field, NumberField, openDialog, TextField } from "../../components/index.js";
import { changedFields } from "../../lib/diff.js";
import { bytes, count, words } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useNodes } from "../../store/cluster.js";
import { TenantField } from "../access/tenant-field.js";
import { suggestReference } from "./file-name.js";
import { referenceOf } from "./reference.js";

/** @typedef {{image: Schema<"Image">, onClose: () => void, onDone?: () => void}} ImageDialogProps */
/** @typedef {{signal: AbortSignal, report: (progress: {value: number, max: number, text: string}) => void}} RunContext */

/**
 * @param {Schema<"Image">} image
 * @param {() => void} [onDeleted]
 */
export function imageActions(image, onDeleted) {
  return [
    {
      label: "Replicas and pins",
      icon: "replica",
      needs: "VmImageService/PinVmImage",
      onSelect: () => openDialog(PlacementDialog, { image }),
    },
    {
      label: "Delete",
      icon: "delete",
      needs: "VmImageService/DeleteVmImage",
      danger: true,
      onSelect: () => openDialog(DeleteDialog, { image, onDone: onDeleted }),
    },
  ];
}

/**
 * The inputs that an upload and a fetch have in common. `record` is null until they are complete.
 * @param {string} [fileName] provides the name and the version until the user types them
 */
function useImageRecord(fileName = "") {
  const suggested = suggestReference(fileName);
  const [name = suggested.name, setName] = useState(/** @type {string | undefined} */ (undefined));
  const [version = suggested.version, setVersion] = useState(/** @type {string | undefined} */ (undefined));
  const [tenant, setTenant] = useState("");
  const fields = html`<div class="form-row">
      <${TextField} label="Name" name="name" placeholder="debian" required value=${name} onChange=${setName} />
      <${TextField} label="Version" name="version" placeholder="13" required value=${version} onChange=${setVersion} />
    </div>
    <${TenantField} value=${tenant} onChange=${setTenant} hint="All tenants can use the images of the tenant shared." />`;
  return { fields, record: name && version ? { name, version, tenant } : null };
}

/** @param {{onClose: () => void}} props */
export function UploadDialog({ onClose }) {
  const [file, setFile] = useState(/** @type {File | undefined} */ (undefined));
  const { fields, record } = useImageRecord(file?.name);
  const request = file && record ? { ...record, size_bytes: file.size } : null;

  /** @param {RunContext} context */
  const run = async ({ signal, report }) => {
    if (!request || !file) return undefined;
    /** @type {(sent: number, total: number) => void} */
    const onProgress = (sent, total) => {
      const text = sent < total ? `${bytes(sent)} of ${bytes(total)} sent` : "Checking and converting the image";
      report({ value: sent, max: total, text });
    };
    return upload("VmImageService/UploadVmImage", request, file, { signal, onProgress });
  };
  /** @param {Event & {currentTarget: HTMLInputElement}} event */
  const choose = (event) => setFile(event.currentTarget.files?.[0]);
  const summary =
    request &&
    `${bytes(request.size_bytes)} will be uploaded and stored as ${referenceOf(request)}. Keep this dialog open until the upload ends.`;
  return html`<${ChangeDialog} kind="image.upload" title="Upload an image" confirm="Upload"
    method="VmImageService/UploadVmImage" request=${request} context=${{ file: file?.name }} summary=${summary} run=${run} cancellable
    success=${request && `Uploaded ${referenceOf(request)}`} onClose=${onClose}>
    <${Field} label="File" name="size_bytes" required hint="A qcow2, raw, VMDK, VHDX or ISO file, which may be compressed.">
      ${(/** @type {object} */ props) => html`<input ...${props} type="file" onChange=${choose} />`}
    <//>
    ${fields}
  <//>`;
}

/**
 * @param {RequestOf<"VmImageService/FetchVmImage"> | null} request
 * @returns {(context: RunContext) => Promise<unknown>}
 */
export function runFetch(request) {
  return async ({ signal, report }) => {
    if (!request) return undefined;
    let last;
    for await (last of stream("VmImageService/FetchVmImage", request, { signal })) {
      const text = `${words(last.step || "downloading")}: ${bytes(last.done_bytes)}`;
      report({ value: last.done_bytes, max: last.total_bytes, text });
    }
    return last;
  };
}

/** @param {{onClose: () => void}} props */
export function FetchDialog({ onClose }) {
  const [url, setUrl] = useState("");
  const [checksum, setChecksum] = useState("");
  const { fields, record } = useImageRecord(URL.canParse(url) ? new URL(url).pathname.split("/").at(-1) : "");
  const request = url && record ? { ...record, url, checksum } : null;
  const run = runFetch(request);
  const summary =
    request &&
    `The host will download the file and store it as ${referenceOf(request)}. Keep this dialog open until the download ends.`;
  return html`<${ChangeDialog} kind="image.fetch" title="Fetch an image from a URL" confirm="Fetch"
    method="VmImageService/FetchVmImage" request=${request} summary=${summary} run=${run} cancellable
    success=${request && `Fetched ${referenceOf(request)}`} onClose=${onClose}>
    <${TextField} label="URL" name="url" type="url" required value=${url} onChange=${setUrl} hint="An https, http or sftp URL." />
    <${TextField} label="Checksum" name="checksum" mono value=${checksum} onChange=${setChecksum}
      hint="The file's SHA-256 or SHA-512, or the https URL of a checksum list. Required for an http URL." />
    ${fields}
  <//>`;
}

/** @param {ImageDialogProps} props */
export function PlacementDialog({ image, onClose }) {
  const [replicas, setReplicas] = useState(image.placing.replicas);
  const [pins, setPins] = useState(image.placing.pins);
  // A pin can also select hosts by label. Such pins stay in the list, so that saving does not remove them unseen.
  const selectors = [...new Set(["*", ...useNodes().keys(), ...image.placing.pins])];
  const placing = { replicas: replicas || 0, pins };
  const placing_mask = changedFields(image.placing, { ...image.placing, ...placing });
  const { name, version, sha256 } = image;
  const request = placing_mask.length ? { name, version, sha256, placing, placing_mask } : null;
  /** @param {string} selector */
  const checkbox = (selector) => {
    /** @param {boolean} pinned */
    const toggle = (pinned) =>
      setPins(selectors.filter((other) => (other === selector ? pinned : pins.includes(other))));
    return html`<${Checkbox} label=${selector === "*" ? "All hosts" : selector} name=${`pin-${selector}`}
      value=${pins.includes(selector)} onChange=${toggle} />`;
  };
  return html`<${ChangeDialog} kind="image.placement" title=${`Replicas of ${referenceOf(image)}`} confirm="Save" dryRun
    method="VmImageService/ApplyVmImage" request=${request} context=${{ placing: image.placing }}
    base=${{ spec: image.placing, revision: image.revision }}
    success=${`Changed the replicas of ${referenceOf(image)}`} onClose=${onClose}>
    <${NumberField} label="Minimum number of replicas" name="placing.replicas" min=${0} value=${replicas}
      onChange=${setReplicas} hint="0 uses the cluster's default." />
    <fieldset class="field">
      <legend class="field-label">Always keep the image on</legend>
      <div class="row">${selectors.map(checkbox)}</div>
    </fieldset>
  <//>`;
}

/** @param {ImageDialogProps} props */
function DeleteDialog({ image, onClose, onDone }) {
  const reference = referenceOf(image);
  return html`<${ChangeDialog} kind="image.delete" title=${`Delete ${reference}`} confirm="Delete" danger dryRun
    method="VmImageService/ApplyVmImage" request=${{ name: image.name, version: image.version, absent: true }}
    success=${`Deleted ${reference}`} onDone=${onDone} onClose=${onClose}>
    <p>The image will be removed from ${count(image.holders.length, "host")}.</p>
  <//>`;
}

/** @param {ImageDialogProps & {node: string}} props */
export function DropReplicaDialog({ image, node, onClose }) {
  const reference = referenceOf(image);
  return html`<${ChangeDialog} kind="image.drop-replica" title=${`Remove ${reference} from ${node}`} confirm="Remove" danger
    method="VmImageService/DropVmImageCopy" request=${{ name: image.name, version: image.version, node }}
    summary=${`${node} will delete its replica, and fetch the image again when a VM needs it. The other hosts keep theirs.`}
    success=${`Removed ${reference} from ${node}`} onClose=${onClose} />`;
}
