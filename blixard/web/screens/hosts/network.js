// How a host reaches the other hosts: directly or through a relay, and over which transports.
import { useCall } from "../../api/hooks.js";
import { Badge, Card, Empty, HostLink, Loaded, Table } from "../../components/index.js";
import { bytes, dateTime } from "../../lib/format.js";
import { html } from "../../lib/html.js";

/** @typedef {{name: string, address: string, standby: string[], standbyInUse?: string, links: Schema<"TransportLink">[], path?: Schema<"PeerPath">, lacksTcp: boolean}} Peer */

const TRANSPORTS = { grpc: "gRPC", iroh: "QUIC" };
const LINK_TONES = { closed: "ok", half_open: "warn", open: "danger" };

/** @param {number} microseconds */
function roundTrip(microseconds) {
  return microseconds > 0 ? `${(microseconds / 1000).toFixed(1)} ms` : "–";
}

/** @param {Peer} peer */
function describePath({ path, links }) {
  if (path?.path === "relay") return "Through a relay";
  if (path?.path === "direct" || links.some((link) => link.state === "closed")) return "Direct";
  return links.length ? "None" : "Not in use";
}

/** @type {Column<Peer>[]} */
const PEER_COLUMNS = [
  { id: "name", label: "Peer", cell: (peer) => html`<${HostLink} name=${peer.name} />` },
  {
    id: "path",
    label: "Path",
    cell: (peer) => html`${describePath(peer)}
      ${peer.standbyInUse && html`<div class="small text-warn">Using the standby address ${peer.standbyInUse}</div>`}
      ${peer.lacksTcp && html`<div class="small text-warn">No TCP path: VMs cannot migrate or replicate to this peer</div>`}`,
  },
  {
    id: "transports",
    label: "Transports",
    cell: (peer) => html`<span class="row">
        ${peer.links.map(
          (link) => html`<${Badge} tone=${LINK_TONES[link.state]}>
            ${TRANSPORTS[link.transport]}${link.state === "closed" ? "" : " failing"}
          <//>`,
        )}
      </span>
      ${peer.links.map((link) => link.error && html`<div class="small muted">${link.error}</div>`)}`,
  },
  {
    id: "address",
    label: "Address",
    wide: true,
    cell: (peer) => html`<span class="mono">${peer.address}</span>
      ${peer.standby.length > 0 && html`<div class="small muted">Standby: ${peer.standby.join(", ")}</div>`}`,
  },
  {
    id: "relayed",
    label: "Relayed",
    align: "end",
    wide: true,
    cell: ({ path }) => (path ? bytes(path.relay_sent_bytes + path.relay_received_bytes) : "–"),
  },
  {
    id: "round-trip",
    label: "Round trip",
    align: "end",
    cell: ({ path, links }) =>
      roundTrip(path?.round_trip_us || Math.max(0, ...links.map((link) => link.round_trip_us))),
  },
];

/** @type {Column<Schema<"RelayConnection">>[]} */
const RELAY_COLUMNS = [
  { id: "url", label: "Relay", cell: (relay) => html`<span class="mono">${relay.url}</span>` },
  {
    id: "state",
    label: "State",
    cell: (relay) => html`<${Badge} tone=${relay.connected ? "ok" : "danger"}>
        ${relay.connected ? "Connected" : "Disconnected"}
      <//>
      ${relay.error && html`<div class="small muted">${relay.error}</div>`}`,
  },
  {
    id: "certificate",
    label: "Certificate expires",
    wide: true,
    cell: (relay) => (relay.certificate_expires_at_ms ? dateTime(relay.certificate_expires_at_ms) : "–"),
  },
  { id: "round-trip", label: "Round trip", align: "end", cell: (relay) => roundTrip(relay.round_trip_us) },
];

/** @param {{name: string, members: Schema<"Member">[]}} props */
export function Network({ name, members }) {
  const status = useCall("MemberService/GetTransportStatus", { name }, { every: 5000 });
  const lackingTcp = members.find((member) => member.name === name)?.no_tcp_path_to ?? [];
  const empty = html`<${Empty} title="No peers">This host is the only member of its cluster.<//>`;

  /** @param {Schema<"TransportStatusReply">} reply */
  const cards = (reply) => {
    const peers = members
      .filter((member) => member.name !== name)
      .map((member) => {
        const path = reply.paths.find((candidate) => candidate.node === member.name);
        return {
          name: member.name,
          address: path?.address || member.address,
          standby: member.standby_addresses,
          standbyInUse: reply.standby_addresses_in_use[member.name],
          links: reply.links.filter((link) => link.node === member.name),
          path,
          lacksTcp: lackingTcp.includes(member.name),
        };
      });
    // Only QUIC paths are measured, and a cluster without relays has none.
    const columns = PEER_COLUMNS.filter((column) => reply.paths.length > 0 || column.align !== "end");
    return html`<${Card} flush title="Paths to other hosts">
        <${Table} label="Paths to other hosts" columns=${columns} rows=${peers} empty=${empty} />
      <//>
      ${
        reply.relays.length > 0 &&
        html`<${Card} flush title="Relays"><${Table} label="Relays" columns=${RELAY_COLUMNS} rows=${reply.relays} /><//>`
      }`;
  };
  return html`<${Loaded} result=${status}>${cards}<//>`;
}
