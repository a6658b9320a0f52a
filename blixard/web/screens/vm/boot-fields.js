// The fields of the VM form for the discs, the boot order and the CPU model.

import { useCall } from "../../api/hooks.js";
import { SelectField } from "../../components/index.js";
import { count } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { can } from "../../store/session.js";
import { referenceOf } from "../images/reference.js";
import { parseList } from "./form-request.js";

/** @type {Record<string, string>} */
const DEVICE_LABELS = { disk: "Disk", cdrom: "CD-ROM", network: "Network" };
const BOOT_ORDERS = ["", "cdrom,disk", "disk,network", "network,disk", "disk,cdrom,network", "disk", "network"];

/** @param {string[]} devices */
export function describeBootOrder(devices) {
  return devices.map((device) => DEVICE_LABELS[device]).join(", ") || "Disk, CD-ROM (default)";
}

/** @param {{name: string, value: string[], onChange: (devices: string[]) => void}} props */
export function BootOrderField({ name, value, onChange }) {
  const orders = [...new Set([...BOOT_ORDERS, value.join()])];
  return html`
    <${SelectField}
      label="Boot order"
      name=${name}
      options=${orders.map((order) => ({ value: order, label: describeBootOrder(parseList(order)) }))}
      value=${value.join()}
      onChange=${(/** @type {string} */ order) => onChange(parseList(order))}
    />
  `;
}

/**
 * Offers the ISO files, and then the other raw images, because older versions did not mark their ISO files.
 * @param {{images: Schema<"Image">[], value: string, emptyLabel?: string} & Record<string, unknown>} props
 */
export function DiscField({ images, emptyLabel = "Empty", ...props }) {
  const discs = images
    .filter(({ format }) => format === "raw")
    .toSorted((a, b) => Number(b.is_iso) - Number(a.is_iso))
    .map((image) => ({ value: referenceOf(image), label: referenceOf(image) + (image.is_iso ? "" : " (raw)") }));
  const options = withCurrent([{ value: "", label: emptyLabel }, ...discs], props.value);
  return html`<${SelectField} options=${options} ...${props} />`;
}

/** @param {{name: string, value: string, onChange: (model: string) => void}} props */
export function CpuModelField(props) {
  const method = "ClusterService/GetPlatform";
  const hosts = useCall(method, can(method) ? {} : null).data?.members ?? [];
  const models = [...new Set(hosts.flatMap((host) => host.cpu_models))].sort().map((value) => {
    const supporting = hosts.filter((host) => host.cpu_models.includes(value)).length;
    return { value, label: `${value} (${supporting} of ${count(hosts.length, "host")})` };
  });
  const options = [
    { value: "", label: "Cluster baseline" },
    { value: "host", label: "Host CPU (migrates live only between identical hosts)" },
    ...models,
  ];
  return html`<${SelectField} label="CPU model" options=${withCurrent(options, props.value)} ...${props} />`;
}

/**
 * @param {{value: string, label: string}[]} options
 * @param {string} value
 */
function withCurrent(options, value) {
  return options.some((option) => option.value === value) ? options : [...options, { value, label: value }];
}
