// The image replicas that one host stores.
import { useCall } from "../../api/hooks.js";
import { Badge, Card, Empty, Loaded, Table, Time } from "../../components/index.js";
import { bytes } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { ImageLink } from "../images/reference.js";

/** @type {Column<Schema<"ImageCopy">>[]} */
const COLUMNS = [
  {
    id: "image",
    label: "Image",
    sort: (replica) => replica.images.join(),
    cell: (replica) => html`<span class="row">
      ${replica.images.map((reference) => html`<${ImageLink} reference=${reference} />`)}
      ${replica.images.length === 0 && html`<span class="mono">${replica.sha256.slice(0, 12)}</span>`}
      ${replica.damaged && html`<${Badge} tone="danger">Damaged<//>`}
    </span>`,
  },
  {
    id: "size",
    label: "Size",
    wide: true,
    sort: (replica) => replica.allocated_bytes,
    cell: (replica) => bytes(replica.allocated_bytes),
  },
  {
    id: "reason",
    label: "Kept because",
    cell: (replica) => replica.reason || html`<span class="muted">Not needed; may be evicted</span>`,
  },
  {
    id: "since",
    label: "Stored",
    wide: true,
    sort: (replica) => replica.since_ms,
    cell: (replica) => html`<${Time} ms=${replica.since_ms} />`,
  },
];

/** @param {{name: string}} props */
export function HostImages({ name }) {
  const result = useCall("VmImageService/ListVmImageCopies", { node: name }, { every: 10_000 });
  const empty = html`<${Empty} icon="image" title="No images">The host fetches an image when a VM needs it.<//>`;
  /** @param {Schema<"ListVmImageCopiesReply">} reply */
  const card = (reply) => html`<${Card} flush title="Image replicas"
    subtitle=${`${bytes(reply.used_bytes)} used, ${bytes(reply.free_bytes)} available for images`}>
    <${Table} label="Image replicas" columns=${COLUMNS} rows=${reply.copies} empty=${empty} />
  <//>`;
  return html`<${Loaded} result=${result}>${card}<//>`;
}
