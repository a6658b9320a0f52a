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
} from "../../components/index.js";
import { bytes, words } from "../../lib/format.js";
import { html } from "../../lib/html.js";

export const LIST_UNUSED = "UnusedDataService/ListUnusedData";
const ADOPT = "UnusedDataService/AdoptUnusedData";
const DELETE = "UnusedDataService/DeleteUnusedData";

/** @typedef {Schema<"UnusedData">} Entry */

const nameOf = (/** @type {Entry} */ entry) => entry.name || entry.id;
const isDeletable = (/** @type {Entry} */ entry) => entry.delete_command.startsWith("blixard unused ");

/** Deleted VMs, old disks and the trash have their buttons on their own screens, so they show their commands. */
function details(/** @type {Entry} */ entry) {
  const commands = [!entry.is_adoptable && entry.restore_command, !isDeletable(entry) && entry.delete_command];
  return html`<p>${entry.origin}</p>${entry.note && html`<p class="muted">${entry.note}</p>`}
    ${commands.map((command) => command && html`<p class="mono small">${command}</p>`)}`;
}

/** @param {{node: string, onClose: () => void}} props */
export function UnusedDataDialog({ node, onClose }) {
  const result = useCall(LIST_UNUSED, { node });
  const open = (/** @type {typeof AdoptDialog} */ dialog, /** @type {Entry} */ entry) => () => {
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
          ${isDeletable(entry) && html`<${Button} small needs=${DELETE} onClick=${open(DeleteDialog, entry)}>Delete<//>`}`,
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

/** @param {{entry: Entry, onClose: () => void}} props */
function AdoptDialog({ entry, onClose }) {
  const { request, field } = useRequest(entry);
  const [name, setName] = useState("");
  const [withoutNics, setWithoutNics] = useState(false);
  return html`<${ChangeDialog} kind="unused.adopt" title=${`Adopt ${nameOf(entry)}`} confirm="Adopt" dryRun method=${ADOPT}
    request=${request && { ...request, new_name: name, without_nics: withoutNics }} success=${`Adopted ${nameOf(entry)}`}
    summary="A root disk becomes a stopped VM with its recorded settings and volumes. No data is copied." onClose=${onClose}>
    ${field}
    <${TextField} label="New name" name="new_name" value=${name} onChange=${setName} />
    <${Checkbox} label="Omit the network interfaces" name="without_nics" value=${withoutNics} onChange=${setWithoutNics} />
  <//>`;
}

/** @param {{entry: Entry, onClose: () => void}} props */
function DeleteDialog({ entry, onClose }) {
  const { request, field } = useRequest(entry);
  const paths = entry.paths.map((path) => html`<p class="mono small">${path}</p>`);
  return html`<${ChangeDialog} kind="unused.delete" title=${`Delete ${nameOf(entry)}`} confirm="Delete" danger dryRun
    method=${DELETE} request=${request} success=${`Deleted ${nameOf(entry)}`}
    summary=${html`<p>The data will be lost permanently.</p>${paths}`} onClose=${onClose}>${field}<//>`;
}
