// One image, and its replica on each host.
import { useCall } from "../../api/hooks.js";
import { href, navigate } from "../../app/router.js";
import {
  Badge,
  Card,
  CopyButton,
  Facts,
  HostLink,
  IconButton,
  Labels,
  Loaded,
  Menu,
  openDialog,
  Page,
  Table,
  Time,
  VmCount,
} from "../../components/index.js";
import { bytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useImages, useNodes } from "../../store/cluster.js";
import { DropReplicaDialog, imageActions } from "./dialogs.js";
import { referenceOf } from "./reference.js";
import { Transfers } from "./transfers.js";

/** @typedef {{image: Schema<"Image">, node: string}} ReplicaRow */

/** @param {ReplicaRow} row */
function replicaState({ image, node }) {
  if (image.damaged_on.includes(node)) return html`<${Badge} tone="danger">Damaged<//>`;
  return image.holders.includes(node)
    ? html`<${Badge} tone="ok">Stored<//>`
    : html`<span class="muted">Not stored</span>`;
}

/** @type {Column<ReplicaRow>[]} */
const COLUMNS = [
  { id: "host", label: "Host", cell: ({ node }) => html`<${HostLink} name=${node} />` },
  { id: "state", label: "Replica", cell: replicaState },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: ({ image, node }) =>
      image.holders.includes(node) &&
      html`<${IconButton} icon="delete" label=${`Remove the replica on ${node}`} needs="VmImageService/DropVmImageCopy"
        onClick=${() => openDialog(DropReplicaDialog, { image, node })} />`,
  },
];

/** @param {Schema<"Image">} image */
function facts(image) {
  const { replicas, pins, prefetch } = image.placing;
  /** @param {string[]} selectors */
  const hosts = (selectors) => (selectors.includes("*") ? "All hosts" : selectors.join(", "));
  return [
    ["Format", [image.is_iso ? "iso" : image.format, image.source?.form].filter(Boolean).join(", imported from ")],
    ["File size", bytes(image.size_bytes)],
    ["Disk size", bytes(image.virtual_size_bytes)],
    [
      "SHA-256",
      html`<span class="row">
        <span class="mono" title=${image.sha256}>${image.sha256.slice(0, 16)}…</span>
        <${CopyButton} text=${image.sha256} label="Copy the SHA-256" />
      </span>`,
    ],
    ["Tenant", image.tenant],
    ["Added", html`<${Time} ms=${image.created_at_ms} />`],
    ["Used by", html`<${VmCount} value=${image.used_by} filter="image:${referenceOf(image)}" />`],
    ["Minimum replicas", replicas || "The cluster's default"],
    pins.length > 0 && ["Pinned on", hosts(pins)],
    prefetch.length > 0 && ["Prefetched on", hosts(prefetch)],
    Object.keys(image.metadata).length > 0 && ["Metadata", html`<${Labels} labels=${image.metadata} />`],
  ];
}

/** @param {{params: {name: string, version: string}}} props */
export default function Image({ params }) {
  const { name, version } = params;
  const result = useCall(
    "VmImageService/GetVmImage",
    { name, version },
    { refresh: useImages().get(referenceOf(params)) },
  );
  const nodes = useNodes();
  const image = result.data?.image;
  const actions =
    image && html`<${Menu} iconOnly label="Actions" items=${imageActions(image, () => navigate(href("images")))} />`;

  const body = () => {
    if (!image) return null;
    const rows = [...new Set([...nodes.keys(), ...image.holders])].sort().map((node) => ({ image, node }));
    return html`<${Transfers} name=${name} version=${version} refresh=${image} />
      <div class="grid two">
        <${Card} title="Details"><${Facts} items=${facts(image)} /><//>
        <${Card} flush title="Replicas" subtitle="A host fetches the image from its peers when a VM needs it.">
          <${Table} label="Replicas" columns=${COLUMNS} rows=${rows} />
        <//>
      </div>`;
  };
  return html`<${Page} title=${referenceOf(params)} crumbs=${[{ label: "Images", href: href("images") }]} actions=${actions}>
    <${Loaded} result=${result}>${body}<//>
  <//>`;
}
