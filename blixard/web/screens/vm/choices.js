/** @param {Record<string, string>} labels */
const options = (labels) => Object.entries(labels).map(([value, label]) => ({ value, label }));

/** The values of the VM settings that offer a choice, with their labels. */
export const CHOICES = {
  os: options({
    other: "Other",
    linux: "Linux",
    "windows-10": "Windows 10",
    "windows-11": "Windows 11",
    "windows-server": "Windows Server",
  }),
  firmware: options({ bios: "BIOS", uefi: "UEFI" }),
  graphics: options({ none: "None", vnc: "VNC" }),
  disk_bus: options({ virtio: "virtio", sata: "SATA", scsi: "SCSI" }),
  nic_model: options({ virtio: "virtio", e1000: "e1000", e1000e: "e1000e", vmxnet3: "vmxnet3", rtl8139: "rtl8139" }),
  autostart: options({ previous: "Start if it was running", always: "Always start", never: "Stay stopped" }),
  on_crash: options({ stop: "Stay stopped", restart: "Restart" }),
  image_streaming: options({ inherit: "Cluster default", enabled: "Enabled", disabled: "Disabled" }),
};
