import { Checklist } from "../../components/index.js";
import { compareNames } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useNodes } from "../../store/cluster.js";

/**
 * The hosts that have a network or a pool. An empty list means all hosts.
 * @param {{name: string, value: string[], onChange: (hosts: string[]) => void}} props
 */
export function HostsField(props) {
  const hosts = [...useNodes().keys()].sort(compareNames);
  return html`<${Checklist} label="Hosts" options=${hosts} hint="Select none for all hosts, including future ones." ...${props} />`;
}
