import { useCall } from "../../api/hooks.js";
import { VM_FIELDS } from "../../api/vm-fields.js";
import { href } from "../../app/router.js";
import { UsageCharts } from "../../charts/usage.js";
import { Badge, Card, errorText, Facts, HostLink, Labels, State, Time } from "../../components/index.js";
import { count, mib, number, words } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { can } from "../../store/session.js";
import { backupFacts } from "../backups/coverage.js";
import { describeBootOrder } from "./boot-fields.js";
import { describeDiskOptions } from "./disk-options.js";
import { LiveCopyProgress } from "./live-copy.js";
import { StreamingProgress } from "./streaming.js";

/** @import { TabProps } from "./vm.js" */

const SETTINGS_WITH_OWN_ROW = [
  ...["description", "disk_bus", "firmware", "secure_boot", "tpm", "graphics", "autostart", "on_crash"],
  ...["disk_limit_mib_per_second", "disk_limit_iops", "network_limit_mbit_per_second"],
];

/** @param {Children[]} lines */
function list(lines) {
  return lines.length > 0 && html`<ul class="plain-list">${lines.map((line) => html`<li>${line}</li>`)}</ul>`;
}

/**
 * A setting that can differ from the value of the running guest.
 * @param {number} wanted
 * @param {number} running 0 while the VM is off.
 * @param {number} most The hot-plug limit, or 0.
 * @param {(value: number) => string} format
 */
function amount(wanted, running, most, format) {
  const pending = running > 0 && running !== wanted;
  return html`
    ${format(pending ? running : wanted)}
    ${most > wanted && html`<span class="muted">${` (up to ${format(most)} without a restart)`}</span>`}
    ${pending && html`${" "}<${Badge} tone="warn">${format(wanted)} after a restart<//>`}
  `;
}

/** @param {Schema<"NicSpec">} nic */
function describeNic({ network, mac, address, forwards, static_addresses, gateways }) {
  const ports = (forwards ?? []).map(({ host_port, guest_port }) => `${host_port} → ${guest_port}`).join(", ");
  return html`
    ${network} <span class="muted mono">${[mac, address, ...(static_addresses ?? [])].filter(Boolean).join(" ")}</span>
    ${gateways?.length ? html`<div class="muted small">Gateways: ${gateways.join(", ")}</div>` : null}
    ${ports && html`<div class="muted small">Forwarded ports: ${ports}</div>`}
  `;
}

/** @param {Partial<Schema<"PlacementSpec">>} [placement] */
function describePlacement({ apart, together, prefer_apart, prefer_together, node_labels = {} } = {}) {
  /** @type {[string, string[] | undefined][]} */
  const rules = [
    ["Anti-affinity", apart],
    ["Affinity", together],
    ["Preferred anti-affinity", prefer_apart],
    ["Preferred affinity", prefer_together],
    ["Host labels", Object.entries(node_labels).map((pair) => pair.join("="))],
  ];
  return list(rules.flatMap(([rule, groups]) => (groups?.length ? [`${rule}: ${groups.join(", ")}`] : [])));
}

/** @param {Partial<Schema<"VmSpec">>} spec */
function describeIoLimits({ disk_limit_mib_per_second, disk_limit_iops, network_limit_mbit_per_second }) {
  const limits = [
    disk_limit_mib_per_second && `Disks: ${mib(disk_limit_mib_per_second)}/s`,
    disk_limit_iops && `Disks: ${number(disk_limit_iops)} IOPS`,
    network_limit_mbit_per_second && `Each interface: ${number(network_limit_mbit_per_second)} Mbit/s`,
  ];
  return list(limits.filter(Boolean));
}

/**
 * @param {string} name
 * @param {any} value
 */
function describeSetting(name, value) {
  const { type, choices, unit } = VM_FIELDS[name];
  if (type === "choice") return choices.find((choice) => choice.value === value)?.label ?? words(value);
  if (type === "boolean") return value ? "Yes" : "No";
  if (type === "integer") return `${number(value)} ${unit}`.trim();
  if (type === "number") return `${value} ${unit}`;
  return type === "name_list" ? value.join(", ") : value;
}

/**
 * Returns the settings with a label that differ from their defaults and that no other row shows.
 * @param {Partial<Schema<"VmSpec">>} spec
 */
function plainSettings(spec) {
  return Object.values(VM_FIELDS)
    .filter(({ name, label }) => label && !SETTINGS_WITH_OWN_ROW.includes(name))
    .filter(({ name, empty }) => String(spec[name] ?? empty) !== String(empty))
    .map(({ name, label }) => [label, describeSetting(name, spec[name])]);
}

/** @param {Pick<TabProps, "vm">} props */
function SshKeys({ vm }) {
  const request = { name: vm.spec.name, with_ssh_keys: true };
  const { data, error } = useCall("VmService/GetVmStatus", request, { refresh: vm.user_data_sha256 });
  if (!data) return error ? errorText(error) : null;
  const lines = data.ssh_keys.map(
    ({ user, fingerprint, comment }) =>
      html`<span class="mono">${fingerprint}</span> <bdi>${comment}</bdi>${user && html` <span class="muted">(user ${user})</span>`}`,
  );
  return list(lines) || "None";
}

/** @param {TabProps} props */
function Details({ vm }) {
  const { spec, status, node, home } = vm;
  const placement = describePlacement(spec.placement ?? undefined);
  const items = [
    [
      "State",
      html`<${State} value=${status.state} /> <span class="muted">(changed <${Time} ms=${status.since_ms} />)</span>`,
    ],
    [
      "Host",
      html`<${HostLink} name=${node} />${home && home !== node && html` <span class="muted">(home: ${home})</span>`}`,
    ],
    ["Addresses", list(status.addresses.map((address) => html`<span class="mono">${address}</span>`))],
    status.state === "running" && ["Guest agent", status.agent_connected ? "Connected" : "Not connected"],
    ["Tenant", html`<a href=${href("vms", { q: `tenant:${vm.tenant}` })}>${vm.tenant}</a>`],
    ["Labels", html`<${Labels} labels=${spec.labels} />`],
    ["User-data", vm.user_data_sha256 ? "Stored encrypted" : "None"],
    vm.user_data_sha256 && ["SSH keys in the user-data", html`<${SshKeys} vm=${vm} />`],
    placement && ["Placement", placement],
    status.ha && ["High availability", html`<${State} value=${status.ha.state} />`],
    ...(status.backup ? backupFacts(status.backup) : []),
    status.crash_restarts > 0 && ["Crashes", count(status.crash_restarts, "automatic restart")],
    ["Created", html`<${Time} ms=${vm.created_at_ms} />`],
    ["UUID", html`<span class="mono">${vm.uuid}</span>`],
  ];
  return html`<${Card} title="Details"><${Facts} items=${items} /><//>`;
}

/** @param {TabProps} props */
function Hardware({ vm: { spec, status, image } }) {
  const { vcpus = 0, max_vcpus = 0, memory_mib = 0, max_memory_mib = 0, disk_mib = 0, disks = [], nics = [] } = spec;
  const choice = (/** @type {keyof typeof spec} */ field) => describeSetting(field, spec[field] ?? "");
  const features = [spec.secure_boot && "secure boot", spec.tpm && "TPM 2.0", spec.hyperv && "Hyper-V features"];
  const volumes = disks.map(({ volume, size_mib, bus, read_only, ...options }) => {
    const hardware = [size_mib && mib(size_mib), bus && describeSetting("disk_bus", bus), read_only && "read-only"];
    return html`${volume} <span class="muted">${[...hardware, ...describeDiskOptions(options)].filter(Boolean).join(", ")}</span>`;
  });
  const hostDevices = (status.devices ?? []).map(
    ({ device_class, node, devices }) =>
      `${device_class}: ${devices.map(({ address }) => address).join(", ")} on ${node}`,
  );
  const ioLimits = describeIoLimits(spec);
  const origin = image && `, from ${image}`;
  const items = [
    ["vCPUs", amount(vcpus, status.vcpus, max_vcpus, String)],
    spec.cpu_model && ["CPU model", spec.cpu_model],
    ["Hardware revision", String(spec.hardware_revision ?? 0)],
    ["Memory", amount(memory_mib, status.memory_mib, max_memory_mib, mib)],
    ["Root disk", html`${mib(disk_mib)} <span class="muted">${`on ${choice("disk_bus")}${origin}`}</span>`],
    status.pool && ["Storage pool", status.pool],
    disks.length > 0 && ["Volumes", list(volumes)],
    (spec.cdrom || spec.drivers) && ["CD-ROM", list([spec.cdrom, spec.drivers].filter(Boolean))],
    !!spec.boot_order?.length && ["Boot order", describeBootOrder(spec.boot_order)],
    ["Network", list(nics.map(describeNic))],
    !!spec.security_groups?.length && ["Security groups", spec.security_groups.join(", ")],
    ioLimits && ["I/O limits", ioLimits],
    ["Firmware", [choice("firmware"), ...features].filter(Boolean).join(", ")],
    ["Display", choice("graphics")],
    ["After a host boot", choice("autostart")],
    ["After a crash", choice("on_crash")],
    ...plainSettings(spec),
    hostDevices.length > 0 && ["Host devices", list(hostDevices)],
  ];
  return html`<${Card} title="Hardware"><${Facts} items=${items} /><//>`;
}

/** @param {TabProps} props */
export function Overview(props) {
  return html`
    <${LiveCopyProgress} ...${props} />
    ${props.vm.status.streaming && can("VmImageService/ListImageTransfers") && html`<${StreamingProgress} vm=${props.vm} />`}
    <div class="grid two vm-cards"><${Details} ...${props} /><${Hardware} ...${props} /></div>
    <${UsageCharts} vm=${props.row.name} />
  `;
}
