// The data that a host has moved to its trash, or refuses to delete.
import { useCall } from "../../api/hooks.js";
import { Badge, Button, Card, ChangeDialog, openDialog, Table, Time } from "../../components/index.js";
import { bytes, words } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { can } from "../../store/session.js";

const LIST = "TrashService/ListTrash";
const ACTIONS = {
  add: {
    method: "TrashService/AddToTrash",
    label: "Move to trash",
    summary: "The data can be restored until it expires. Work that has been waiting for its deletion continues.",
    success: "Moved the data to the trash",
  },
  restore: {
    method: "TrashService/RestoreFromTrash",
    label: "Restore",
    summary: "The data returns to its former paths, where no cleanup removes it.",
    success: "Restored the data",
  },
  purge: {
    method: "TrashService/PurgeTrash",
    label: "Purge",
    summary: "The data will be lost permanently.",
    success: "Purged the data",
  },
};

const nameOf = (/** @type {Schema<"TrashEntry">} */ entry) => entry.name || entry.key.slice(0, 12);

const button = (/** @type {Schema<"TrashEntry">} */ entry, /** @type {keyof typeof ACTIONS} */ action) =>
  html`<${Button} small needs=${ACTIONS[action].method}
    onClick=${() => openDialog(TrashDialog, { entry, action })}>${ACTIONS[action].label}<//>`;

/** @type {Column<Schema<"TrashEntry">>[]} */
const COLUMNS = [
  { id: "name", label: "Name", sort: nameOf, cell: nameOf },
  { id: "kind", label: "Kind", wide: true, cell: (entry) => words(entry.kind) },
  {
    id: "state",
    label: "State",
    cell: ({ state, refusal }) =>
      state === "refused" ? html`<${Badge} tone="warning">refused: ${words(refusal)}<//>` : state,
  },
  { id: "size", label: "Size", align: "end", wide: true, cell: (entry) => bytes(entry.size_bytes) },
  {
    id: "expires",
    label: "Expires",
    wide: true,
    cell: (entry) => entry.expires_at_ms > 0 && html`<${Time} ms=${entry.expires_at_ms} />`,
  },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: (entry) =>
      !entry.is_recorded &&
      html`${button(entry, entry.state === "trashed" ? "restore" : "add")} ${button(entry, "purge")}`,
  },
];

/**
 * A card that appears only while the host's trash has entries.
 * @param {{node: string}} props
 */
export function Trash({ node }) {
  const entries = useCall(LIST, can(LIST) ? { node } : null, { every: 10_000 }).data?.entries;
  if (!entries?.length) return null;
  return html`<${Card} flush title="Trash" subtitle="Data that has no record, or that this host refuses to delete.">
    <${Table} label="Trash" columns=${COLUMNS} rows=${entries} />
  <//>`;
}

/** @param {{entry: Schema<"TrashEntry">, action: keyof typeof ACTIONS, onClose: () => void}} props */
export function TrashDialog({ entry, action, onClose }) {
  const { method, label, summary, success } = ACTIONS[action];
  const paths = entry.paths.map((path) => html`<p class="mono small">${path}</p>`);
  return html`<${ChangeDialog} kind="trash.change" title=${`${label}: ${nameOf(entry)}`} confirm=${label} dryRun
    danger=${action === "purge"} method=${method} request=${{ node: entry.node, id: entry.id }}
    summary=${html`<p>${summary}</p>${paths}`} success=${success} onClose=${onClose} />`;
}
