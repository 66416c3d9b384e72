# Generated from hardware/ by `cargo yocto-crates write`. Do not edit.

BRAMBLE_STATUS_BYTES = "8192"

BRAMBLE_BOOT_MODULES = " \
    ext4 \
    ip6_tables \
    ip_tables \
    nls_ascii \
    nls_cp437 \
    overlay \
    quota_v2 \
    vfat \
    zram \
"

BRAMBLE_MODULE_PACKAGES = " \
    kernel-module-8021q \
    kernel-module-br-netfilter \
    kernel-module-bridge \
    kernel-module-dm-multipath \
    kernel-module-dm-round-robin \
    kernel-module-drbd \
    kernel-module-dummy \
    kernel-module-erofs \
    kernel-module-ext4 \
    kernel-module-hmac \
    kernel-module-ip-set-hash-ip \
    kernel-module-ip-set-hash-net \
    kernel-module-ip-tables \
    kernel-module-ip6-tables \
    kernel-module-ip6t-reject \
    kernel-module-ip6table-filter \
    kernel-module-ip6table-mangle \
    kernel-module-ip6table-nat \
    kernel-module-ip6table-raw \
    kernel-module-ipt-reject \
    kernel-module-iptable-filter \
    kernel-module-iptable-mangle \
    kernel-module-iptable-nat \
    kernel-module-iptable-raw \
    kernel-module-ipvlan \
    kernel-module-loop \
    kernel-module-macvlan \
    kernel-module-nf-conntrack \
    kernel-module-nf-conntrack-netlink \
    kernel-module-nf-log-syslog \
    kernel-module-nf-tables \
    kernel-module-nft-chain-nat \
    kernel-module-nft-compat \
    kernel-module-nft-ct \
    kernel-module-nft-fib-inet \
    kernel-module-nft-hash \
    kernel-module-nft-limit \
    kernel-module-nft-log \
    kernel-module-nft-masq \
    kernel-module-nft-nat \
    kernel-module-nft-numgen \
    kernel-module-nft-redir \
    kernel-module-nft-reject-inet \
    kernel-module-nft-reject-ipv4 \
    kernel-module-nft-reject-ipv6 \
    kernel-module-nls-ascii \
    kernel-module-nls-cp437 \
    kernel-module-nls-iso8859-1 \
    kernel-module-nls-utf8 \
    kernel-module-overlay \
    kernel-module-ovpn \
    kernel-module-quota-v2 \
    kernel-module-sch-htb \
    kernel-module-sch-ingress \
    kernel-module-sha256 \
    kernel-module-squashfs \
    kernel-module-tun \
    kernel-module-veth \
    kernel-module-vfat \
    kernel-module-vxlan \
    kernel-module-wireguard \
    kernel-module-xt-addrtype \
    kernel-module-xt-comment \
    kernel-module-xt-connmark \
    kernel-module-xt-conntrack \
    kernel-module-xt-ct \
    kernel-module-xt-limit \
    kernel-module-xt-log \
    kernel-module-xt-mark \
    kernel-module-xt-masquerade \
    kernel-module-xt-multiport \
    kernel-module-xt-nat \
    kernel-module-xt-owner \
    kernel-module-xt-redirect \
    kernel-module-xt-set \
    kernel-module-xt-state \
    kernel-module-xt-tcpmss \
    kernel-module-xt-tcpudp \
    kernel-module-zram \
"

BRAMBLE_RPI_MODULE_PACKAGES = " \
    kernel-module-ahci \
    kernel-module-asix \
    kernel-module-ax88179-178a \
    kernel-module-bcm2711-thermal \
    kernel-module-bcm2835 \
    kernel-module-bcm2835-rng \
    kernel-module-bcm2835-thermal \
    kernel-module-bcm2835-wdt \
    kernel-module-bcm7xxx \
    kernel-module-brcmfmac \
    kernel-module-brcmfmac-cyw \
    kernel-module-brcmfmac-wcc \
    kernel-module-broadcom \
    kernel-module-btusb \
    kernel-module-cdc-acm \
    kernel-module-cdc-ether \
    kernel-module-cdc-ncm \
    kernel-module-ch341 \
    kernel-module-cifs \
    kernel-module-clk-rp1 \
    kernel-module-cp210x \
    kernel-module-cpufreq-dt \
    kernel-module-ctr \
    kernel-module-dwc2 \
    kernel-module-dwc3 \
    kernel-module-evdev \
    kernel-module-exfat \
    kernel-module-fixed \
    kernel-module-ftdi-sio \
    kernel-module-genet \
    kernel-module-gpio-brcmstb \
    kernel-module-gpio-fan \
    kernel-module-gpio-keys \
    kernel-module-gpio-regulator \
    kernel-module-hci-uart \
    kernel-module-hid-generic \
    kernel-module-i2c-bcm2835 \
    kernel-module-i2c-designware-platform \
    kernel-module-i2c-dev \
    kernel-module-iproc-rng200 \
    kernel-module-irq-bcm2712-mip \
    kernel-module-lan78xx \
    kernel-module-leds-gpio \
    kernel-module-ledtrig-pattern \
    kernel-module-ledtrig-timer \
    kernel-module-macb \
    kernel-module-mdio-bcm-unimac \
    kernel-module-microchip \
    kernel-module-nfs \
    kernel-module-nfsv3 \
    kernel-module-nfsv4 \
    kernel-module-ntfs \
    kernel-module-nvme \
    kernel-module-nvmem-rmem \
    kernel-module-onboard-usb-dev \
    kernel-module-option \
    kernel-module-phy-generic \
    kernel-module-pinctrl-brcmstb-bcm2712 \
    kernel-module-pinctrl-rp1 \
    kernel-module-pl2303 \
    kernel-module-pwm-bcm2835 \
    kernel-module-pwm-fan \
    kernel-module-pwm-raspberrypi-poe \
    kernel-module-r8152 \
    kernel-module-r8169 \
    kernel-module-ramoops \
    kernel-module-raspberrypi-cpufreq \
    kernel-module-raspberrypi-gpiomem \
    kernel-module-raspberrypi-hwmon \
    kernel-module-realtek \
    kernel-module-reset-raspberrypi \
    kernel-module-rfcomm \
    kernel-module-rndis-host \
    kernel-module-rp1-pci \
    kernel-module-sd-mod \
    kernel-module-sdhci-brcmstb \
    kernel-module-sdhci-iproc \
    kernel-module-smsc \
    kernel-module-smsc95xx \
    kernel-module-snd-usb-audio \
    kernel-module-spi-bcm2835 \
    kernel-module-spi-dw-mmio \
    kernel-module-spi-gpio \
    kernel-module-spidev \
    kernel-module-uas \
    kernel-module-usb-storage \
    kernel-module-usbhid \
    kernel-module-usbserial \
    kernel-module-uvcvideo \
    kernel-module-v3d \
    kernel-module-vc4 \
    kernel-module-w1-gpio \
    kernel-module-w1-therm \
    kernel-module-xhci-pci \
    kernel-module-xhci-pci-renesas \
    kernel-module-xhci-plat-hcd \
"

BRAMBLE_RPI_BOOT_MODULES = " \
    i2c-dev \
"

BRAMBLE_RPI_FIRMWARE = " \
    bluez-firmware-rpidistro-bcm43430a1-hcd \
    bluez-firmware-rpidistro-bcm43430b0-hcd \
    bluez-firmware-rpidistro-bcm4345c0-hcd \
    bluez-firmware-rpidistro-bcm4345c5-hcd \
    linux-firmware-rpidistro-bcm43430 \
    linux-firmware-rpidistro-bcm43455 \
    linux-firmware-rpidistro-bcm43456 \
    linux-firmware-rtl8761 \
    wireless-regdb-static \
"

BRAMBLE_RPI_OVERLAYS = " \
    overlays/cma.dtbo \
    overlays/ramoops-pi4.dtbo \
    overlays/ramoops.dtbo \
"

BRAMBLE_RPI_USB_QUIRKS = "174c:55aa:u,174c:225c:u,152d:0562:u,152d:0578:u,152d:0583:u,152d:1561:u,152d:a578:u,152d:a583:u,2109:0715:u,0bda:9201:u"
