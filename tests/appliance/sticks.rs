//! A service follows its USB device between nodes.

use crate::{
    machine::{Machine, Settings, USB},
    observer::Observer,
    segment::Segment,
    three_boards::start_together,
};

#[tier::deep]
fn a_service_follows_its_usb_device_between_two_boards() {
    let segment = Segment::new();
    let with_usb = |number| {
        let arguments = USB.map(str::to_owned).into();
        let settings = Settings { processors: 2, arguments, ..Settings::default() };
        Machine::with(&segment, number, settings)
    };
    let mut boards = start_together([1, 2].map(with_usb).into());
    let observer = Observer::join(&segment, 2);
    let nodes = observer.wait_for_machines(2);
    observer.load_busybox();
    // PID 1 ignores other signals unless it installs a handler.
    let stop = ["--stop-signal", "KILL"];
    let device = ["--label", "bramble.devices=usb:0403:6001:/dev/zigbee"];
    observer.serve("zigbee", &[device, stop].concat(), "test -c /dev/zigbee && exec sleep 100000");
    // Each node has to fetch the image when it first runs the service.
    for index in [0, 1, 0, 1] {
        let board = &mut boards[index];
        assert_eq!(observer.running("zigbee"), Vec::<String>::new(), "there is no device");
        let node = nodes.iter().find(|node| node.address == board.address());
        let node = node.expect("the machine is a node").id.clone();
        board.set_serial_adapter(true);
        observer.wait("the service runs on its device's node", || {
            observer.running("zigbee") == [node.as_str()]
        });
        board.set_serial_adapter(false);
        observer.wait("the service waits for its device", || observer.running("zigbee").is_empty());
    }
}
