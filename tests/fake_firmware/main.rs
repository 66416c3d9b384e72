//! `fake-firmware IMAGE FOLDER [power|reboot|watchdog]`: selects a machine's boot files, extracts
//! them to the directory and prints their paths as JSON.

use std::{error::Error, path::Path};

use bramble_tests::fake_firmware::{FakeFirmware, Reset};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (image, directory, reset) = match arguments.as_slice() {
        [image, directory] => (image, directory, "power"),
        [image, directory, reset] => (image, directory, reset.as_str()),
        _ => return Err("fake-firmware IMAGE FOLDER [power|reboot|watchdog]".into()),
    };
    let reset = match reset {
        "power" => Reset::Power,
        "reboot" => Reset::Reboot,
        "watchdog" => Reset::Watchdog,
        other => {
            return Err(
                format!("invalid reset type {other}: expected power, reboot or watchdog").into()
            );
        }
    };
    let boot = FakeFirmware::new(Path::new(image)).boot(reset, Path::new(directory))?;
    println!("{}", serde_json::to_string(&boot)?);
    Ok(())
}
