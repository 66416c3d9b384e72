//! A USB disk of an emulated board. Like a [`FaultyCard`], it loses unflushed writes with the power.

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use crate::faulty_card::FaultyCard;

/// A disk image, and whether it is plugged in.
#[derive(Debug, Clone)]
pub struct UsbDisk {
    pub image: PathBuf,
    pub is_plugged: bool,
}

impl UsbDisk {
    /// A blank disk in `directory`. Its `name` is made of letters and digits.
    pub fn blank(directory: &Path, name: &str, mebibytes: u64) -> Self {
        let image = directory.join(name);
        File::create(&image).and_then(|file| file.set_len(mebibytes << 20)).expect("a disk image");
        Self { image, is_plugged: true }
    }

    pub fn name(&self) -> &str {
        self.image.file_name().and_then(|name| name.to_str()).expect("a name")
    }

    /// Serves the image, and returns QEMU's arguments for it.
    pub fn power_on(&self, seed: u64) -> (FaultyCard, Vec<String>) {
        let socket = self.image.with_extension("nbd");
        let server = json!({"type": "unix", "path": socket});
        let backend = json!({"driver": "nbd", "node-name": self.name(), "server": server});
        let mut arguments = vec!["-blockdev".to_owned(), backend.to_string()];
        if self.is_plugged {
            arguments.extend(["-device".to_owned(), self.device().to_string()]);
        }
        (FaultyCard::serve(&self.image, socket, seed), arguments)
    }

    /// QEMU's description of the device.
    pub fn device(&self) -> Value {
        json!({"driver": "usb-storage", "id": self.id(), "drive": self.name()})
    }

    pub fn id(&self) -> String {
        format!("usb-{}", self.name())
    }
}
