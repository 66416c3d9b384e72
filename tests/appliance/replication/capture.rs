//! Records the frames that cross the test's switch.

use std::{
    io::Read,
    sync::mpsc::{self, TryRecvError},
    thread,
    time::Duration,
};

use bramble_tests::traffic::on;
use socket2::{Domain, Socket, Type};

use crate::segment::Segment;

const ETH_P_ALL: u16 = 3;

/// The frames sent while `action` runs, concatenated.
pub fn during(segment: &Segment, action: impl FnOnce()) -> Vec<u8> {
    let protocol = i32::from(ETH_P_ALL.to_be()).into();
    let open = move || Socket::new(Domain::PACKET, Type::RAW, Some(protocol));
    let mut socket = on(&segment.network(), open).join().unwrap().expect("a packet socket");
    socket.set_read_timeout(Some(Duration::from_millis(100))).expect("a timeout");
    let (running, stopped) = mpsc::channel::<()>();
    let reader = thread::spawn(move || {
        let (mut frames, mut frame) = (Vec::new(), vec![0; 1 << 17]);
        while stopped.try_recv() == Err(TryRecvError::Empty) {
            if let Ok(length) = socket.read(&mut frame) {
                frames.extend_from_slice(&frame[..length]);
            }
        }
        frames
    });
    action();
    drop(running);
    reader.join().expect("the reader does not panic")
}
