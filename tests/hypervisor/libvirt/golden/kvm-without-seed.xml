<domain xmlns:blixard="https://blixard.dev/xmlns/domain/1" type="kvm">
  <name>web-1</name>
  <uuid>6f1c2a34-9b0e-4d57-8a21-3c4d5e6f7081</uuid>
  <metadata>
    <blixard:domain revision="3" directory="/var/lib/blixard/domains/6f1c2a34-9b0e-4d57-8a21-3c4d5e6f7081" memory="1048576 1048576" vcpus="2 2" disks="sda vda" cards="52:54:00:00:00:01 52:54:00:00:00:02" />
  </metadata>
  <memory unit="MiB">1024</memory>
  <vcpu placement="static">2</vcpu>
  <os>
    <type arch="x86_64" machine="q35">hvm</type>
  </os>
  <features>
    <acpi />
    <apic />
  </features>
  <cpu mode="host-passthrough" check="none" migratable="on" />
  <clock offset="utc">
    <timer name="rtc" tickpolicy="catchup" />
    <timer name="pit" tickpolicy="delay" />
    <timer name="hpet" present="no" />
  </clock>
  <on_poweroff>destroy</on_poweroff>
  <on_reboot>restart</on_reboot>
  <on_crash>destroy</on_crash>
  <pm>
    <suspend-to-mem enabled="no" />
    <suspend-to-disk enabled="no" />
  </pm>
  <devices>
    <disk type="file" device="disk">
      <driver name="qemu" type="qcow2" cache="writeback" error_policy="stop" discard="unmap" />
      <source file="/var/lib/blixard/domains/6f1c2a34-9b0e-4d57-8a21-3c4d5e6f7081/root.qcow2" />
      <backingStore type="file">
        <format type="qcow2" />
        <source file="/var/lib/blixard/images/debian-12.qcow2">
          <seclabel model="dac" relabel="no" />
        </source>
        <backingStore />
      </backingStore>
      <target dev="vda" bus="virtio" />
      <boot order="1" />
    </disk>
    <disk type="file" device="cdrom">
      <driver name="qemu" type="raw" />
      <target dev="sda" bus="sata" />
      <readonly />
      <boot order="2" />
    </disk>
    <interface type="user">
      <mac address="52:54:00:00:00:01" />
      <model type="virtio" />
    </interface>
    <interface type="user">
      <mac address="52:54:00:00:00:02" />
      <model type="virtio" />
    </interface>
    <serial type="pty">
      <log file="/var/lib/blixard/domains/6f1c2a34-9b0e-4d57-8a21-3c4d5e6f7081/console.log" append="on" />
      <target type="isa-serial" port="0" />
    </serial>
    <console type="pty">
      <log file="/var/lib/blixard/domains/6f1c2a34-9b0e-4d57-8a21-3c4d5e6f7081/console.log" append="on" />
      <target type="serial" port="0" />
    </console>
    <controller type="usb" model="none" />
    <channel type="unix">
      <target type="virtio" name="org.qemu.guest_agent.0" />
    </channel>
    <video>
      <model type="vga" />
      <address type="pci" bus="0x0" slot="0x18" function="0x0" />
    </video>
    <memballoon model="virtio" />
    <rng model="virtio">
      <backend model="random">/dev/urandom</backend>
    </rng>
    <panic model="isa" />
    <controller type="pci" index="1" model="pcie-root-port" />
    <controller type="pci" index="2" model="pcie-root-port" />
    <controller type="pci" index="3" model="pcie-root-port" />
    <controller type="pci" index="4" model="pcie-root-port" />
    <controller type="pci" index="5" model="pcie-root-port" />
    <controller type="pci" index="6" model="pcie-root-port" />
    <controller type="pci" index="7" model="pcie-root-port" />
    <controller type="pci" index="8" model="pcie-root-port" />
    <controller type="pci" index="9" model="pcie-root-port" />
    <controller type="pci" index="10" model="pcie-root-port" />
    <controller type="pci" index="11" model="pcie-root-port" />
    <controller type="pci" index="12" model="pcie-root-port" />
    <controller type="pci" index="13" model="pcie-root-port" />
    <controller type="pci" index="14" model="pcie-root-port" />
  </devices>
</domain>
