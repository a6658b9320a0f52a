// Device classes, and the PCI and USB devices of the hosts.
import { useCall } from "../../api/hooks.js";
import { Button, Card, Empty, Loaded, Menu, openDialog, Page, Table, VmCount } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { ClassDialog, DELETE, DeleteDialog, SET } from "./dialogs.js";

/** @typedef {Schema<"DeviceClass">} DeviceClass */
/** @typedef {Schema<"NodeDevice">} NodeDevice */

/** @param {Record<string, number>} counts */
const sum = (counts) => Object.values(counts).reduce((total, count) => total + count, 0);

/** @param {NodeDevice} entry */
const locationOf = ({ node, device }) => `${node}/${device.address}`;

/** @param {NodeDevice} entry */
function details({ device }) {
  const facts = [
    device.iommu_group && `IOMMU group ${device.iommu_group}`,
    device.gpu && `assigned with the GPU ${device.gpu}`,
    device.physical_function && `virtual function of ${device.physical_function}`,
    device.serial && `serial number ${device.serial}`,
  ];
  return html`${`${device.bus.toUpperCase()} ${device.id} ${device.description}`}
    <div class="small muted">${facts.filter(Boolean).join(", ")}</div>
    ${device.blocker && html`<div class="small text-warn">Unusable: ${device.blocker}</div>`}`;
}

/** @type {Column<DeviceClass>[]} */
const CLASS_COLUMNS = [
  {
    id: "name",
    label: "Class",
    sort: ({ spec }) => spec.name,
    cell: ({ spec }) => html`<strong>${spec.name}</strong>`,
  },
  { id: "ids", label: "Devices", wide: true, cell: ({ spec }) => `${spec.bus.toUpperCase()} ${spec.ids.join(", ")}` },
  { id: "free", label: "Free", cell: ({ free, total }) => `${sum(free)} of ${sum(total)}` },
  {
    id: "tenants",
    label: "Tenants",
    wide: true,
    cell: ({ spec }) => (spec.tenants.includes("*") ? "All" : spec.tenants.join(", ") || "None"),
  },
  {
    id: "vms",
    label: "VMs",
    wide: true,
    cell: ({ spec, vms }) => html`<${VmCount} value=${vms.length} filter="device:${spec.name}" />`,
  },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: ({ spec, revision }) =>
      html`<${Menu} iconOnly label=${`Actions for ${spec.name}`} items=${[
        {
          label: "Edit",
          icon: "edit",
          needs: SET,
          onSelect: () => openDialog(ClassDialog, { base: { spec, revision } }),
        },
        {
          label: "Delete",
          icon: "delete",
          needs: DELETE,
          danger: true,
          onSelect: () => openDialog(DeleteDialog, { name: spec.name }),
        },
      ]} />`,
  },
];

/** @type {Column<NodeDevice>[]} */
const DEVICE_COLUMNS = [
  { id: "address", label: "Address", sort: locationOf, cell: locationOf },
  { id: "details", label: "Device", cell: details },
  { id: "classes", label: "Classes", wide: true, cell: ({ classes }) => classes.join(", ") },
  { id: "vm", label: "VM", wide: true, sort: ({ vm }) => vm, cell: ({ vm }) => vm },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: (entry) => {
      const { bus, id, serial, blocker } = entry.device;
      const onSelect = () => openDialog(ClassDialog, { initial: { bus, ids: [id], serials: serial ? [serial] : [] } });
      const items = [{ label: "Create a class", icon: "plus", needs: SET, onSelect }];
      return blocker ? "" : html`<${Menu} iconOnly label=${`Actions for ${locationOf(entry)}`} items=${items} />`;
    },
  },
];

export default function Devices() {
  const options = { every: 10_000, refresh: useChanges("devices") };
  const classes = useCall("DeviceService/ListDeviceClasses", {}, options);
  const devices = useCall("DeviceService/ListDevices", {}, options);
  const create = html`<${Button} kind="primary" icon="plus" needs=${SET} onClick=${() => openDialog(ClassDialog, {})}>
    Create device class
  <//>`;
  const noClasses = html`<${Empty} icon="device" title="No device classes">A class is a set of interchangeable PCI or USB devices.<//>`;
  const noDevices = html`<${Empty} icon="device" title="No devices">The hosts report no device that you may see.<//>`;
  return html`<${Page} title="Devices" actions=${create} subtitle="A VM asks for a class, and gets a free device of its host.">
    <${Card} title="Device classes" flush>
      <${Loaded} result=${classes}>
        ${() => html`<${Table} label="Device classes" columns=${CLASS_COLUMNS} rows=${classes.data?.device_classes ?? []}
          initialSort="name" empty=${noClasses} rowKey=${(/** @type {DeviceClass} */ { spec }) => spec.name} />`}
      <//>
    <//>
    <${Card} title="Host devices" flush>
      <${Loaded} result=${devices}>
        ${() => html`<${Table} label="Host devices" columns=${DEVICE_COLUMNS} rows=${devices.data?.devices ?? []}
          initialSort="address" empty=${noDevices} rowKey=${locationOf} />`}
      <//>
    <//>
  <//>`;
}
