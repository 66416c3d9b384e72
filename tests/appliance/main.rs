//! Boots the images built by `cargo image` in QEMU.
//!
//! Needs root, QEMU for arm64, mtools, e2fsprogs, iproute2, busybox, a `docker` client and prebuilt
//! images; `tests/run appliance` provides them. Each test creates and removes its own network
//! segment, on which:
//! - *machines* each boot a copy of the image. Their serial console deliberately has no shell.
//! - the *observer* is an extra node in a network namespace on the host. Tests reach the cluster
//!   through its API and inspect machines by running containers on them.
//!
//! Guest clocks run at the host's rate.

mod backup_cuts;
mod boot_settings;
mod busybox;
mod card;
mod command;
mod computer;
mod console;
mod damaged_card;
mod dhcp;
mod disks;
mod drbd;
mod encrypted;
mod faulty_card;
mod first_use;
mod home;
mod household;
mod image_cuts;
mod inspect;
mod library;
mod nas;
mod rng;

mod boot_faults;
mod images;
mod ingress;
mod machine;
mod mesh;
mod nested;
mod observer;
mod offers;
mod one_board;
mod power;
mod power_cuts;
mod previous_release;
mod qmp;
mod raspi4b_tree;
mod replication;
mod secrets;
mod segment;
mod self_test;
mod shares;
mod status_file;
mod sticks;
mod three_boards;
mod update_file;
mod updates;
mod usb_disk;
mod vlan;
mod vpn;
mod watchdog;
mod wifi;
