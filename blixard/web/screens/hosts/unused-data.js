// One list of all data on a host and in its pools that no VM uses.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import {
  Button,
  ChangeDialog,
  Checkbox,
  Dialog,
  Loaded,
  openDialog,
  Table,
  TextField,
  Time,
} from "../../components/index.js";
import { bytes, words } from "../../lib/format.js";
import { html } from "../../lib/html.js";

export const LIST_UNUSED = "UnusedDataService/ListUnusedData";
const ADOPT = "UnusedDataService/AdoptUnusedData";
const DELETE = "UnusedDataService/DeleteUnusedData";

/** @typedef {Schema<"UnusedData">} Entry */

const nameOf = (/** @type {Entry} */ entry) => entry.name || entry.id;

/** The return to an old disk has its button on the host's screen, so the list shows its command. */
function details(/** @type {Entry} */ entry) {
  const command = entry.kind === "old_disk" && entry.restore_command;
  return html`<p>${entry.origin}</p>${entry.note && html`<p class="muted">${entry.note}</p>`}
    ${entry.expires_at_ms > 0 && html`<p class="muted">Expires <${Time} ms=${entry.expires_at_ms} /></p>`}
    ${command && html`<p class="mono small">${command}</p>`}`;
}

/** @param {{node: string, onClose: () => void}} props */
export function UnusedDataDialog({ node, onClose }) {
  const result = useCall(LIST_UNUSED, { node });
  const open = (/** @type {typeof AdoptDialog | typeof DeleteDialog} */ dialog, /** @type {Entry} */ entry) => () => {
    onClose();
    openDialog(dialog, { entry });
  };
  /** @type {Column<Entry>[]} */
  const columns = [
    { id: "name", label: "Name", sort: nameOf, cell: nameOf },
    { id: "kind", label: "Kind", cell: (entry) => words(entry.kind) },
    { id: "origin", label: "Origin", wide: true, cell: details },
    { id: "size", label: "Size", align: "end", cell: (entry) => bytes(entry.size_bytes) },
    {
      id: "actions",
      label: "Actions",
      hideLabel: true,
      align: "end",
      cell: (entry) =>
        html`${entry.is_adoptable && html`<${Button} small needs=${ADOPT} onClick=${open(AdoptDialog, entry)}>Adopt<//>`}
          ${entry.delete_command && html`<${Button} small needs=${DELETE} onClick=${open(DeleteDialog, entry)}>Delete<//>`}`,
    },
  ];
  const list = () =>
    result.data?.entries.length
      ? html`<${Table} label="Unused data" columns=${columns} rows=${result.data.entries} />`
      : html`<p>No unused data was found.</p>`;
  return html`<${Dialog} title=${`Unused data of ${node}`} size="wide" onClose=${onClose}>
    <${Loaded} result=${result}>${list}<//>
    ${result.data?.warnings.map((warning) => html`<p class="muted">Note: ${warning}.</p>`)}
  <//>`;
}

/** Returns the request for an entry, which is null until the user has confirmed that another cluster is off. */
function useRequest(/** @type {Entry} */ entry) {
  const [isOff, setIsOff] = useState(false);
  const isForeign = entry.kind === "other_cluster";
  const request = isForeign && !isOff ? null : { node: entry.node, id: entry.id, old_cluster_is_off: isOff };
  const field =
    isForeign &&
    html`<${Checkbox} label="All hosts of the old cluster are off" name="old_cluster_is_off" value=${isOff} onChange=${setIsOff} />`;
  return { request, field };
}

/** @param {{entry: Entry, newName?: string, onClose: () => void}} props */
export function AdoptDialog({ entry, newName = "", onClose }) {
  const { request, field } = useRequest(entry);
  const [name, setName] = useState(newName);
  const [withoutNics, setWithoutNics] = useState(false);
  const [hostIsOff, setHostIsOff] = useState(false);
  const [uefi, setUefi] = useState(false);
  const [secureBoot, setSecureBoot] = useState(false);
  const [tpm, setTpm] = useState(false);
  const lacksSettings = !entry.name && entry.origin.startsWith("root disk");
  const spec = { tpm, ...(uefi && { firmware: "uefi", secure_boot: secureBoot }) };
  const options = { new_name: name, without_nics: withoutNics, host_is_off: hostIsOff, ...(lacksSettings && { spec }) };
  return html`<${ChangeDialog} kind="unused.adopt" title=${`Adopt ${nameOf(entry)}`} confirm="Adopt" dryRun method=${ADOPT}
    request=${request && { ...request, ...options }} success=${`Adopted ${nameOf(entry)}`}
    summary="The data becomes a stopped VM with its recorded settings and volumes, a volume, or an image." onClose=${onClose}>
    ${field}
    ${entry.kind === "other_node" && html`<${Checkbox} label="The host that the drive came from is off" name="host_is_off" value=${hostIsOff} onChange=${setHostIsOff} />`}
    <${TextField} label="New name" name="new_name" value=${name} onChange=${setName} />
    <${Checkbox} label="Omit the network interfaces" name="without_nics" value=${withoutNics} onChange=${setWithoutNics} />
    ${lacksSettings && html`<${Checkbox} label="The guest boots with UEFI" name="spec.firmware" value=${uefi} onChange=${setUefi} />`}
    ${uefi && html`<${Checkbox} label="Secure boot" name="spec.secure_boot" value=${secureBoot} onChange=${setSecureBoot} />`}
    ${lacksSettings && html`<${Checkbox} label="TPM" name="spec.tpm" value=${tpm} onChange=${setTpm} />`}
  <//>`;
}

/** @param {{entry: Entry, toTrash?: boolean, onClose: () => void}} props */
export function DeleteDialog({ entry, toTrash: initial = false, onClose }) {
  const { request, field } = useRequest(entry);
  const [toTrash, setToTrash] = useState(initial);
  const [ignoresProtection, setIgnoresProtection] = useState(false);
  const canWait = entry.kind === "orphan" || (entry.kind === "trash" && !entry.expires_at_ms);
  const paths = entry.paths.map((path) => html`<p class="mono small">${path}</p>`);
  const loss = `This will be lost ${toTrash ? "after 7 days" : "permanently"}: ${entry.origin}, ${bytes(entry.size_bytes)}.`;
  return html`<${ChangeDialog} kind="unused.delete" title=${`Delete ${nameOf(entry)}`} confirm="Delete" danger dryRun
    method=${DELETE} request=${request && { ...request, to_trash: toTrash, ignore_protection: ignoresProtection }}
    success=${`Deleted ${nameOf(entry)}`} summary=${html`<p>${loss}</p>${paths}`} onClose=${onClose}>
    ${field}
    ${canWait && html`<${Checkbox} label="Keep the data in the trash for 7 days" name="to_trash" value=${toTrash} onChange=${setToTrash} />`}
    ${entry.is_protected && html`<${Checkbox} label="Delete it despite its deletion protection" name="ignore_protection" value=${ignoresProtection} onChange=${setIgnoresProtection} />`}
  <//>`;
}
