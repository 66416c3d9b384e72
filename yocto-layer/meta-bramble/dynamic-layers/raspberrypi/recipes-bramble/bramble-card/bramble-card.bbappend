# The Raspberry Pi's kernel leaves memory limits off unless it is asked.
BRAMBLE_CMDLINE:rpi = "console=serial0,115200 console=tty0 panic=10 cgroup_enable=memory"
BRAMBLE_CMDLINE:append:rpi = " usb-storage.quirks=${BRAMBLE_RPI_USB_QUIRKS}"
BRAMBLE_BOOT_MODULES:append:rpi = " ${BRAMBLE_RPI_BOOT_MODULES}"
RRECOMMENDS:${PN}:append:rpi = " ${BRAMBLE_RPI_MODULE_PACKAGES}"
