// The status and the settings of load balancing.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import { href } from "../../app/router.js";
import {
  Button,
  Card,
  ChangeDialog,
  Facts,
  HostLink,
  NumberField,
  openDialog,
  SelectField,
  Table,
  Time,
  VmLink,
} from "../../components/index.js";
import { html } from "../../lib/html.js";

/** @typedef {Schema<"PlacementRules">} Rules */
/** @typedef {Schema<"BalancingMigration">} Migration */

const RELOAD_MS = 15_000;
const MODES = [
  { value: "disabled", label: "Disabled" },
  { value: "recommend", label: "Recommend migrations" },
  { value: "automatic", label: "Migrate automatically" },
];
/** @type {(keyof Rules)[]} */
const SETTINGS = ["balance_mode", "balance_threshold_percent", "balance_moves_per_hour"];

/** @type {Column<Migration>[]} */
const COLUMNS = [
  { id: "vm", label: "VM", cell: ({ name }) => html`<${VmLink} name=${name} />` },
  { id: "source", label: "From", cell: ({ source }) => html`<${HostLink} name=${source} />` },
  { id: "target", label: "To", cell: ({ target }) => html`<${HostLink} name=${target} />` },
  {
    id: "started",
    label: "Started",
    cell: ({ operation, started_at_ms }) =>
      operation ? html`<a href=${href("operations", operation)}><${Time} ms=${started_at_ms} /></a>` : "Recommended",
  },
  { id: "reason", label: "Reason", wide: true, cell: ({ reason }) => reason },
];

/** The card is absent for a caller who may not read the status. */
export function LoadBalancing() {
  const status = useCall("ClusterService/GetBalancingStatus", {}, { every: RELOAD_MS }).data;
  if (!status) return null;
  const { rules, revision, evaluation } = status;
  const actions = html`<${Button} needs="ClusterService/SetPlacementRules"
    onClick=${() => openDialog(BalancingDialog, { rules, revision })}>Configure<//>`;
  const isEnabled = rules.balance_mode !== "disabled";
  const facts = [
    ["Mode", MODES.find((mode) => mode.value === rules.balance_mode)?.label],
    isEnabled && ["Status", evaluation.message],
    evaluation.unknown_nodes.length > 0 && ["Unknown load", evaluation.unknown_nodes.join(", ")],
    rules.balance_mode === "automatic" && [
      "Migrations in the last hour",
      `${status.moves_last_hour} of ${rules.balance_moves_per_hour}`,
    ],
  ];
  const rows = [...evaluation.recommendations, ...status.migrations];
  return html`<${Card} title="Load balancing" actions=${actions}
    subtitle="Relieves hosts whose CPU or memory usage stays high.">
    <${Facts} items=${facts} />
    ${
      rows.length > 0 &&
      html`<${Table} label="Migrations for load balancing" columns=${COLUMNS} rows=${rows}
        rowKey=${(/** @type {Migration} */ row) => row.operation || row.uuid} />`
    }
  <//>`;
}

/** @param {{rules: Rules, revision: number, onClose: () => void}} props */
function BalancingDialog({ rules, revision, onClose }) {
  const [draft, setDraft] = useState(rules);
  const changed = SETTINGS.filter((name) => draft[name] !== null && draft[name] !== rules[name]);
  const request = changed.length
    ? { rules: Object.fromEntries(changed.map((name) => [name, draft[name]])), update_mask: changed }
    : null;
  /** @param {keyof Rules} name */
  const bind = (name) => ({
    name: `rules.${name}`,
    value: draft[name],
    onChange: (/** @type {unknown} */ value) => setDraft((old) => ({ ...old, [name]: value })),
  });
  const summary =
    draft.balance_mode === "automatic"
      ? "VMs will be live-migrated away from overloaded hosts without confirmation."
      : "No VM will be migrated automatically.";
  return html`<${ChangeDialog} kind="host.balancing" title="Load balancing" confirm="Save" base=${{ spec: rules, revision }}
    method="ClusterService/SetPlacementRules" request=${request} summary=${request && summary}
    success="Changed load balancing" onClose=${onClose}>
    <${SelectField} label="Mode" options=${MODES} ...${bind("balance_mode")} />
    <${NumberField} label="Threshold in percent" min=${20} ...${bind("balance_threshold_percent")}
      hint="A host is overloaded if its CPU or memory usage stays at this level for 15 minutes." />
    <${NumberField} label="Automatic migrations per hour" min=${1} ...${bind("balance_moves_per_hour")}
      hint="The limit for the whole cluster, at most 60." />
  <//>`;
}
